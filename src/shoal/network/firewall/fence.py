"""Lets a container's network namespace carry packets only for a time, which the kernel ends by itself.

The rules drop every packet unless an element of a set exists, and that element has a timeout. They are in the
container's own namespace. So they also cut open connections and its neighbours on the host, and no firewall of the host
touches them. All functions block, need a thread of their own, and raise OSError.
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable, Generator, Iterable
from pathlib import Path

from shoal.network.kernel import namespace, nfnetlink
from shoal.network.kernel import nft_expressions as expr
from shoal.network.kernel.netlink import NETFILTER, Socket

TABLE, SET = "shoal_lease", "open"
# NFPROTO_IPV4 and NFPROTO_IPV6 have these numbers too
_PROTOCOLS = (socket.AF_INET, socket.AF_INET6)
_HOOKS = {"prerouting": nfnetlink.HOOK_PREROUTING, "output": nfnetlink.HOOK_OUTPUT}


def hold_open(paths: Iterable[str], left_seconds: Callable[[], float]) -> None:
    """Let these namespaces carry packets for so long from now on."""
    with contextlib.closing(_channels(paths)) as channels:
        for channel in channels:
            try:
                nfnetlink.commit(channel, _renewal(left_seconds()))
            except FileNotFoundError:
                nfnetlink.commit(channel, _table(left_seconds()))


def remove(paths: Iterable[str]) -> None:
    """Let these namespaces carry packets for good."""
    batch = nfnetlink.Batch(TABLE, nfnetlink.FAMILY_INET)
    batch.delete_table()
    with contextlib.closing(_channels(paths)) as channels:
        for channel in channels:
            with contextlib.suppress(FileNotFoundError):
                nfnetlink.commit(channel, batch)


def _channels(paths: Iterable[str]) -> Generator[Socket, None, None]:
    """Enter each namespace that still exists, and yield a socket there.

    Closing a socket waits for the kernel's readers of the old elements, so all are closed together at the end.
    """
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, host := namespace.open_current())
        for path in paths:
            try:
                descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            except FileNotFoundError:
                continue
            stack.callback(os.close, descriptor)
            if namespace.exists(Path(f"/proc/self/fd/{descriptor}")):
                with namespace.entered(descriptor, host):
                    yield stack.enter_context(contextlib.closing(Socket(NETFILTER)))


def _renewal(seconds: float) -> nfnetlink.Batch:
    # only Linux 6.12 and later can change the timeout of an element
    batch = nfnetlink.Batch(TABLE, nfnetlink.FAMILY_INET)
    batch.flush_set(SET)
    batch.add_elements(SET, _elements(seconds))
    return batch


def _table(seconds: float) -> nfnetlink.Batch:
    batch = nfnetlink.Batch(TABLE, nfnetlink.FAMILY_INET)
    batch.add_table()
    batch.add_set(SET, (nfnetlink.TYPE_NF_PROTO, 1), nfnetlink.SET_TIMEOUT)
    batch.add_elements(SET, _elements(seconds))
    for chain, hook_number in _HOOKS.items():
        batch.add_dropping_chain(chain, hook_number)
        is_open = expr.meta(expr.META_NFPROTO), expr.lookup(SET, expr.REGISTER_1)
        batch.add_rule(chain, *is_open, expr.immediate(nfnetlink.ACCEPT, expr.REGISTER_VERDICT))
    return batch


def _elements(seconds: float) -> list[bytes]:
    # a timeout of 0 would mean none
    timeout_ms = max(round(seconds * 1000), 1)
    return [nfnetlink.expiring_element(bytes([protocol]), timeout_ms) for protocol in _PROTOCOLS]
