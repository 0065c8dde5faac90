"""The sockets on ports 80 and 443 of the host. Blocking."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
from collections.abc import Iterator

from shoal.errors import Unavailable
from shoal.lib.system_calls import pidfd_getfd, pidfd_open
from shoal.model.routes import HTTP_PORT, HTTPS_PORT

BACKLOG = 4096
# their numbers in the gateway's processes, by port: for IPv4, and for IPv6
DESCRIPTORS = {HTTP_PORT: (10, 11), HTTPS_PORT: (12, 13)}
_FAMILIES = (socket.AF_INET, socket.AF_INET6)

Listeners = dict[int, socket.socket]


@contextlib.contextmanager
def opened() -> Iterator[Listeners]:
    """Listen on both ports, and on IPv6 too if the host has it. Raises Unavailable."""
    with contextlib.ExitStack() as stack:
        listeners: Listeners = {}
        for port, descriptors in DESCRIPTORS.items():
            for descriptor, family in zip(descriptors, _FAMILIES, strict=True):
                try:
                    listener = socket.create_server(("", port), family=family, backlog=BACKLOG)
                except OSError as error:
                    if error.errno == errno.EAFNOSUPPORT:
                        continue
                    raise Unavailable(_refusal(port, error)) from error
                listeners[descriptor] = stack.enter_context(listener)
        yield listeners


def _refusal(port: int, error: OSError) -> str:
    if error.errno == errno.EADDRINUSE:
        return f"another program listens on port {port}: stop it; `ss -lnpt` names it"
    return f"can't listen on port {port}: {error}"


@contextlib.contextmanager
def copied_from(pid: int) -> Iterator[Listeners]:
    """Share the listeners of a running process of the gateway. Raises OSError."""
    with contextlib.ExitStack() as stack:
        process = pidfd_open(pid)
        stack.callback(os.close, process)
        listeners: Listeners = {}
        for port, descriptors in DESCRIPTORS.items():
            for descriptor in descriptors:
                copy = pidfd_getfd(process, descriptor)
                if copy is not None and (listener := _as_listener(copy, port)) is not None:
                    listeners[descriptor] = stack.enter_context(listener)
            if descriptors[0] not in listeners:
                raise OSError(errno.EBADF, f"the listener of port {port} could not be copied")
        yield listeners


def _as_listener(descriptor: int, port: int) -> socket.socket | None:
    """Return the socket, unless the number stands for something else, as it may on a host without IPv6."""
    try:
        found = socket.socket(fileno=descriptor)
    except OSError:
        os.close(descriptor)
        return None
    is_listening = found.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
    if is_listening and found.family != socket.AF_UNIX and found.getsockname()[1] == port:
        return found
    found.close()
    return None
