"""The shop's application: `PUT /orders/NUMBER` stores an order, `GET /orders` lists them.

It calls PostgreSQL's client library directly, which the image `python` contains, so that nothing has to be built or
installed. Your own application would have an image of its own, with a driver such as psycopg.
"""

import ctypes
import json
import os
import re
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

RELEASE = "1"
# fail soon while the database is away, instead of piling up requests
CONNECTION = b"connect_timeout=2 tcp_user_timeout=2000 keepalives_idle=2"
PGRES_TUPLES_OK = 2

libpq = ctypes.CDLL("libpq.so.5")
libpq.PQconnectdb.restype = libpq.PQexecParams.restype = ctypes.c_void_p
libpq.PQerrorMessage.restype = libpq.PQgetvalue.restype = ctypes.c_char_p


def query(statement: str, *parameters: str) -> list[int]:
    """Run and commit a statement; return the numbers in its first column. Raises ConnectionError."""
    connection = ctypes.c_void_p(libpq.PQconnectdb(CONNECTION))
    values = (ctypes.c_char_p * len(parameters))(*(each.encode() for each in parameters))
    result = ctypes.c_void_p(
        libpq.PQexecParams(connection, statement.encode(), len(values), None, values, None, None, 0)
    )
    try:
        if libpq.PQresultStatus(result) != PGRES_TUPLES_OK:
            raise ConnectionError(libpq.PQerrorMessage(connection).decode(errors="replace").strip())
        return [int(libpq.PQgetvalue(result, row, 0)) for row in range(libpq.PQntuples(result))]
    finally:
        libpq.PQclear(result)
        libpq.PQfinish(connection)


class Shop(BaseHTTPRequestHandler):
    """Answers one request."""

    def do_GET(self) -> None:
        """List the orders, or name the release. The health check asks for that: a restart can't cure the database."""
        if self.path == "/release":
            self._answer(HTTPStatus.OK, RELEASE)
        elif self.path == "/orders":
            self._answer_query("SELECT number FROM orders ORDER BY number")
        else:
            self._answer(HTTPStatus.NOT_FOUND, "use GET /orders or GET /release")

    def do_PUT(self) -> None:
        """Store an order. Repeating the request is harmless, and only a committed order is acknowledged."""
        found = re.fullmatch(r"/orders/([0-9]{1,18})", self.path)
        if found is None:
            self._answer(HTTPStatus.NOT_FOUND, "use PUT /orders/NUMBER")
        else:
            self._answer_query("INSERT INTO orders VALUES ($1) ON CONFLICT DO NOTHING RETURNING number", found[1])

    def _answer_query(self, statement: str, *parameters: str) -> None:
        try:
            numbers = query(statement, *parameters)
        except ConnectionError as error:
            self.log_error("%s", error)
            self._answer(HTTPStatus.SERVICE_UNAVAILABLE, "the database is not available")
        else:
            self._answer(HTTPStatus.OK, numbers)

    def _answer(self, status: HTTPStatus, value: object) -> None:
        body = f"{json.dumps(value)}\n".encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    os.environ["PGPASSWORD"] = Path("/run/secrets/db_password").read_text().rstrip("\n")
    ThreadingHTTPServer(("", 8000), Shop).serve_forever()
