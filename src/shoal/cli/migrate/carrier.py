"""Has a manager carry out a switch, so that it ends even if the user's machine loses its connection."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import msgspec

from shoal.cli.fleet.remote import Remote
from shoal.cli.migrate.switching import Order, Switch
from shoal.client.connection import UNIX_SCHEME, Client
from shoal.errors import InvalidArgument, ShoalError

DOCKER_SOCKET = "/run/docker.sock"
# locked by whoever carries out a switch
LOG = "/run/shoal/migrate.log"
CONNECTION_LOST = 255


def send_order(manager: Remote, verb: str, group: str, order: Order) -> None:
    """Run `switch` or `back` on a manager, and show its progress. Raises ShoalError."""
    command = manager.command_line("shoal", "migrate", verb, "--here", "--", group)
    status = subprocess.run(command, input=msgspec.json.encode(order), check=False).returncode
    if status == CONNECTION_LOST:
        raise ShoalError(
            f"{manager.name}: the connection is lost; the node goes on if it can: see shoal migrate status"
        )
    if status:
        raise ShoalError(f"{manager.name}: {verb} did not complete: see shoal migrate status")


def carry_out(verb: str, group: str) -> None:
    """Carry out the order on standard input, on this manager. Raises ShoalError."""
    try:
        order = msgspec.json.decode(sys.stdin.buffer.read(), type=Order)
    except msgspec.MsgspecError:
        raise InvalidArgument("--here is for the command that shoal migrate runs on a manager: omit it") from None
    # the user's machine may not have it
    import fcntl

    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    began_at = time.monotonic()
    with Path(LOG).open("a", buffering=1) as log:

        def say(text: str) -> None:
            line = f"{time.monotonic() - began_at:6.2f} s  {text}\n"
            # neither a reader that has gone nor a full disk stops a switch
            with contextlib.suppress(OSError):
                log.write(f"{time.strftime('%F %T')} {verb} {group} {line}")
            with contextlib.suppress(OSError):
                os.write(sys.stdout.fileno(), line.encode())

        try:
            fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            say("waiting for another switch to end")
            fcntl.flock(log, fcntl.LOCK_EX)
        docker, shoal = Client(UNIX_SCHEME + DOCKER_SOCKET, name="Docker"), Client(name="Shoal")
        try:
            switch = Switch(docker, shoal, group, order, say)
            (switch.forward if verb == "switch" else switch.back)()
        except ShoalError as error:
            log.write(f"{error.message}\n")
            raise
