"""The example shop, whose orders now come with a file. A worker learns of each through Redis, and writes a receipt."""

import os
import socket
import sys
import time
from http import HTTPStatus
from http.server import ThreadingHTTPServer
from pathlib import Path

from app import RELEASE, Shop, query

UPLOADS = Path(os.environ["UPLOADS"])


def redis(command: str) -> str:
    """Return the last line of the answer."""
    with socket.create_connection(("redis", 6379), 5) as connection:
        connection.sendall(f"{command}\r\n".encode())
        return connection.recv(1000).decode().strip().rpartition("\n")[2]


def store(name: str, content: bytes) -> None:
    (UPLOADS / name).write_bytes(content)
    for path in (UPLOADS / name, UPLOADS):
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


class Gallery(Shop):
    def do_PUT(self) -> None:  # noqa: N802
        number = int(self.path.rpartition("/")[2])
        try:
            store(str(number), self.rfile.read(int(self.headers["Content-Length"])))
            redis(f"RPUSH orders {number}")
        except OSError as error:
            self._answer(HTTPStatus.SERVICE_UNAVAILABLE, str(error))
        else:
            super().do_PUT()


def migrate() -> None:
    try:
        query("CREATE TABLE IF NOT EXISTS orders (number bigint PRIMARY KEY)")
    except ConnectionError as error:
        # a statement without rows has no message
        if str(error):
            raise
    print(RELEASE)


def web() -> None:
    migrate()
    ThreadingHTTPServer(("", 8000), Gallery).serve_forever()


def worker() -> None:
    while True:
        try:
            if (number := redis("BLPOP orders 2")).isdecimal():
                store("receipt", f"{RELEASE} {number}".encode())
        except OSError:
            time.sleep(1)


if __name__ == "__main__":
    os.environ.update(PGHOST="db", PGPASSWORD=Path(os.environ["POSTGRES_PASSWORD_FILE"]).read_text().strip())
    {"web": web, "worker": worker, "migrate": migrate}[sys.argv[1]]()
