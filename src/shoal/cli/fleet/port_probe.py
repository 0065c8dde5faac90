"""A program for hosts that have no Shoal yet: answers on ports with a mark, and asks other hosts for theirs.

Arguments: the mark, then ports such as 2377/tcp. Each line of input is a JSON list of [host, address, port, mark], and
is answered by the list of those that were reached. It ends with its input, so it needs nothing but Python.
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
# not shorter than the answer, so that nobody can use the port to multiply traffic
QUESTION = b"is this port of the swarm open?"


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
                question, sender = listener.recvfrom(len(QUESTION))
                if question == QUESTION:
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
    _, address, port, mark = question
    for _ in range(ATTEMPTS):
        asker, number = _socket_for(port)
        with asker, contextlib.suppress(OSError):
            asker.settimeout(ATTEMPT_SECONDS)
            if asker.type == socket.SOCK_STREAM:
                asker.connect((address, number))
            else:
                asker.sendto(QUESTION, (address, number))
            return not mark or asker.recv(len(QUESTION)) == mark.encode()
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
            sys.stdout.write(json.dumps([each for index, each in enumerate(questions) if results[index]]) + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main()
