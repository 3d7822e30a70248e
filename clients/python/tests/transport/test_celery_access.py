"""Addresses, TLS, tokens and permissions."""

import hashlib
import subprocess

import harness
import pytest
from kombu import Connection
from kombu.exceptions import OperationalError
from rig import Site
from servers import BINARY, Daemon

from majorityd_celery import Refused


def settings(url, **options):
    connection = Connection(url, transport="majorityd_celery:Transport", transport_options=options)
    return connection.transport.link.get().cluster.settings


def endpoints(url, **options):
    return [endpoint.url for endpoint in settings(url, **options).endpoints]


def test_daemons_come_from_the_option_the_url_or_the_environment(monkeypatch):
    monkeypatch.delenv("MAJORITYD_ENDPOINT", raising=False)
    assert endpoints("majorityd://") == ["127.0.0.1:7480"]
    monkeypatch.setenv("MAJORITYD_ENDPOINT", "unix:///run/socket, b")
    assert endpoints("majorityd://") == ["unix:///run/socket", "b"]
    assert endpoints("majorityd://a;majorityd://[::1]:1/") == ["a", "[::1]:1"]
    assert endpoints("majorityd://a", ca="ca.crt", visibility_timeout=1) == ["https://a"]
    assert endpoints("majorityd://a", endpoints=["c:1"]) == ["c:1"]


def test_port_may_be_left_out():
    assert [it.port for it in settings("majorityd://a;majorityd://b:1").endpoints] == [7480, 1]


@pytest.mark.parametrize(
    "url, options, problem",
    [
        ("majorityd://a/0", {}, "without a password, path or query"),
        ("majorityd://a?token=secret", {}, "without a password, path or query"),
        ("majorityd://:secret@a", {}, "without a password, path or query"),
        ("redis://a:6379", {}, "use majorityd://"),
        ("majorityd://a:0", {}, "invalid endpoint"),
        ("majorityd://a", {"token": "secret"}, "not encrypted"),
        ("majorityd://", {"endpoints": "a:1", "ca": "ca.crt"}, "need https://"),
        ("majorityd://a", {"cert": "my.crt"}, "need each other"),
        ("majorityd://a", {"lease_ttl": "30"}, "`lease_ttl` must be a number"),
        ("majorityd://a", {"revoke_ttl": 0}, "`revoke_ttl` must be from"),
        ("majorityd://a", {"prefix": None}, "`prefix` must be a str"),
        ("majorityd://a", {"global_keyprefix": "shop"}, "option `prefix` instead"),
        ("majorityd://", {"endpoints": 7480}, "`endpoints` must be a str or a list"),
        (None, {"endpoints": "a:1"}, "broker_url is missing"),
    ],
)
def test_mistakes_are_refused_by_name(url, options, problem):
    with pytest.raises(ValueError, match=problem) as raised:
        settings(url, **options)
    assert "secret" not in str(raised.value)


def test_sidecar_socket(stack):
    daemon = harness.Daemon(stack, harness.ROOT / BINARY, unix=True)
    site = Site(stack, [""])
    site.app(options={"endpoints": daemon.endpoint}).send_task("quick", ["a"])
    site.worker(env={"MAJORITYD_ENDPOINT": daemon.endpoint})
    site.wait_for("done", "a")


def secure(site, *tokens):
    """Returns a daemon that needs a certificate, and the options for it. Callers may only read and use the prefix."""
    folder = site.folder
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    own = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
    own += ["-addext", "subjectAltName=IP:127.0.0.1"]
    for name, flags in ("ca", []), ("daemon", own), ("client", own):
        files = ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt"]
        subprocess.run([*new, *files, *flags], cwd=folder, check=True, capture_output=True)
    allow(site, *tokens)
    files = {"cert_file": "daemon.crt", "key_file": "daemon.key", "client_ca_file": "ca.crt"}
    tls = [f"grpc.tls.{name}={folder / file}" for name, file in files.items()]
    daemon = Daemon(site.stack, None, *tls, f"access.file={folder}/access.toml")
    site.addresses = [daemon.address]
    return daemon, {"ca": f"{folder}/ca.crt", "cert": f"{folder}/client.crt", "key": f"{folder}/client.key"}


def allow(site, *tokens):
    hashes = [hashlib.sha256(token.encode()).hexdigest() for token in tokens]
    grant = f'services = ["queues", "keys"], prefixes = ["{site.prefix}"], rights = ["read", "use"]'
    (site.folder / "new").write_text(
        f'[[identity]]\nname = "shop"\ntoken_sha256 = {hashes}\ngrants = [{{ {grant} }}]\n'
    )
    (site.folder / "new").rename(site.folder / "access.toml")


@pytest.mark.parametrize("pool", ["prefork", pytest.param("gevent", marks=pytest.mark.slow)])
def test_worker_needs_only_read_and_use(stack, pool):
    site = Site(stack, [])
    daemon, tls = secure(site, "top-secret")
    options = {**tls, "token": "top-secret"}
    worker = site.worker("--task-events", "--mingle", pool=pool, options=options)
    app = site.app(options={**tls, "token": lambda: "top-secret"})
    app.control.revoke("another")
    app.send_task("again", ["a"], countdown=0.1)
    site.wait_for("done", "a")
    inspect = app.control.inspect([worker.name], timeout=60)
    shown = [inspect.stats(), inspect.conf(), inspect.report()]
    worker.stop()
    assert all(shown) and "top-secret" not in f"{shown}{worker.log()}"
    assert "ACCESS_DENIED" not in worker.log() + daemon.log()
    with pytest.raises(Refused, match="UNKNOWN_CREDENTIALS"):
        site.app(options={**tls, "token": "wrong"}).send_task("quick")
    with pytest.raises(OperationalError, match="CERTIFICATE_VERIFY_FAILED"):
        site.app(options={**options, "server_name": "other"}).connection_for_write().ensure_connection(max_retries=0)


@pytest.mark.slow
def test_token_file_is_read_again(stack):
    site = Site(stack, [])
    daemon, tls = secure(site, "old", "new")
    (site.folder / "token").write_text("\ufeffold\r\n")
    env = {f"MAJORITYD_TLS_{name.upper()}": path for name, path in tls.items()}
    worker = site.worker(env={**env, "MAJORITYD_TOKEN_FILE": "token"})
    (site.folder / "token").write_text("new\n")
    allow(site, "new")

    def is_removed():
        try:
            with site.app(options={**tls, "token": "old"}).connection_for_write() as connection:
                connection.connect()
        except Refused:
            return True

    site.wait(is_removed)
    app = site.app(options={**tls, "token": "new"})
    app.send_task("quick", ["a"])
    site.wait_for("done", "a")
    assert app.control.ping([worker.name], timeout=60)
