"""Builds the clients, and says how to start them.

A process does one job: one of LOCKS or WORKERS, `producer` or `counter`. The programs in drivers/ take the job and a
name as arguments, CONCURRENCY, and the variables of examples/shell: MAJORITYD_ADDRESS, TTL and WAIT. A counter prints
its sum.

Their work writes the lines that journal.py describes, also after SIGTERM: the scene decides how long a shutdown takes.
It succeeds when there is a file `finish`. With a file `abort`, it gives up as a long job should at a stop.
"""

import base64
import hashlib
import json
import os
import shutil
import subprocess
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from harness import ROOT, expect, free_ports, tools
from recipe_tests.actor import Command
from recipe_tests.journal import GIVEN_UP, GOES_ON, TWO_HOLDERS

BUILD = ROOT / "target" / "recipes"
DRIVERS = Path(__file__).with_name("drivers")
EXAMPLES = ROOT / "examples"
PROTOS = [f"proto/majority/v1/{name}.proto" for name in ("common", "kv", "lock", "queue")]
RUST_DRIVER = ROOT / "target" / "debug" / "examples" / "driver"
# The jobs that keep a lease. `signaller` is `queue work --signal-at-stop`.
LOCKS, WORKERS = ("lock", "leader", "once"), ("worker", "reserve", "signaller")
USUAL_JOBS = ("lock", "worker", "producer", "counter", "demo")
# Requests that users add to a recipe: a batch that partly fails, and an increment without a request id.
OWN_REQUESTS = ("batch", "careless")
# Items at a time, for the workers that can take several.
CONCURRENCY = 8
COUNTED_TWICE, LOST_TURN, LEASE_UNUSED = "it did not count once", "it lost its turn", "a lease was left unused"


@dataclass
class Client:
    name: str
    #: The command for a job, a name and a TTL.
    command: Callable[[str, str, int], Command]
    env: Mapping[str, str] = field(default_factory=dict)
    #: Whether it gets leases by Hold and Consume.
    has_streams: bool = False
    #: The program for users, which takes the addresses of daemons.
    demo: Command | None = None
    #: By job, the fault that the judge has to find in a wrong client.
    faults: Mapping[str, str] = field(default_factory=dict)
    jobs: Sequence[str] = (*USUAL_JOBS, *OWN_REQUESTS)
    #: What its worker needs as the text of an item.
    payload: str = ""
    #: The scenes that don't apply to it.
    skips: Sequence[str] = ()


def driver(*words: str | Path) -> Callable[[str, str, int], Command]:
    return lambda job, name, _: [*words, job, name]


def run(*words: str | Path, env: Mapping[str, str] | None = None) -> str:
    """Uses Debian's compilers even if others come first in PATH."""
    env = {**os.environ, "PATH": f"/usr/bin:{os.environ['PATH']}", **(env or {})}
    done = subprocess.run(words, cwd=ROOT, env=env, stdout=subprocess.PIPE, text=True)
    expect(done.returncode == 0, f"{words[0]} {words[1]} failed\n{done.stdout}")
    return done.stdout


def empty(folder: Path) -> Path:
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    return folder


def go(_: Path) -> Client:
    # Without the third package, Debian 12 installs version 1.3 of it, which can't compile the generated code.
    packages = ["golang-go", "golang-google-grpc-dev", "golang-github-golang-protobuf-1-5-dev"]
    tools.install_debian(*packages, "protobuf-compiler", "libprotobuf-dev", "protoc-gen-go-1-5", "protoc-gen-go-grpc")
    top = BUILD / "go"
    source = empty(top / "src")
    env = {"GO111MODULE": "off", "GOFLAGS": "", "GOPATH": f"{top}:/usr/share/gocode"}
    env["GOCACHE"] = str(ROOT / "target" / "go" / "cache")
    run("protoc", "-Iproto", f"--go_out={source}", f"--go-grpc_out={source}", *PROTOS)
    shutil.copytree(EXAMPLES / "go", source / "driver")
    shutil.copy(DRIVERS / "driver.go", source / "driver" / "main.go")
    run("go", "build", "-o", top / "demo", "./examples/go", env=env)
    run("go", "build", "-o", top / "driver", "driver", env=env)
    run("go", "vet", "./examples/go", env=env)
    expect(not run("gofmt", "-l", "examples/go"), "the example is not formatted; type: gofmt -w examples/go")
    return Client("go", driver(top / "driver"), demo=[top / "demo"])


