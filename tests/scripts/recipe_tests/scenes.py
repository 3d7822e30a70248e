"""What happens to the clients. Unless a scene says otherwise, they know all daemons, and begin at the first."""

import hashlib
import json
import os
import re
import signal
import subprocess
import time
import uuid
from collections.abc import Sequence
from typing import Any

from harness import Daemon, Process, free_ports, temporary_folder
from recipe_tests.actor import Command
from recipe_tests.clients import COUNTED_TWICE, EXAMPLES, LEASE_UNUSED, LOST_TURN
from recipe_tests.stage import TTL, Addresses, Stage, Track


def long_work(stage: Stage) -> None:
    """The work takes three TTLs. Meanwhile the rival for the lock keeps its turn."""
    stage.begin()
    # A rival has its rank when its first call has ended.
    time.sleep(TTL)
    latecomers = {track: start_latecomer(stage, track) for track in stage.sound("lock")}
    time.sleep(TTL)
    # By now each rival has asked again. Only between two of its calls may the latecomer be first.
    behind, end = set(), time.monotonic() + TTL
    while time.monotonic() < end:
        for track, latecomer in latecomers.items():
            if re.findall(r'"position": ?(\d+)', latecomer.log())[-1:] == ["1"]:
                behind.add(track)
        time.sleep(0.3)
    for track, latecomer in latecomers.items():
        track.expect(track in behind, LOST_TURN)
        latecomer.kill()
    stage.finish()


def start_latecomer(stage: Stage, track: Track) -> Process:
    """Waits for the lock, and prints its position."""
    message = json.dumps({"name": track.name, "ttl": "1s", "waitTimeout": "600s", "clientExtends": True}).encode()
    (track.folder / "request").write_bytes(len(message).to_bytes(5, "big") + message)
    flags = ["--silent", "--no-buffer", "--noproxy", "*", "--header", "content-type: application/connect+json"]
    url = f"http://{stage.addresses[0]}/majority.v1.LockService/Hold"
    return Process(stage.stack, "curl", *flags, "--data-binary", f"@{track.folder}/request", url)


def forced(stage: Stage) -> None:
    """An operator ends the lease. The holder has to notice when it next extends it."""
    stage.begin()
    for track in stage.sound("lock", "worker"):
        track.journal.excuse(2 * TTL / 3, may_overlap=True)
        if track.job == "lock":
            stage.call("LockService/ForceRelease", name=track.name, fencingToken=track.journal.works[0].token)
        else:
            stage.call("QueueService/DeleteQueue", queue=track.name)
            stage.put(track)
    stage.wait_for_successors()
    for track in stage.sound("lock"):
        track.expect("left to expire" not in track.actors[0].log(), "it says that its release has failed")
    stage.finish()


def daemons_fail(stage: Stage) -> None:
    """The daemon in use gets SIGTERM, the next is killed, and the third hangs. The work goes on at the fourth."""
    stage.add_daemons(2)
    stage.begin()
    for fault, daemon in zip((Daemon.stop, Daemon.kill, Daemon.hang), stage.daemons, strict=False):
        fault(daemon)
        time.sleep(TTL)
    count(stage, stage.add("counter"), lambda _: stage.addresses)
    stage.finish()


def cut_off(stage: Stage) -> None:
    """The holder's only daemon hangs. The work has to stop before the rival gets the lease from the other."""
    stage.begin(first=stage.addresses[:1], rival=stage.addresses[1:])
    stage.daemons[0].hang()
    stage.excuse(2 * TTL, may_overlap=False)
    stage.wait(stage.sound("lock", "worker"), lambda track: track.journal.read()[1:], "the rival begins")
    stage.daemons[0].resume()
    stage.wait_for_successors()
    stage.finish()


def frozen(stage: Stage) -> None:
    """The holder freezes behind HAProxy. The rival takes over, and the holder stops as soon as it thaws."""
    _, [address] = start_proxy(stage, 1)
    stage.begin([address], [address])
    tracks = stage.sound("lock", "worker")
    for track in tracks:
        track.actors[0].signal(signal.SIGSTOP)
    stage.excuse(TTL / 4, may_overlap=True)
    stage.wait(tracks, lambda track: track.journal.read()[1:], "the rival begins")
    for track in tracks:
        track.actors[0].signal(signal.SIGCONT)
    stage.wait_for_successors()
    stage.finish()


