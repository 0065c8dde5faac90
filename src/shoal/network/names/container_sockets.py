"""The resolver's sockets inside a container's network namespace, and the rules that lead DNS queries to them.

The sockets listen on random ports of 127.0.0.11, and nftables redirects port 53 there, so that the container can use
port 53 itself. A socket stays in the namespace in which it was made. Each function enters the namespace and has left it
when it returns; as they block (for about 1 ms), no other code of the resolver's only thread runs inside.
"""

from __future__ import annotations

import contextlib
import os
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

from shoal.network.kernel import namespace
from shoal.network.kernel import nft_expressions as expr
from shoal.network.kernel.netlink import NETFILTER, Socket
from shoal.network.kernel.nfnetlink import Batch, commit, value
from shoal.network.names.handover import Inherited
from shoal.network.names.messages import LISTEN_ADDRESS, LISTEN_PORT

TABLE, CHAIN = "shoal-dns", "output"
TCP_BACKLOG = 64
# room for the queries that arrive while the process is busy; the kernel drops what does not fit
RECEIVE_BUFFER_BYTES = 1 << 18
IPV4_DESTINATION_OFFSET, DESTINATION_PORT_OFFSET = 16, 2


class ContainerSockets:
    """The two sockets in a container's namespace; `inode` identifies the namespace."""

    def __init__(self, datagrams: socket.socket, streams: socket.socket, inode: int) -> None:
        self.datagrams = datagrams
        self.streams = streams
        self.inode = inode

    @property
    def ports(self) -> tuple[int, int]:
        """The ports for UDP and TCP."""
        return self.datagrams.getsockname()[1], self.streams.getsockname()[1]

    def close(self) -> None:
        """Close the sockets; an open one would keep the namespace alive."""
        self.datagrams.close()
        self.streams.close()


def inode_of(path: str) -> int:
    """Return the inode of the namespace that is bound to a file, 0 if there is none."""
    try:
        return Path(path).stat().st_ino if namespace.exists(Path(path)) else 0
    except OSError:
        return 0


@contextlib.contextmanager
def _entered(path: str, host_netns: int) -> Iterator[None]:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        with namespace.entered(descriptor, host_netns):
            yield
    finally:
        os.close(descriptor)


def open_sockets(path: str, host_netns: int, ports: tuple[int, int], inherited: Inherited) -> ContainerSockets:
    """Open a container's sockets and redirect its queries to them.

    Args:
        path: the file that its namespace is bound to.
        host_netns: the namespace to return to.
        ports: those of an earlier resolver, taken again if they are free: connection tracking leads long-lived client
            sockets there. 0 for any.
        inherited: that resolver's sockets. Those that are used here are taken out.

    Raises:
        OSError: there is no such namespace, or the kernel refuses.
    """
    inode = inode_of(path)
    if not inode:
        raise FileNotFoundError(f"no network namespace is bound to {path}")

    def take(kind: int, port: int) -> socket.socket:
        return inherited.pop((inode, kind, port), None) or _bind(kind, port)

    with contextlib.ExitStack() as on_failure, _entered(path, host_netns):
        datagrams = on_failure.enter_context(take(socket.SOCK_DGRAM, ports[0]))
        datagrams.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        streams = on_failure.enter_context(take(socket.SOCK_STREAM, ports[1]))
        streams.listen(TCP_BACKLOG)
        sockets = ContainerSockets(datagrams, streams, inode)
        _redirect(*sockets.ports, keep_existing=sockets.ports == ports)
        on_failure.pop_all()
    return sockets


def remove_rules(path: str, host_netns: int) -> None:
    """Delete a container's rules. Raises OSError."""
    batch = Batch(TABLE)
    batch.delete_table()
    with _entered(path, host_netns), contextlib.suppress(FileNotFoundError):
        _apply(batch)


def open_client_socket(path: str, host_netns: int, family: int, kind: int) -> socket.socket:
    """Open a socket in a container's namespace, to query name servers from there. Raises OSError."""
    with _entered(path, host_netns):
        return socket.socket(family, kind | socket.SOCK_NONBLOCK)


def _bind(kind: int, port: int) -> socket.socket:
    made = socket.socket(socket.AF_INET, kind | socket.SOCK_NONBLOCK)
    try:
        if kind == socket.SOCK_STREAM:
            # otherwise connections of the previous resolver in TIME_WAIT would keep the port
            made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            made.bind((LISTEN_ADDRESS, port))
        except OSError:
            if not port:
                raise
            made.bind((LISTEN_ADDRESS, 0))
    except OSError:
        made.close()
        raise
    return made


def _redirect(udp_port: int, tcp_port: int, keep_existing: bool) -> None:
    """Redirect port 53 to these ports. `keep_existing`: a table that exists already does so.

    Making a table takes a tenth of a millisecond. Replacing one takes 10 ms or more, as the kernel waits for its
    readers.
    """
    try:
        _apply(_redirection(udp_port, tcp_port))
    except FileExistsError:
        if not keep_existing:
            _apply(_redirection(udp_port, tcp_port, replace=True))


def _redirection(udp_port: int, tcp_port: int, replace: bool = False) -> Batch:
    """Return the batch with the rules `ip daddr 127.0.0.11 meta l4proto P th dport 53 dnat to 127.0.0.11:PORT`."""
    batch = Batch(TABLE)
    if replace:
        batch.delete_table()
    batch.add_table(must_be_new=not replace)
    batch.add_nat_chain(CHAIN)
    address = socket.inet_aton(LISTEN_ADDRESS)
    for protocol, port in ((socket.IPPROTO_UDP, udp_port), (socket.IPPROTO_TCP, tcp_port)):
        batch.add_rule(
            CHAIN,
            expr.payload(expr.NETWORK_HEADER, IPV4_DESTINATION_OFFSET, len(address)),
            expr.equals(address),
            expr.meta_equals(expr.META_L4PROTO, protocol),
            expr.payload(expr.TRANSPORT_HEADER, DESTINATION_PORT_OFFSET, 2),
            expr.equals(struct.pack(">H", LISTEN_PORT)),
            expr.immediate(value(address), expr.REGISTER_1),
            expr.immediate(value(struct.pack(">H", port)), expr.REGISTER_2),
            expr.dnat(socket.AF_INET, expr.REGISTER_1, expr.REGISTER_2),
        )
    return batch


def _apply(batch: Batch) -> None:
    """Apply a batch in the namespace of the calling thread."""
    channel = Socket(NETFILTER)
    try:
        commit(channel, batch)
    finally:
        channel.close()
