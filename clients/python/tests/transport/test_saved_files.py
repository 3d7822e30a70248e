"""TLS files and tokens as people save them, for the client and for the transport."""

import contextlib
import hashlib
import re
import ssl

import pytest
from harness import free_ports
from kombu import Connection
from kombu.exceptions import OperationalError
from servers import Daemon, until
from test_renewal import certify

import majorityd

TOKEN = "t" * 40
BOM = b"\xef\xbb\xbf"


def windows(text):
    return BOM + text.replace(b"\n", b"\r\n")


def utf16(text, encoding="utf-16-le"):
    return f"\ufeff{text.decode()}".replace("\n", "\r\n").encode(encoding)


def indented(text):
    return re.sub(rb"(?m)^-", b"  -", text)


NOT_TEXT, NOT_PEM = "is binary or UTF-16: save it as text in UTF-8", r"certificate \d in `\w+` is not valid PEM"
# How a file is saved, and the message if that does not work.
ANY_FILE = {
    "plain": (lambda text: text, None),
    "no last line break": (bytes.rstrip, None),
    "empty lines around": (lambda text: b"\n" + text + b"\n\n", None),
    "spaces at the ends of lines": (lambda text: text.replace(b"\n", b" \n"), None),
    "CRLF": (lambda text: text.replace(b"\n", b"\r\n"), None),
    "mark": (lambda text: BOM + text, None),
    "mark and CRLF": (windows, None),
    "UTF-16": (utf16, NOT_TEXT),
    "UTF-16, big-endian": (lambda text: utf16(text, "utf-16-be"), NOT_TEXT),
}
TOKEN_FILES = ANY_FILE | {
    "CR": (lambda text: text.replace(b"\n", b"\r"), None),
    "two lines": (lambda text: text + text, "one line of ASCII"),
    "empty": (lambda _: b"", "one line of ASCII"),
}
PEM_FILES = ANY_FILE | {
    "comment in UTF-8": (lambda text: "# Főtanúsítvány\n".encode() + text, None),
    "comment in Latin-1": (lambda text: "# Autorité\n".encode("latin-1") + text, None),
}
CERTIFICATE_FILES = PEM_FILES | {
    "CR": (lambda text: text.replace(b"\n", b"\r"), NOT_PEM),
    "one line": (lambda text: text.replace(b"\n", b" "), NOT_PEM),
    "indented": (indented, NOT_PEM),
    "DER": (lambda text: ssl.PEM_cert_to_DER_cert(text.decode()), r"`\w+` is not PEM, but seems to be DER"),
}
CA_FILES = CERTIFICATE_FILES | {
    "empty": (lambda _: b"", "`ca` has no certificate"),
    "a key": (lambda text: text.replace(b"CERTIFICATE", b"PRIVATE KEY"), "`ca` has no certificate"),
}
# The same for two CAs in one file. The daemon needs the second.
BUNDLES = {
    "plain": (lambda one, two: one + two, None),
    "twice the same": (lambda _, two: two + two, None),
    "two marks": (lambda one, two: windows(one) + windows(two), None),
    "mark after an empty line": (lambda one, two: one + b"\n" + windows(two), None),
    "no line break between": (lambda one, two: one.rstrip() + two, NOT_PEM),
    "first is cut off": (lambda one, two: one[:200] + b"\n" + two, NOT_PEM),
    "first is damaged": (lambda one, two: one[:100] + b"!" + one[101:] + two, NOT_PEM),
    "first is indented": (lambda one, two: indented(one) + two, NOT_PEM),
    "second is indented": (lambda one, two: one + indented(two), NOT_PEM),
    "second has CR": (lambda one, two: one + two.replace(b"\n", b"\r"), NOT_PEM),
    "second is UTF-16": (lambda one, two: one + utf16(two), NOT_TEXT),
}
FILES = {"ca": "TLS_CA", "cert": "TLS_CERT", "key": "TLS_KEY", "token": "TOKEN_FILE"}
FORMS = {"ca": CA_FILES, "cert": CERTIFICATE_FILES, "key": PEM_FILES, "token": TOKEN_FILES}


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """The URL of a daemon that needs a certificate and a token, and the content of the client's files."""
    folder = tmp_path_factory.mktemp("secured")
    for name, authority in ("ca", None), ("other", None), ("daemon", "ca"), ("client", "ca"):
        certify(folder, name, authority)
    grant = '{ services = ["queues", "keys"], prefixes = [""], rights = ["read", "use"] }'
    digest = hashlib.sha256(TOKEN.encode()).hexdigest()
    (folder / "access.toml").write_text(f'[[identity]]\nname = "a"\ntoken_sha256 = ["{digest}"]\ngrants = [{grant}]')
    tls = {"cert_file": "daemon.crt", "key_file": "daemon.key", "client_ca_file": "ca.crt"}
    settings = [f"grpc.tls.{name}={folder / file}" for name, file in tls.items()]
    names = {"ca": "ca.crt", "other": "other.crt", "cert": "client.crt", "key": "client.key"}
    contents = {name: (folder / file).read_bytes() for name, file in names.items()}
    with contextlib.ExitStack() as stack:
        daemon = Daemon(stack, None, *settings, f"access.file={folder}/access.toml")
        yield f"https://{daemon.address}", contents | {"token": f"{TOKEN}\n".encode()}