def killed(stage: Stage) -> None:
    """Only the holder's first process gets SIGKILL. Its work has to end before the rival begins."""
    stage.begin()
    stage.excuse(TTL / 2, may_overlap=False)
    tracks = stage.sound("lock", "worker")
    for track in tracks:
        os.kill(track.actors[0].pid, signal.SIGKILL)
    stage.wait(tracks, lambda track: track.journal.read()[0].silence > 10, "the rival works", check=False)
    for track in tracks:
        track.expect(not track.journal.violation, track.journal.violation)
        track.expect(track.actors[0].has_ended(), "a process is left")


def sidecar(stage: Stage) -> None:
    """The only daemon has a Unix socket, as in a pod."""
    daemon = Daemon(stage.stack, stage.binary, [node.address for node in stage.nodes], unix=True)
    # Debian's gRPC for Java is older than its support for Unix sockets.
    stage.clients = [client for client in stage.clients if client.name != "java"]
    count(stage, stage.add("counter"), lambda _: [daemon.endpoint])


def own_requests(stage: Stage) -> None:
    """A recipe reports all errors of a batch, and repeats no write without an id."""
    _, [lossy] = start_proxy(stage, 1, LOSE_UNTIL_MENDED)
    for track in stage.add("batch", "careless"):
        track.start([lossy, *stage.addresses][track.job == "batch" :])
        stage.wait([track], has_ended, "the program ends", check=False)
        log = track.actors[0].log()
        track.expect(track.actors[0].exit_code() and UNKNOWN in log, f"it did not fail with {UNKNOWN!r}")
    for track in stage.sound("batch"):
        track.expect(re.search("entry 1: .*entry 2: ", track.actors[0].log()), "it did not print both errors")
        item = stage.call("QueueService/GetItem", queue=track.name, id="own")["item"]
        track.expect(item["group"] == "ann", "the item has no group")
    for track in stage.sound("careless"):
        track.expect(stage.call("KvService/Get", key=track.name)["keyValue"]["text"] == "1", COUNTED_TWICE)


def removed(stage: Stage) -> None:
    """A put under the id of a cancelled item fails, unless the producer's own earlier try has stored that item."""
    for track in stage.add("batch"):
        stage.call("QueueService/Put", queue=track.name, items=[{"id": "own", "text": ""}])
        stage.call("QueueService/Cancel", queue=track.name, ids=["own"])
        track.start(stage.addresses)
        stage.wait([track], has_ended, "the program ends", check=False)
        track.expect(track.actors[0].exit_code() and "ITEM_REMOVED" in track.actors[0].log(), "its put did not fail")

    def purge(track: Track) -> int:
        return int(stage.call("QueueService/Purge", queue=track.name, states=["ITEM_STATE_READY"])["purged"])

    # The ready-made clients give up sooner than a scene can act.
    tracks = [track for track in stage.add("producer") if not track.client.has_streams]
    _, addresses = start_proxy(stage, len(tracks) + 1, LOSE_UNTIL_MENDED)
    for track, address in zip(tracks, addresses, strict=False):
        stage.call("QueueService/ConfigureQueue", queue=track.name)
        track.start([address])
        stage.wait([track], purge, "the first try stores the item")
        subprocess.run(["curl", "--silent", "--noproxy", "*", f"http://{address}/mend"], check=True)
        stage.wait([track], lambda track: track.actors[0].exit_code() == 0, "the producer ends")