def java(_: Path) -> Client:
    packages = ["default-jdk-headless", "libgrpc-java", "libprotobuf-java", "libgoogle-common-protos-java"]
    packages += ["libnetty-java", "libperfmark-java", "libguava-java", "libgeronimo-annotation-1.3-spec-java"]
    tools.install_debian(*packages, "protobuf-compiler", "libprotobuf-dev", "protobuf-compiler-grpc-java-plugin")
    names = [f"grpc-{part}" for part in ("api", "context", "core", "netty", "protobuf", "protobuf-lite", "stub")]
    names += [f"netty-{part}" for part in ("buffer", "codec", "codec-http", "codec-http2", "codec-socks", "common")]
    names += [f"netty-{part}" for part in ("handler", "handler-proxy", "resolver", "transport")]
    names += ["protobuf", "protobuf-util", "proto-google-common-protos", "guava", "perfmark-api"]
    top = BUILD / "java"
    jar, built = top / "recipes.jar", top / "built"
    path = ":".join(f"/usr/share/java/{name}.jar" for name in [*names, "geronimo-annotation-1.3-spec"])
    sources = [*sorted(EXAMPLES.glob("java/*.java")), DRIVERS / "Driver.java"]
    digest = hashlib.sha256(b"".join(file.read_bytes() for file in sources + [ROOT / it for it in PROTOS])).hexdigest()
    if not built.exists() or built.read_text() != digest:
        generated = empty(empty(top) / "generated")
        plugin = "--plugin=protoc-gen-grpc-java=/usr/bin/grpc_java_plugin"
        run("protoc", "-Iproto", plugin, f"--java_out={generated}", f"--grpc-java_out={generated}", *PROTOS)
        folders: Command = ["-sourcepath", generated, "-d", top / "classes"]
        run("javac", "-J-XX:TieredStopAtLevel=1", "-nowarn", "-cp", path, *folders, *sources)
        run("jar", "--create", "--file", jar, "-C", top / "classes", ".")
        built.write_text(digest)
    # These flags only shorten the start.
    start = ["/usr/bin/java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{jar}:{path}"]
    return Client("java", driver(*start, "Driver"), demo=[*start, "Main"])


def ruby(_: Path) -> Client:
    packages = ["ruby", "ruby-grpc", "ruby-grpc-tools", "ruby-googleapis-common-protos-types"]
    tools.install_debian(*packages, "libprotobuf-dev")
    generated = empty(BUILD / "ruby")
    run("grpc_tools_ruby_protoc", "-Iproto", f"--ruby_out={generated}", f"--grpc_out={generated}", *PROTOS)
    start = ["/usr/bin/ruby", f"-I{generated}"]
    command = driver(*start, f"-I{EXAMPLES / 'ruby'}", DRIVERS / "driver.rb")
    return Client("ruby", command, demo=[*start, EXAMPLES / "ruby" / "main.rb"])


def node_driver(name: str) -> Path:
    tools.need("node", "nodejs")
    shutil.copytree(EXAMPLES / "node", empty(BUILD / name), dirs_exist_ok=True)
    return Path(shutil.copy(DRIVERS / "driver.mjs", BUILD / name))


def node(_: Path) -> Client:
    return Client("node", driver("node", node_driver("node")), demo=["node", EXAMPLES / "node" / "main.mjs"])


def shell(_: Path) -> Client:
    tools.install_debian("curl", "jq", "procps")
    scripts = {"lock": "with-lock", "worker": "work-queue", "producer": "put", "counter": "increment"}

    def command(job: str, name: str, _: int) -> Command:
        if job in OWN_REQUESTS:
            return ["bash", DRIVERS / "driver.sh", EXAMPLES / "shell", job, name]
        rest: Command = {"counter": [], "producer": ["text"]}.get(job, [DRIVERS / "work"])
        return [EXAMPLES / "shell" / scripts[job], name, *rest]

    return Client("shell", command)


def python_package(name: str, program: str, *jobs: str) -> Client:
    interpreter = tools.install("grpcio>=1.49.1", "protobuf>=4.25")
    env = {"PYTHONPATH": str(ROOT / "clients" / "python" / "src")}
    return Client(name, driver(interpreter, DRIVERS / program), env, has_streams=True, jobs=jobs)


def python(_: Path) -> Client:
    return python_package("python", "driver.py", *USUAL_JOBS, "leader", "reserve")


def asyncio(_: Path) -> Client:
    return python_package("asyncio", "driver_aio.py", "lock", "leader", "worker", "reserve")


