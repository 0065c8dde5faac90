"""Reaches a daemon through the standard streams of a command, such as `ssh HOST shoal system dial-stdio`."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from typing import IO

from shoal.client.exchange import CHUNK_BYTES, SWITCHING_PROTOCOLS, Response
from shoal.client.login_shell import without_greeting
from shoal.client.multiplexer import OFFER, Multiplexer
from shoal.client.prompts import can_prompt
from shoal.errors import ShoalError

# for a program, and for a person who may be asked something
LOGIN_SECONDS, PROMPTED_LOGIN_SECONDS = 90.0, 600.0
LAST_LINES = 8
NO_LOGIN = "the login failed, or the daemon isn't running on that host"
END_SECONDS = 2.0


class CommandDialer:
    """Runs the command once for all connections; for Docker, once for each.

    `may_prompt`: ssh may ask for a passphrase or about a host key. Otherwise, and with `quiet`, it shows nothing
    itself, and its complaints are part of the error.
    """

    def __init__(self, command: Callable[[], list[str]], *, quiet: bool = False) -> None:
        self._command = command
        self._is_quiet, self.may_prompt = quiet, True
        self._errors: IO[bytes] | None = None
        self._failure = NO_LOGIN
        self._failed_at = 0.0
        self._lock = threading.Lock()
        self._processes: list[subprocess.Popen[bytes]] = []
        self._shared: Multiplexer | None = None
        self._prepared: socket.socket | None = None

    def prepare(self) -> None:
        """Start the command for the first connection."""
        self._prepared = self._prepared or self._start()

    def connect(self) -> socket.socket:
        """Return a new connection. Raises OSError."""
        asked_at = time.monotonic()
        with self._lock:
            # requests that have waited for a login share its failure, or each would ask for the password again
            if asked_at < self._failed_at:
                raise OSError(self._failure)
            if self._shared is None or self._shared.has_ended:
                connection, self._prepared = self._prepared or self._start(), None
                try:
                    connection.settimeout(
                        PROMPTED_LOGIN_SECONDS
                        if self.may_prompt and not self._is_quiet and can_prompt()
                        else LOGIN_SECONDS
                    )
                    connection.sendall(OFFER)
                    response = Response(connection, "HEAD")
                except OSError as error:
                    connection.close()
                    self._failed_at = time.monotonic()
                    self._failure = ": ".join(filter(None, (NO_LOGIN, self._take_complaints())))
                    raise OSError(self._failure) from error
                if response.status != SWITCHING_PROTOCOLS:
                    return response.detach()
                connection.settimeout(None)
                self._shared = Multiplexer(response.body, connection.sendall)
                threading.Thread(target=_receive, args=(self._shared, response), daemon=True).start()
            return self._shared.open()

    def _take_complaints(self) -> str:
        errors, self._errors = self._errors, None
        if errors is None:
            return ""
        with errors:
            return last_lines(errors)

    def _start(self) -> socket.socket:
        program, *arguments = self._command()
        command = [program, *([] if self.may_prompt else ["-oBatchMode=yes"]), *arguments]
        self._take_complaints()
        if self._is_quiet or not self.may_prompt:
            import tempfile

            self._errors = tempfile.TemporaryFile("a+b")  # noqa: SIM115 - it lasts as long as the command
        # pipes, because Windows can't make a socket a program's input
        try:
            with _without_interrupts():
                process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._errors)
        except FileNotFoundError:
            raise ShoalError("ssh:// needs the program ssh: install openssh-client") from None
        self._processes = [*(each for each in self._processes if each.poll() is None), process]
        ours, theirs = socket.socketpair()
        threading.Thread(target=_copy_input, args=(theirs.dup(), process.stdin), daemon=True).start()
        threading.Thread(target=_copy_output, args=(process.stdout, theirs), daemon=True).start()
        return ours

    def close(self) -> None:
        """End the command; the next connection starts it again."""
        if self._prepared is not None:
            self._prepared.close()
            self._prepared = None
        processes, self._processes, self._shared = self._processes, [], None
        for process in processes:
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(END_SECONDS)
            process.kill()
            process.wait()
        self._take_complaints()


def last_lines(errors: IO[bytes]) -> str:
    """Return the end of the file that a program has written its errors to."""
    errors.seek(0)
    return "\n".join(errors.read().decode(errors="replace").strip().splitlines()[-LAST_LINES:])


@contextmanager
def _without_interrupts() -> Iterator[None]:
    """Programs that start in the block survive Ctrl-C, so that a command can still clean up through them."""
    if sys.platform == "win32":
        yield
        return
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _receive(multiplexer: Multiplexer, response: Response) -> None:
    with closing(response):
        multiplexer.run()


def _copy_input(connection: socket.socket, pipe: IO[bytes]) -> None:
    with suppress(OSError), connection, pipe:
        while data := connection.recv(CHUNK_BYTES):
            pipe.write(data)
            pipe.flush()


def _copy_output(pipe: IO[bytes], connection: socket.socket) -> None:
    with suppress(OSError), connection, pipe:
        chunks = iter(lambda: os.read(pipe.fileno(), CHUNK_BYTES), b"")
        # no mark of our own, since a key may be restricted to exactly this command
        for data in without_greeting(chunks, "HTTP/1.", keeps_mark=True):
            connection.sendall(data)
        connection.shutdown(socket.SHUT_RDWR)
