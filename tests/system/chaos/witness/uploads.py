"""The file that comes with each order of the project. As a program, it lists the orders whose files are intact."""

from __future__ import annotations

import hashlib
import http.client
import json
import sys


def upload_of(number: int) -> bytes:
    return hashlib.shake_128(str(number).encode()).digest(1000 + number % 7000)


def is_intact(connection: http.client.HTTPConnection, number: int) -> bool:
    connection.request("GET", f"/uploads/{number}")
    return connection.getresponse().read() == upload_of(number)


def main(address: str) -> None:
    connection = http.client.HTTPConnection(address, timeout=10)
    connection.request("GET", "/orders")
    numbers = json.load(connection.getresponse())
    print([number for number in numbers if is_intact(connection, number)])


if __name__ == "__main__":
    main(*sys.argv[1:])