def idle_script(stage: Stage) -> None:
    """The shell's worker ends when it gets no more items. Its exit code says whether its jobs are done."""
    cases = [(0, 2, "0s", "[ -e tried ] || ! touch tried"), (75, 2, "3600s", "false"), (1, 1, "0s", "false")]
    for code, attempts, backoff, job in cases:
        for track in stage.add("worker"):
            if track.client.name == "shell":
                queue = f"ends-with-{code}"
                stage.call("QueueService/ConfigureQueue", queue=queue, maxAttempts=attempts, backoffMin=backoff)
                stage.call("QueueService/Put", queue=queue, items=[{"text": ""}])
                track.env["WAIT"] = "2"
                track.start(stage.addresses, command=[EXAMPLES / "shell" / "work-queue", queue, "sh", "-c", job])
                stage.wait([track], has_ended, "the worker ends", check=False)
                track.expect(track.actors[0].exit_code() == code, f"it has not ended with {code}")


def restart(stage: Stage) -> None:
    """All servers and daemons restart. The work goes on for longer than its lease, although none is granted."""
    ttl = 6 * TTL
    stage.add("lock", "worker")
    stage.start_work(lambda _: stage.addresses, ttl)
    stage.wait_for_work()
    # The ready-made clients first have to learn when exactly their leases end.
    time.sleep(ttl / 6)
    for daemon in stage.daemons:
        daemon.kill()
    for node in stage.nodes:
        node.call("SAVE")
        node.restart()
    for daemon in stage.daemons:
        daemon.restart()
    time.sleep(ttl)
    sizes = {track: len(track.output()) for track in stage.sound("lock", "worker")}
    stage.wait(sizes, lambda track: len(track.output()) > sizes[track], "the work goes on")
    for track in sizes:
        track.expect(len(track.journal.read()) == 1, track.journal.given_up())


def no_quorum(stage: Stage) -> None:
    """Two of three Redis servers hang. The work outlasts a short outage, and stops in a long one. The rival waits."""

    def outage(seconds: float) -> None:
        for node in stage.nodes[1:]:
            node.hang()
        time.sleep(seconds)
        for node in stage.nodes[1:]:
            node.resume()

    # If the short outage hits an extension, `majorityd lock` has a sixth of the TTL for the next try. All clients
    # try at that moment, and the daemons reconnect.
    ttl = 2 * TTL
    stage.begin(ttl=ttl)
    # Linux shares the processors among sessions, and each rival has its own. So while they start, the daemons can
    # stall for seconds, which would add to the outage.
    time.sleep(ttl / 3)
    outage(ttl / 4)
    time.sleep(2 * ttl / 3)
    sizes = {track: len(track.output()) for track in stage.sound("lock", "worker")}
    stage.wait(sizes, lambda track: len(track.output()) > sizes[track], "the work goes on")
    for track in sizes:
        track.expect(len(track.journal.read()) == 1, track.journal.given_up())
    stage.excuse(ttl + 1, may_overlap=False)
    outage(ttl + 3)
    stage.wait_for_successors()
    stage.finish()


# For each port and method, the first answer of the daemon becomes an error of the proxy. It counts answers, because a
# slow client may give up its first request.
LOSE_ANSWERS = """
    stick-table type string len 100 size 1k store gpc0
    http-request set-var-fmt(txn.call) %[dst_port]%[path]
    http-request track-sc0 var(txn.call)
    http-response sc-inc-gpc0(0)
    http-response deny deny_status 502 if { sc_get_gpc0(0) eq 1 }
    log stdout format raw local0
    log-format "%ST %[var(txn.call)]"
"""


