"""Proxies in front of a daemon: real ones, one that cuts calls when a test says so, and scripted answers."""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import copy
import threading
from collections.abc import Iterator
from typing import Any

import grpc
import harness
import pytest
from harness.tools import install_debian
from servers import Daemon

from majorityd import _daemons
from majorityd._proto import error_pb2


def nginx(stack: contextlib.ExitStack, daemon: Daemon, silence: int) -> str:
    """Returns the address of a proxy that cuts a call after `silence` seconds without data."""
    install_debian("nginx-light")
    folder, address = harness.temporary_folder(stack), f"127.0.0.1:{harness.free_ports(1)[0]}"
    paths = "".join(f"{kind}_temp_path {folder};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (folder / "conf").write_text(
        f"""daemon off; master_process off; pid {folder}/pid; events {{}}
        http {{ access_log off; {paths} grpc_read_timeout {silence}s;
        server {{ listen {address} http2; location / {{ grpc_pass grpc://{daemon.address}; }} }} }}"""
    )
    harness.Process(stack, "/usr/sbin/nginx", "-e", "stderr", "-c", folder / "conf").wait_for_listener(address)
    return address


def haproxy(stack: contextlib.ExitStack, daemon: Daemon, silence: int) -> str:
    """Like `nginx`."""
    install_debian("haproxy")
    folder, address = harness.temporary_folder(stack), f"127.0.0.1:{harness.free_ports(1)[0]}"
    (folder / "conf").write_text(
        f"""global\n nbthread 1\n maxconn 100
        listen grpc\n mode http\n timeout connect 30s\n timeout client 30s\n timeout server {silence}s
        bind {address} proto h2\n server daemon {daemon.address} proto h2\n"""
    )
    harness.Process(stack, "/usr/sbin/haproxy", "-db", "-f", folder / "conf").wait_for_listener(address)
    return address


class Cutter(grpc.GenericRpcHandler):
    """A proxy that ends calls with any code, also with OK, and without a reason."""

    def __init__(self, stack: contextlib.ExitStack, daemon: Daemon) -> None:
        self._channel: Any = stack.enter_context(grpc.insecure_channel(daemon.address))
        # Both by method.
        self.calls: collections.Counter[str] = collections.Counter()
        self.answers: collections.Counter[str] = collections.Counter()
        # By method: the error code that ends each call, and the number of answers forwarded before it.
        self.limits: dict[str, tuple[int, grpc.StatusCode]] = {}
        # The deadline that the daemon gets.
        self.timeout: float | None = None
        self._running: set[Any] = set()
        self._code = grpc.StatusCode.UNAVAILABLE
        self._passes = threading.Event()
        self._passes.set()
        self.server = grpc.server(concurrent.futures.ThreadPoolExecutor(32), [self])
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.server.start()
        stack.callback(self.server.stop, None)

    @property
    def is_passing_on(self) -> bool:
        return any(not call.done() for call in self._running.copy())

    def cut(self, code: grpc.StatusCode) -> None:
        self._code = code
        for call in self._running.copy():
            call.cancel()

    @contextlib.contextmanager
    def holding_back(self) -> Iterator[None]:
        """Passes on no new calls and no answers meanwhile."""
        self._passes.clear()
        try:
            yield
        finally:
            self._passes.set()

    def service(self, details: Any) -> grpc.RpcMethodHandler[bytes, bytes]:
        method = details.method.rpartition("/")[2]

        def quietly(requests: Iterator[bytes]) -> Iterator[bytes]:
            with contextlib.suppress(grpc.RpcError):
                yield from requests

        def pass_on(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
            self.calls[method] += 1
            limit, code = self.limits.get(method, (-1, grpc.StatusCode.OK))
            self._passes.wait()
            call = self._channel.stream_stream(details.method)(quietly(requests), timeout=self.timeout)
            self._running.add(call)
            context.add_callback(call.cancel)
            try:
                for number, answer in enumerate(call, 1):
                    self._passes.wait()
                    if limit != 0:
                        self.answers[method] += 1
                        yield answer
                    if number >= limit >= 0:
                        context.set_code(code)
                        break
            except grpc.RpcError:
                context.set_code(self._code if call.cancelled() else call.code())
                context.set_trailing_metadata(call.trailing_metadata() or ())
            finally:
                self._running.discard(call)

        return grpc.stream_stream_rpc_method_handler(pass_on)


def refusal(reason: str, code: grpc.StatusCode, **metadata: str) -> error_pb2.Status:
    """An error as a daemon sends it."""
    status = error_pb2.Status(code=code.value[0], message=reason)
    info = error_pb2.ErrorInfo(domain="majorityd", reason=reason, metadata=metadata)
    status.details.add(type_url="type.googleapis.com/google.rpc.ErrorInfo", value=info.SerializeToString())
    return status


def script(monkeypatch: pytest.MonkeyPatch, *answers: object) -> list[tuple[Any, Any]]:
    """Ends the next attempts with these answers or errors. Returns a list that gets their requests and headers."""
    sent: list[tuple[Any, Any]] = []

    async def call(_: object, method: str, request: object, reply: object, timeout: float, headers: object) -> object:
        answer = answers[len(sent)]
        sent.append((copy.copy(request), headers))
        if isinstance(answer, Exception):
            raise answer
        return answer

    monkeypatch.setattr(_daemons.Daemon, "_call", call)
    monkeypatch.setattr(_daemons, "PAUSE_MIN", 0)
    return sent