@pytest.fixture
def contents(secured, tmp_path, monkeypatch):
    """Also writes the files, and names them in the variables."""
    url, contents = secured
    monkeypatch.setenv("MAJORITYD_ENDPOINT", url)
    monkeypatch.delenv("MAJORITYD_TOKEN", raising=False)
    for name, variable in FILES.items():
        (tmp_path / name).write_bytes(contents[name])
        monkeypatch.setenv(f"MAJORITYD_{variable}", str(tmp_path / name))
    return contents


@pytest.fixture(params=["client", "transport"])
def check(request, caplog):
    """Makes a call, and expects either success or this message."""

    def by_client():
        try:
            client = majorityd.connect()
        except ValueError as error:
            return str(error)
        with client:
            # It warns about a token that it can't use.
            if warnings := [it for it in caplog.messages if it.startswith("ignoring")]:
                return warnings[0]
            client.kv.get("a")

    def by_transport():
        with Connection("majorityd://", transport="majorityd_celery:Transport") as connection:
            try:
                connection.ensure_connection(max_retries=0)
            except OperationalError as error:
                return str(error)

    def check(expected):
        message = by_client() if request.param == "client" else by_transport()
        assert re.search(expected, message or "") if expected else message is None, message
        assert not message or not (TOKEN in message or "MI" in message)

    return check


@pytest.fixture(autouse=True)
def no_repeats(monkeypatch):
    monkeypatch.setattr("majorityd_celery._daemons.Daemons.pause", lambda *_: 100)


@pytest.mark.parametrize("file, form", [(file, form) for file, forms in FORMS.items() for form in forms])
def test_file_works_or_is_refused_with_its_cause(file, form, contents, tmp_path, check):
    save, message = FORMS[file][form]
    (tmp_path / file).write_bytes(save(contents[file]))
    check(message)


@pytest.mark.parametrize("form", BUNDLES)
def test_no_certificate_of_a_bundle_is_skipped(form, contents, tmp_path, check):
    join, message = BUNDLES[form]
    (tmp_path / "ca").write_bytes(join(contents["other"], contents["ca"]))
    check(message)


def test_bytes_are_read_like_files(secured):
    url, contents = secured
    pems = {name: windows(contents[name]) for name in ("ca", "cert", "key")}
    assert majorityd.connect(url, token=TOKEN, **pems).kv.get("a") is None
    with pytest.raises(ValueError, match="certificate 2 in `ca`"):
        majorityd.connect(url, ca=contents["ca"] + indented(contents["other"])).kv.get("a")


def test_failed_handshake_with_localhost_is_named(secured):
    url, contents = secured
    client = majorityd.connect(url.replace("127.0.0.1", "localhost"), ca=contents["other"], timeout=3)
    with pytest.raises(majorityd.Unavailable, match=r"TLS handshake with https://localhost.*CERTIFICATE_VERIFY_FAILED"):
        client.kv.get("a")
    with pytest.raises(majorityd.Unavailable, match="is a daemon running"):
        majorityd.connect(f"https://localhost:{free_ports(1)[0]}", ca=contents["ca"], timeout=0.2).kv.get("a")


def test_client_reports_a_damaged_renewal_and_goes_on(contents, tmp_path, caplog):
    with majorityd.connect() as client:
        client.kv.get("a")
        (tmp_path / "ca").write_bytes(contents["ca"] + indented(contents["other"]))
        until(lambda: client.kv.get("a") or "the earlier ones stay: certificate 2 in `ca`" in caplog.text)