def answer_lost(stage: Stage) -> None:
    """HAProxy drops the first answer to each method, after the daemon has done what was asked."""
    tracks = stage.add("lock", "worker", "producer", "counter")
    proxy, addresses = start_proxy(stage, len(tracks), LOSE_ANSWERS)
    by_track = {track: [address] for track, address in zip(tracks, addresses, strict=True)}
    granted: dict[Track, int] = {}

    def is_granted(track: Track) -> bool:
        for holder in stage.lock(track)["holders"]:
            granted[track] = int(holder["fencingToken"])
        return track in granted

    stage.start_work(by_track.__getitem__)
    stage.wait(stage.sound("lock"), is_granted, "the lock is granted")
    stage.wait_for_work()
    for track in stage.sound("lock"):
        # A stream that breaks may give its lease back.
        track.expect(track.journal.works[0].token == granted[track] or track.client.has_streams, LEASE_UNUSED)
    stage.start_rivals(by_track.__getitem__)
    count(stage, stage.sound("counter"), by_track.__getitem__)
    produce(stage, stage.sound("producer"), by_track.__getitem__)
    time.sleep(TTL / 2)
    stage.finish()

    # Shows that the scene was played. The ready-made clients have streams in place of some of these methods.
    methods = {"lock": "Acquire Extend Release", "worker": "Reserve Extend Ack", "counter": "Increment"}
    methods["producer"] = "Put"

    def has_lost(track: Track) -> bool:
        lost = set(re.findall(rf"502 {by_track[track][0].split(':')[1]}/\S+/(\w+)", proxy.log()))
        return bool(lost) if track.client.has_streams else lost.issuperset(methods[track.job].split())

    stage.wait(stage.sound(*methods), has_lost, "the proxy has dropped the answers")


# Drops all answers at a port until it gets a request for /mend. Logs each final answer that it passes on.
LOSE_UNTIL_MENDED = """
    http-request set-var(proc.mended) dst_port if { path /mend }
    http-request return status 200 if { path /mend }
    http-response deny deny_status 502 unless { dst_port,sub(proc.mended) eq 0 }
    http-response set-var(txn.final) res.hdr(majorityd-final)
    log stdout format raw local0
    log-format "%fi:%fp final=%[var(txn.final)]"
"""
UNKNOWN = "the call may have been applied"


def busy_key(stage: Stage) -> None:
    """A counter loses its answers until the key has forgotten it. It has to count once, and end as unknown."""
    tracks = stage.add("counter")
    proxy, addresses = start_proxy(stage, len(tracks), LOSE_UNTIL_MENDED)

    def value(track: Track) -> int:
        return int(stage.call("KvService/Get", key=track.name).get("keyValue", {}).get("text", 0))

    for track, address in zip(tracks, addresses, strict=True):
        track.start([address])
        stage.wait([track], value, "the first try counts", check=False)
        for _ in range(130):
            stage.call("KvService/Increment", key=track.name, delta=1000, requestId=str(uuid.uuid4()))
        subprocess.run(["curl", "--silent", "--noproxy", "*", f"http://{address}/mend"], check=True)
        stage.wait([track], has_ended, "the counter ends", check=False)
        track.expect(value(track) == 130_001, f"{COUNTED_TWICE}: the key is {value(track)}")
        track.expect(track.actors[0].exit_code(), "it has ended with 0")
        # The ready-made clients have words of their own.
        track.expect(UNKNOWN in track.actors[0].log() or track.client.has_streams, f"it did not print {UNKNOWN!r}")
        # A slow client may miss an answer.
        track.expect(proxy.log().count(f"{address} final=true") <= 3, "it went on after a final answer")


def repeat_refused(stage: Stage) -> None:
    """A daemon refuses an example's second try. The outcome is unknown, unless the first found no connection."""
    strict = start_strict_daemon(stage)
    _, [lossy] = start_proxy(stage, 1, LOSE_UNTIL_MENDED)
    for first in lossy, stage.addresses[0]:
        if first != lossy:
            stage.daemons[0].kill()
        tracks = [track for track in stage.add("counter") if not track.client.has_streams]
        for track in tracks:
            track.start([first, strict.address])
            stage.wait([track], has_ended, "the counter ends", check=False)
            log = track.actors[0].log()
            track.expect("lacks the permission" in log, "it did not print the refusal")
            track.expect((UNKNOWN in log) == (first == lossy), "it has reported the wrong outcome")


def has_ended(track: Track) -> bool:
    return track.actors[0].exit_code() is not None


def start_strict_daemon(stage: Stage) -> Daemon:
    rules = temporary_folder(stage.stack) / "access.toml"
    rules.write_text('[anonymous]\ngrants = [{ services = ["locks"], prefixes = [""], rights = ["read"] }]\n')
    return Daemon(stage.stack, stage.binary, [node.address for node in stage.nodes], f"access.file={rules}")


