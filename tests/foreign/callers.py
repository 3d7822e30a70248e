"""One interface for clients that others wrote. tests/scripts/stock-clients and tests/scripts/proxies use it.

Methods have names like "Lock/Acquire". Requests and answers are the messages as JSON, and errors are `Refusal`.
Call `tools.use_api()` before you import this.
"""

import contextlib
import gzip
import hashlib
import importlib
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time

import grpc
from google.protobuf import descriptor_pool, json_format, message_factory

from harness import PATIENCE, Failure, expect, temporary_folder, tools

for _file in ["backup", "cluster", "kv", "lock", "queue", "schedule"]:
    importlib.import_module(f"majority.v1.{_file}_pb2")

TOKEN = "mjd_token-of-the-test"
RULES = f"""
[[identity]]
name = "test"
token_sha256 = ["{hashlib.sha256(TOKEN.encode()).hexdigest()}"]
grants = [
  {{ services = ["locks", "queues", "keys"], prefixes = [""], rights = ["read", "use"] }},
  {{ services = ["cluster"], rights = ["read"] }},
]
"""


class Secrets:
    """A CA, a certificate for 127.0.0.1 and the name `majorityd`, and access rules for `TOKEN`."""

    def __init__(self, stack):
        tools.need("openssl")
        self.folder = folder = temporary_folder(stack)
        self.ca, self.certificate, self.key = folder / "ca.crt", folder / "proxy.crt", folder / "proxy.key"
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        for words in [
            "-subj /CN=authority -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt",
            "-subj /CN=majorityd -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:false"
            " -addext subjectAltName=DNS:majorityd,IP:127.0.0.1 -keyout proxy.key -out proxy.crt",
        ]:
            subprocess.run(f"{new} {words}".split(), cwd=folder, check=True, capture_output=True)
        (folder / "access.toml").write_text(RULES)
        # For a daemon.
        self.settings = [f"grpc.tls.cert_file={self.certificate}", f"grpc.tls.key_file={self.key}"]
        self.settings += [f"access.file={folder}/access.toml"]


class Refusal(Failure):
    """An error as the client shows it. `code` is a gRPC code in capitals, or else the HTTP status."""

    def __init__(self, code, message, reason=None, outcome=None):
        super().__init__(f"{code}, reason {reason}, outcome {outcome}: {message}")
        self.code, self.message, self.reason, self.outcome = code, message, reason, outcome


def refusal(function, *arguments, **options):
    """The error of a call that has to fail."""
    try:
        answer = function(*arguments, **options)
    except Refusal as error:
        return error
    raise Failure(f"expected an error, but the answer is {str(answer)[:300]}")


def path(method):
    return "/majority.v1." + method.replace("/", "Service/")


def message_types(method):
    found = descriptor_pool.Default().FindMethodByName(path(method)[1:].replace("/", "."))
    return message_factory.GetMessageClass(found.input_type), message_factory.GetMessageClass(found.output_type)


def envelope(message, flags=0):
    """A message of a stream, as both gRPC and Connect frame it."""
    return bytes([flags]) + len(message).to_bytes(4, "big") + message


def wait_for_event(stream, field):
    """Skips messages until one has this field, and returns its value."""
    give_up = time.monotonic() + PATIENCE
    for message in stream:
        if field in message:
            return message[field]
        expect(time.monotonic() < give_up, f"the stream sends no `{field}`, but {message}")
    raise Failure(f"the stream has ended without `{field}`")


class Grpcio:
    """Python's gRPC library. A request may be bytes, which are sent as they are."""

    def __init__(self, name, channel, token=None):
        self.name, self.channel = name, channel
        self.metadata = [("authorization", f"Bearer {token}")] if token else []

    def call(self, method, request, timeout=PATIENCE):
        with self.errors():
            return self._method("unary_unary", method)(request, timeout, self.metadata)

    def stream(self, method, request):
        """Starts the call at once. A request that is no dict is an iterator of requests."""
        kind = "unary_stream" if isinstance(request, dict) else "stream_stream"
        call = self._method(kind, method)(request, 3 * PATIENCE, self.metadata)

        def answers():
            try:
                with self.errors():
                    yield from call
            finally:
                call.cancel()

        return answers()

    def _method(self, kind, method):
        request_type, answer_type = message_types(method)

        def encode(request):
            is_encoded = isinstance(request, bytes)
            return request if is_encoded else json_format.ParseDict(request, request_type()).SerializeToString()

        def decode(answer):
            return json_format.MessageToDict(answer_type.FromString(answer))

        return getattr(self.channel, kind)(path(method), encode, decode)

    @staticmethod
    @contextlib.contextmanager
    def errors():
        try:
            yield
        except grpc.RpcError as error:
            metadata = dict(error.trailing_metadata() or [])
            plain = metadata.get("majorityd-reason"), metadata.get("majorityd-outcome")
            raise Refusal(error.code().name, error.details(), *plain) from None


