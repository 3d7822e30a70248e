"""Clients and commands follow the files of their certificates."""

import hashlib
import shutil
import subprocess

import pytest
from harness import Process
from servers import BINARY, Daemon, start, until

import majorityd


def certify(folder, name, authority=None):
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes"
    command += f" -subj /CN={name} -keyout {name}.key -out {name}.crt"
    if authority:
        command += f" -CA {authority}.crt -CAkey {authority}.key -addext basicConstraints=CA:FALSE"
        command += " -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)


def test_change_of_the_authority_ends_no_work(stack, tmp_path, caplog):
    for name in "old", "new", "foreign":
        certify(tmp_path, name)
    for name in "daemon", "client", "stale":
        certify(tmp_path, name, "old")
    trusted = tmp_path / "trusted.crt"
    trusted.write_text((tmp_path / "old.crt").read_text() + (tmp_path / "new.crt").read_text())
    settings = {"cert_file": "daemon.crt", "key_file": "daemon.key", "client_ca_file": "trusted.crt"}
    daemon = Daemon(stack, None, *(f"grpc.tls.{name}={tmp_path / file}" for name, file in settings.items()))
    url, seen = f"https://{daemon.address}", []
    files = {"ca": tmp_path / "old.crt", "cert": tmp_path / "client.crt", "key": tmp_path / "client.key"}
    flags = [f"--endpoint={url}", *(f"--tls-{name}={file}" for name, file in files.items())]
    client, idle = majorityd.connect(url, **files), majorityd.connect(url, session=True, **files)
    start(stack, client.worker("python")(lambda item: seen.append(item.text)))
    worker = Process(stack, BINARY, "queue", "work", "shell", *flags, "--", "sh", "-c", "cat >&2")

    def work(producer, text):
        for queue in "python", "shell":
            producer.queue(queue).put(text)
        until(lambda: text in seen)
        worker.wait_for_log(text)

    with client.lock("report"):
        waiter = Process(stack, BINARY, "lock", "report", "--wait=5m", *flags, "--", "true")
        waiter.wait_for_log("waiting")
        work(idle, "first item")
        certify(tmp_path, "client", "foreign")
        for command in worker, waiter:
            command.wait_for_log("the earlier ones stay")
        until(lambda: client.kv.increment("calls") and "the earlier ones stay" in caplog.text)
        work(client, "second item")
        certify(tmp_path, "client", "new")
        shutil.copy(tmp_path / "new.crt", trusted)
        daemon.wait_for_log("reloaded")
        work(idle, "third item")
    assert waiter.wait() == 0

    stale = majorityd.connect(url, ca=files["ca"], cert=tmp_path / "stale.crt", key=tmp_path / "stale.key", timeout=3)
    with pytest.raises(majorityd.Unavailable, match="TLS handshake"):
        stale.kv.get("calls")


def test_command_keeps_its_token_until_the_new_one_is_known(stack, tmp_path):
    old, file, rules = "o" * 40, tmp_path / "token", tmp_path / "access.toml"
    grant = '{ services = ["queues"], prefixes = [""], rights = ["use", "read"] }'
    digest = hashlib.sha256(old.encode()).hexdigest()
    rules.write_text(f'[[identity]]\nname = "a"\ntoken_sha256 = ["{digest}"]\ngrants = [{grant}]')
    file.write_text(old)
    daemon = Daemon(stack, None, f"access.file={rules}")
    flags = [f"--endpoint={daemon.endpoint}", f"--token-file={file}", "--ttl=6s", "--once", "--exit-code"]
    queue = majorityd.connect(daemon.address, token=old).queue("q")
    queue.put("", id="a")
    job = f"echo not-yet-known >{file}; sleep 9"
    assert Process(stack, BINARY, "queue", "work", "q", *flags, "--", "sh", "-c", job).wait() == 0
    assert queue.item("a").ending == "acked"