def start_proxy(stage: Stage, count: int, rules: str = "") -> tuple[Process, list[str]]:
    """HAProxy in front of both daemons, at several addresses. It takes HTTP/1.1 and 2, and answers pings itself."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(count)]
    lines = ["global", "nbthread 1", "maxconn 400", "listen daemons", "mode http", "balance roundrobin", rules]
    lines += [f"timeout {side} 10m" for side in ("connect", "client", "server")]
    lines += [f"bind {address}" for address in addresses]
    lines += [f"server daemon-{index} {address} proto h2" for index, address in enumerate(stage.addresses)]
    folder = temporary_folder(stage.stack)
    (folder / "haproxy.cfg").write_text("\n".join([*lines, ""]))
    proxy = Process(stage.stack, "/usr/sbin/haproxy", "-db", "-f", "haproxy.cfg", folder=folder)
    proxy.wait_for_listener(addresses[-1])
    return proxy, addresses


def count(stage: Stage, tracks: Sequence[Track], addresses: Addresses) -> None:
    for track in tracks:
        track.start(addresses(track))
    stage.wait(tracks, lambda track: track.actors[0].exit_code() == 0, "the counter ends")
    for track in stage.sound("counter"):
        found = [track.output().strip(), stage.call("KvService/Get", key=track.name)["keyValue"]["text"]]
        track.expect(found == ["1", "1"], f"{COUNTED_TWICE}: the sum that it printed and the key are {found}")


def produce(stage: Stage, tracks: Sequence[Track], addresses: Addresses) -> None:
    for track in tracks:
        track.start(addresses(track))
    stage.wait(tracks, lambda track: track.actors[0].exit_code() == 0, "the producer ends")
    for track in stage.sound("producer"):
        items = stage.call("QueueService/ListItems", queue=track.name, state="ITEM_STATE_READY")["items"]
        track.expect(len(items) == 1, f"it has put {len(items)} items")


def refused(stage: Stage) -> None:
    """Errors that can't pass end the program with the daemon's message."""
    strict = start_strict_daemon(stage)
    messages = {}
    for track in stage.add("lock", "worker"):
        track.start(stage.addresses, ttl=6000)
        messages[track] = "must be from 1s to 5m"
    for track in stage.add("counter"):
        stage.call("KvService/Set", key=track.name, text="no number")
        track.start(stage.addresses)
        messages[track] = "is not an integer"
    for track in stage.add("worker"):
        track.start([strict.address])
        messages[track] = "lacks the permission use"
    stage.wait(messages, has_ended, "the program ends", check=False)
    for track, message in messages.items():
        track.expect(track.actors[0].exit_code(), "it has ended with 0")
        track.expect(message in track.actors[0].log(), f"it did not print {message!r}")


def failing(stage: Stage) -> None:
    """The work fails. The item says where the error's message is, and only the log has it."""
    tracks = [track for track in stage.add("worker") if track.client.name in ("go", "java", "ruby", "node", "shell")]
    for track in tracks:
        (track.folder / "abort").touch()
        stage.call("QueueService/ConfigureQueue", queue=track.name, maxAttempts=1)
        stage.put(track)
        track.start(stage.addresses)
    stage.wait(tracks, lambda track: stage.item(track)["reason"], "the item has failed", check=False)
    for track in tracks:
        item, log = stage.item(track), track.actors[0].log()
        track.expect("aborted" not in str(item), f"the item has the message: {item}")
        is_named = f"in the log of the worker {item.get('consumer')}" in item.get("details", "")
        track.expect(is_named, f"the item does not say where the message is: {item}")
        message = "exit code 1" if track.client.name == "shell" else "aborted"
        track.expect(item["id"] in log and message in log, "the log lacks the item's id or the message")