@contextlib.contextmanager
def running(words, request):
    """A client program that has the request as its input. Its errors go to the file `errors`."""
    with tempfile.TemporaryFile() as stdin, tempfile.TemporaryFile("w+") as errors:
        stdin.write(request)
        stdin.seek(0)
        child = subprocess.Popen(words, stdin=stdin, stdout=subprocess.PIPE, stderr=errors, start_new_session=True)
        child.errors = errors
        with child:
            try:
                yield child
            finally:
                # grpcurl may be the child of a wrapper.
                if child.poll() is None:
                    os.killpg(child.pid, signal.SIGKILL)


def complaint(child):
    """Waits for the end of the program, and returns its error messages."""
    child.wait(PATIENCE)
    child.errors.seek(0)
    return child.errors.read()


class Grpcurl:
    """Learns the API by reflection. It uses Go's gRPC library. The arguments end with the address."""

    def __init__(self, name, *arguments):
        self.name, self.arguments = name, arguments

    def call(self, method, request, timeout=PATIENCE):
        [answer] = self.stream(method, request, timeout)
        return answer

    def stream(self, method, request, timeout=PATIENCE):
        words = [
            shutil.which(tools.TOOLS / "bin/grpcurl") or "grpcurl",
            "-v",
            f"-max-time={timeout}",
            "-d=@",
            *self.arguments,
        ]
        with running([*words, path(method)[1:]], json.dumps(request).encode()) as child:
            output = ""
            for line in child.stdout:
                output += line.decode()
                if line in (b"}\n", b"{}\n"):
                    yield json.loads(output.rpartition("Response contents:")[2])
            errors = complaint(child)
            if child.returncode:
                plain = [re.search(rf"majorityd-{name}: (.*)|$", output)[1] for name in ["reason", "outcome"]]
                code = re.search(r"Code: (\w+)|$", errors)[1] or "NO CODE"
                raise Refusal(re.sub("(?<=[a-z])(?=[A-Z])", "_", code).upper(), errors, *plain)


class Json:
    """JSON by the Connect protocol. A request may be bytes, which are sent as they are.

    A subclass has the context manager `post(path, headers, body)`. It gives the status, the headers and the open body.
    """

    def __init__(self, name, token=None, compress=False):
        self.name, self.compress = name, compress
        self.headers = {"authorization": f"Bearer {token}"} if token else {}

    def call(self, method, request, timeout=None):
        headers = self.headers | {"content-type": "application/json"}
        headers |= {"content-encoding": "gzip"} if self.compress else {}
        headers |= {"connect-timeout-ms": str(int(timeout * 1000))} if timeout else {}
        with self.post(path(method), headers, self._encode(request)) as (status, headers, body):
            self.check(status, headers, body)
            return json.load(body)

    def stream(self, method, request):
        headers = self.headers | {"content-type": "application/connect+json"}
        headers |= {"connect-content-encoding": "gzip"} if self.compress else {}
        with self.post(path(method), headers, envelope(self._encode(request), self.compress)) as (*head, body):
            self.check(*head, body)
            while len(prefix := body.read(5)) == 5:
                message = json.loads(body.read(int.from_bytes(prefix[1:], "big")))
                if not prefix[0] & 2:
                    yield message
                elif error := message.get("error"):
                    raise Refusal(error["code"].upper(), error["message"], error["reason"], error["outcome"])
                else:
                    return
        raise Refusal("CUT", "the stream has ended without its last message")

    def _encode(self, request):
        body = request if isinstance(request, bytes) else json.dumps(request).encode()
        return gzip.compress(body, 1) if self.compress else body

    @staticmethod
    def check(status, headers, body):
        if status == 200:
            return
        if "majorityd-reason" not in headers:
            raise Refusal(status, body.read().decode())
        error = json.load(body)
        plain = headers["majorityd-reason"], headers["majorityd-outcome"]
        expect(plain == (error["reason"], error["outcome"]), f"the headers say {plain}, but the body {error}")
        raise Refusal(error["code"].upper(), error["message"], *plain)
