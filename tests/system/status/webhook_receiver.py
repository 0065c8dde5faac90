"""A webhook on the loopback interface of a network namespace, which appends what it gets to a file."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

PORT = 8099
URL = f"http://127.0.0.1:{PORT}/hook-token"


class Received:
    """What all receivers with this file have got. While `refusing` exists, they answer 503."""

    def __init__(self, directory: Path) -> None:
        self.path, self.refusing = directory / "received", directory / "refusing"
        self.path.touch()

    def messages(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.path.read_text().split("\n")[:-1]]

    def told(self) -> list[str]:
        return [f"{each['kind']} {each['subject']} {each['state']}" for each in self.messages()]

    @contextlib.contextmanager
    def receiver(self, enter: Sequence[str]) -> Iterator[None]:
        """Run a receiver behind a command that enters a namespace."""
        command = [*enter, sys.executable, __file__, str(self.path.parent)]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout.readline(), "the receiver listens"
                yield
            finally:
                process.kill()


def serve(received: Received) -> None:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            is_refused = received.refusing.exists()
            if not is_refused:
                with received.path.open("ab") as file:
                    file.write(body + b"\n")
            self.send_response(503 if is_refused else 204)
            self.end_headers()

        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", PORT), Handler)
    print("listening", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    serve(Received(Path(sys.argv[1])))