def secured(stage: Stage) -> None:
    """The examples that show TLS and a token are served by a daemon that needs both."""
    folder = temporary_folder(stage.stack)
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    own = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
    for name, flags in ("ca", []), ("daemon", [*own, "-addext", "subjectAltName=IP:127.0.0.1"]):
        files = ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt"]
        subprocess.run([*new, *files, *flags], cwd=folder, check=True, capture_output=True)
    (folder / "token").write_text("secret\n")
    (folder / "access.toml").write_text(
        f'[[identity]]\nname = "me"\ntoken_sha256 = ["{hashlib.sha256(b"secret").hexdigest()}"]\n'
        'grants = [{ services = ["keys"], prefixes = [""], rights = ["use"] }]\n'
    )
    settings = [f"grpc.tls.cert_file={folder}/daemon.crt", f"grpc.tls.key_file={folder}/daemon.key"]
    nodes = [node.address for node in stage.nodes]
    daemon = Daemon(stage.stack, stage.binary, nodes, *settings, f"access.file={folder}/access.toml")
    variables = [f"{name}={folder}/ca.crt" for name in ("MAJORITYD_TLS_CA", "NODE_EXTRA_CA_CERTS")]
    # Java is missing, because Debian builds Netty without ALPN, which gRPC needs for TLS.
    tracks = [track for track in stage.add("counter") if track.client.name in ("go", "node")]
    for track in tracks:
        command = ["env", *variables, f"MAJORITYD_TOKEN_FILE={folder}/token"]
        address = f"https://{daemon.address}" if track.client.name == "node" else daemon.address
        track.start([address], command=[*command, *track.client.command("counter", track.name, TTL)])
    stage.wait(tracks, lambda track: track.actors[0].exit_code() == 0, "the counter ends")
    for track in tracks:
        track.expect(track.output().strip() == "1", f"it has printed {track.output()!r}")


def demo(stage: Stage) -> None:
    """The programs for users do what they say. They ack one item, delay one, and fail one for good."""
    send = """case $(cat) in
        alice) exec echo sent to alice ;;
        away) echo '{"delay": "3600s"}' >"$MAJORITYD_NACK_FILE" ;;
        *) echo '{"dead": true, "details": "no recipient"}' >"$MAJORITYD_NACK_FILE" ;;
    esac; exit 1"""
    script: Command = [EXAMPLES / "shell" / "work-queue", "mail", "sh", "-c", send]
    starts = 0
    for track in stage.add("demo"):
        if track.client.demo or track.client.name == "shell":
            starts += bool(track.client.demo)
            play_demo(stage, track, [*track.client.demo, *stage.addresses] if track.client.demo else script)
            counted = f"start {starts} with fencing token" in track.output() + track.actors[0].log()
            track.expect(counted or not track.client.demo, "it did not count its start")


def play_demo(stage: Stage, track: Track, command: Command) -> None:
    def item(id: str) -> Any:
        return stage.call("QueueService/GetItem", queue="mail", id=id)["item"]

    texts = {f"{track.name}-{text}": text for text in ("", "away", "alice")}
    bad, late, good = texts
    stage.call("QueueService/Put", queue="mail", items=[{"id": id, "text": text} for id, text in texts.items()])
    track.start(stage.addresses, command=command)
    stage.wait([track], lambda _: item(good)["state"] == "ITEM_STATE_DONE" and item(bad)["reason"], "it has worked")
    track.actors[0].signal(signal.SIGKILL)
    track.expect("sent to alice" in track.output() + track.actors[0].log(), "it did not send the item")
    track.expect(re.search("no recipient|exit code 1", item(bad)["reason"]), f"the nack is wrong: {item(bad)}")
    is_explained = item(bad).keys() >= {"details", "consumer"}
    track.expect(is_explained and item(bad)["state"] == "ITEM_STATE_DEAD", f"it is not dead with details: {item(bad)}")
    track.expect(float(item(late).get("remaining", "0s")[:-1]) > 3000, f"it is not delayed: {item(late)}")


SCENES = {
    scene.__name__.replace("_", "-"): scene
    for scene in (
        demo,
        refused,
        failing,
        secured,
        long_work,
        forced,
        daemons_fail,
        cut_off,
        frozen,
        killed,
        sidecar,
        own_requests,
        removed,
        idle_script,
        restart,
        no_quorum,
        answer_lost,
        busy_key,
        repeat_refused,
    )
}