def celery(_: Path) -> Client:
    command = driver(tools.install("celery==5.7.0", "kombu==5.7.0"), DRIVERS / "driver_celery.py")
    env = {"PYTHONPATH": str(ROOT / "clients" / "python" / "src"), "C_FORCE_ROOT": "1"}
    message = {"version": 1, "body": base64.b64encode(b"[[], {}, {}]").decode(), "content-type": "application/json"}
    message |= {"headers": {"task": "work", "id": "task"}, "properties": {"delivery_info": {}}}
    # A task whose item is removed runs on, with an error in the log. And a refusal comes before any reservation.
    return Client("celery", command, env, jobs=["worker"], payload=json.dumps(message), skips=["forced", "refused"])


def commands(binary: Path) -> Client:
    def command(job: str, name: str, ttl: int) -> Command:
        work: Command = [f"--ttl={ttl}s", "--", DRIVERS / "work"]
        worker = ["queue", "work", name, f"--concurrency={CONCURRENCY}"]
        words: dict[str, Command] = {
            "lock": ["lock", name, "--wait=10m", *work],
            "leader": ["elect", name, *work],
            "once": ["once", name, "--every=24h", *work],
            "worker": [*worker, *work],
            "signaller": [*worker, "--signal-at-stop", *work],
            "producer": ["queue", "put", name, "text"],
            "counter": ["kv", "incr", name],
        }
        return [binary, *words[job]]

    return Client("commands", command, has_streams=True, jobs=[*USUAL_JOBS, "leader", "once", "signaller"])


def job_server(name: str, binary: Path, server: Callable[[int], Command]) -> Client:
    def command(_: str, queue: str, ttl: int) -> Command:
        [port] = free_ports(1)
        flags = [f"--concurrency={CONCURRENCY}", f"--ttl={ttl}s", f"--url=http://127.0.0.1:{port}/"]
        flags.append("--content-type=application/octet-stream")
        return [binary, "queue", "work", queue, *flags, "--", *server(port)]

    return Client(name, command, {"PHP_CLI_SERVER_WORKERS": str(CONCURRENCY)}, has_streams=True, jobs=["worker"])


def url_node(binary: Path) -> Client:
    tools.need("node", "nodejs")
    return job_server("url_node", binary, lambda port: ["node", DRIVERS / "server.mjs", str(port)])


def url_php(binary: Path) -> Client:
    tools.install_debian("php-cli")
    return job_server("url_php", binary, lambda port: ["php", "-q", "-S", f"127.0.0.1:{port}", DRIVERS / "server.php"])


def build_rust() -> None:
    subprocess.run(["cargo", "build", "--quiet", "-p", "majorityd-client", "--example", "driver"], cwd=ROOT, check=True)


def rust(_: Path) -> Client:
    expect(RUST_DRIVER.is_file(), f"{RUST_DRIVER} is missing; type: cargo test --workspace --no-run")
    return Client("rust", driver(RUST_DRIVER), has_streams=True, jobs=["lock", "leader", "worker"])


BUILDERS = (go, java, ruby, node, shell, python, asyncio, celery, commands, rust, url_node, url_php)
CLIENTS = {build.__name__: build for build in BUILDERS}


def wrong(scene: str) -> Client | None:
    """The Node example with the mistake that this scene is there to find."""
    if scene not in MISTAKES:
        return None
    file, right, mistake, faults = MISTAKES[scene]
    program = node_driver("wrong")
    text = program.with_name(file).read_text()
    expect(right in text, f"examples/node/{file} has changed: adapt MISTAKES in {__file__}")
    program.with_name(file).write_text(text.replace(right, mistake))
    return Client("wrong", driver("node", program), faults=faults, jobs=list(faults))


def both(fault: str) -> dict[str, str]:
    return {"lock": fault, "worker": fault}


# By scene: a file, its text, what replaces that, and what the judge has to find.
MISTAKES = {
    "long-work": ("lock.mjs", "answer.contention?.rank", "0", {"lock": LOST_TURN}),
    "forced": ("lease.mjs", "if (!finished.signal.aborted)", "if (false)", both(GOES_ON)),
    "daemons-fail": ("lock.mjs", "ttl / 6, deadline", "ttl, deadline", {"lock": GIVEN_UP}),
    "cut-off": ("lease.mjs", "await extend(stop)", "await extend(Infinity)", both(TWO_HOLDERS)),
    "answer-lost": (
        "daemons.mjs",
        "await sleep(PAUSE);",
        "for (const id of ['owner', 'requestId']) request[id] &&= crypto.randomUUID();",
        {"lock": LEASE_UNUSED, "counter": COUNTED_TWICE},
    ),
    "busy-key": ("daemons.mjs", "majorityd-repeat", "another-header", {"counter": COUNTED_TWICE}),
}
