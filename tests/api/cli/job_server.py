"""The server of queue_url.rs, at the Unix socket `socket`. It does what each payload says, and notes that in `log`."""

import os
import time
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingUnixStreamServer


def note(line: str) -> None:
    with Path("log").open("a") as log:
        log.write(f"{line}\n")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        steps = self.rfile.read(int(self.headers["content-length"])).decode().split()
        note(f"post {self.headers['majorityd-item-id']}")
        status, headers = 200, []
        for step, _, argument in (step.partition("=") for step in steps):
            if step == "await":
                while argument.replace("+", " ") not in Path("log").read_text():
                    time.sleep(0.02)
            elif step == "crash":
                os._exit(3)
            elif step == "drop":
                return
            elif step == "half":
                self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nx")
            elif step == "status":
                status = int(argument)
            else:
                headers.append(f"{step}: {argument}\r\n")
        self.wfile.write(f"HTTP/1.0 {status} X\r\n{''.join(headers)}\r\n{'x' * 99_999}{self.headers}".encode())


note("restart" if Path("log").exists() else "start")
ThreadingUnixStreamServer("socket", Handler).serve_forever()
