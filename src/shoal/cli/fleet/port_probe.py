"""A program for hosts that have no Shoal yet: answers on ports with a mark, and asks other hosts for theirs.

Arguments: the mark, then ports such as 2377/tcp. Each line of input is a JSON list of questions, each
[asker, host, address, port, mark]. It is answered by those that were reached, and by the others' that have arrived
here. It ends with its input, so it needs nothing but Python.
"""

from __future__ import annotations

import contextlib
import json
import signal
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

LIFE_SECONDS = 300
ATTEMPT_SECONDS = 1.0
ATTEMPTS = 3
MAX_PARALLEL_QUESTIONS = 64
MAX_QUESTION_BYTES = 1024
# A node doesn't track what it sends to the port of VXLAN, so its own firewall drops the answers to these.
_arrived: list[list[str]] = []


def _socket_for(port: str) -> tuple[socket.socket, int]:
    number, _, protocol = port.partition("/")
    return socket.socket(type=socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM), int(number)


def _answer(listener: socket.socket, mark: bytes) -> None:
    while True:
        with contextlib.suppress(OSError):
            if listener.type == socket.SOCK_STREAM:
                with listener.accept()[0] as connection:
                    connection.sendall(mark)
            else:
                question, sender = listener.recvfrom(MAX_QUESTION_BYTES)
                if mark in question:
                    _arrived.append(json.loads(question))
                    listener.sendto(mark, sender)


def _listen(port: str, mark: bytes) -> None:
    listener, number = _socket_for(port)
    if listener.type == socket.SOCK_STREAM:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    # a port that is in use counts as closed
    with contextlib.suppress(OSError):
        listener.bind(("", number))
        if listener.type == socket.SOCK_STREAM:
            listener.listen()
        threading.Thread(target=_answer, args=(listener, mark), daemon=True).start()


def _is_reached(question: list[str]) -> bool:
    *_, address, port, mark = question
    for _ in range(ATTEMPTS):
        asker, number = _socket_for(port)
        with asker, contextlib.suppress(OSError):
            asker.settimeout(ATTEMPT_SECONDS)
            if asker.type == socket.SOCK_STREAM:
                asker.connect((address, number))
            else:
                asker.sendto(json.dumps(question).encode(), (address, number))
            return not mark or asker.recv(MAX_QUESTION_BYTES) == mark.encode()
    return False


def main() -> None:
    """Listen, and ask what the input says."""
    signal.alarm(LIFE_SECONDS)
    for port in sys.argv[2:]:
        _listen(port, sys.argv[1].encode())
    with ThreadPoolExecutor(MAX_PARALLEL_QUESTIONS) as pool:
        for line in sys.stdin:
            questions = json.loads(line)
            results = list(pool.map(_is_reached, questions))
            reached = [each for index, each in enumerate(questions) if results[index]]
            sys.stdout.write(json.dumps(reached + _arrived) + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main()
