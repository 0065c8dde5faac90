"""The resolver: the tables of all networks, a server for each container, and the socket for the daemon's requests.

It has one thread. All it knows is in memory and in EXEC/resolver, so it can go on without a daemon.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
from pathlib import Path

import msgspec
import structlog

from shoal.network.kernel import namespace
from shoal.network.names import codec, container_sockets, messages, upstream
from shoal.network.names.answers import Answers
from shoal.network.names.codec import Question
from shoal.network.names.container_server import ContainerServer
from shoal.network.names.handover import Inherited
from shoal.network.names.messages import Answer, ContainerRecord, Request, ServedContainer
from shoal.network.names.storage import ResolverStorage
from shoal.network.names.table import NetworkTable

_log = structlog.get_logger(__name__)

# how often it checks that the namespaces it serves, and its own socket, still exist
SWEEP_SECONDS = 2.0


class Resolver:
    """Answers the queries of all containers of a node.

    Args:
        exec_root: has its socket and records.
        host_resolver_file: the host's resolv.conf.
    """

    def __init__(self, exec_root: Path, host_resolver_file: Path) -> None:
        self._socket_path = exec_root / messages.SOCKET_FILE
        self._identity = messages.identity(str(host_resolver_file))
        self._host_netns = namespace.open_current()
        self._storage = ResolverStorage(exec_root / messages.STATE_DIRECTORY)
        self._host_servers = upstream.HostServers(host_resolver_file)
        self._tables: dict[str, NetworkTable] = {}
        self._containers: dict[str, tuple[ServedContainer, ContainerServer]] = {}
        self._stop = asyncio.Event()

    async def run(self, inherited: Inherited) -> None:
        """Restore what the previous resolver served, with its sockets if any are left, and serve until told to stop."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._stop.set)
        self._restore(inherited)
        self._socket_path.unlink(missing_ok=True)
        before = os.umask(0o177)
        try:
            server = await asyncio.start_unix_server(self._serve_connection, self._socket_path)
        finally:
            os.umask(before)
        own_inode = self._socket_path.stat().st_ino
        _log.info("the resolver is ready", networks=len(self._tables), containers=len(self._containers))
        try:
            while not self._stop.is_set():
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(SWEEP_SECONDS):
                        await self._stop.wait()
                self._sweep()
                if not self._is_own_socket(own_inode):
                    _log.info("the resolver's exec root is gone: stopping")
                    return
        finally:
            # checked before closing, because from Python 3.13 on that removes the socket's file
            is_own = self._is_own_socket(own_inode)
            server.close()
            if is_own:
                self._storage.flush()
                self._socket_path.unlink(missing_ok=True)
            for _, each in self._containers.values():
                each.close()

    def _is_own_socket(self, inode: int) -> bool:
        try:
            return self._socket_path.stat().st_ino == inode
        except OSError:
            return False

    def _restore(self, inherited: Inherited) -> None:
        for update in self._storage.read_networks():
            table = self._tables[update.overlay.network_id] = NetworkTable(update.overlay)
            table.update(update)
        for record in self._storage.read_containers():
            container = record.container
            try:
                self._serve(container, (record.udp_port, record.tcp_port), inherited)
            except OSError as error:
                _log.info("cannot serve a container any more", task=container.task_id, reason=str(error))
                self._storage.forget_container(container.task_id)
        # they would keep their namespaces alive
        while inherited:
            inherited.popitem()[1].close()

    def _sweep(self) -> None:
        """Close the sockets in namespaces that are gone, as they would keep these alive."""
        for task_id, (container, server) in list(self._containers.items()):
            if container_sockets.inode_of(container.namespace) != server.inode:
                self._remove_container(task_id)

    def _serve(self, container: ServedContainer, ports: tuple[int, int], inherited: Inherited) -> None:
        sockets = container_sockets.open_sockets(container.namespace, self._host_netns, ports, inherited)
        answers = Answers(container.network_ids, self._tables, container.task_id, container.links)

        async def forward(query: bytes, question: Question, is_stream: bool) -> bytes:
            return await self._forward(container, query, question, is_stream)

        server = ContainerServer(sockets, answers, forward)
        self._containers[container.task_id] = (container, server)
        udp_port, tcp_port = server.ports
        self._storage.keep_container(ContainerRecord(container=container, udp_port=udp_port, tcp_port=tcp_port))

    async def _forward(self, container: ServedContainer, query: bytes, question: Question, is_stream: bool) -> bytes:
        def make_inside(family: int, kind: int) -> socket.socket:
            return container_sockets.open_client_socket(container.namespace, self._host_netns, family, kind)

        def make_on_host(family: int, kind: int) -> socket.socket:
            return socket.socket(family, kind | socket.SOCK_NONBLOCK)

        if container.name_servers:
            return await upstream.forward(query, question, container.name_servers, make_inside, is_stream)
        if container.asks_host:
            return await upstream.forward(query, question, self._host_servers.servers(), make_on_host, is_stream)
        return codec.respond(query, question, codec.SERVER_FAILURE, (), codec.MIN_UDP_BYTES)

    def _add_container(self, container: ServedContainer) -> None:
        known = self._containers.get(container.task_id)
        ports = (0, 0)
        if known is not None:
            before, server = known
            same_namespace = container_sockets.inode_of(container.namespace) == server.inode
            if before == container and same_namespace:
                return
            ports = server.ports if same_namespace else ports
            server.close()
            del self._containers[container.task_id]
        self._serve(container, ports, {})

    def _remove_container(self, task_id: str) -> None:
        known = self._containers.pop(task_id, None)
        self._storage.forget_container(task_id)
        if known is None:
            return
        container, server = known
        with contextlib.suppress(OSError):
            if container_sockets.inode_of(container.namespace) == server.inode:
                container_sockets.remove_rules(container.namespace, self._host_netns)
        server.close()

    def _table_changed(self, network_id: str) -> None:
        for container, server in self._containers.values():
            if network_id in container.network_ids:
                server.answers.forget()

    def _update_network(self, request: messages.UpdateNetwork) -> None:
        overlay = request.update.overlay
        table = self._tables.get(overlay.network_id)
        if table is None:
            table = self._tables[overlay.network_id] = NetworkTable(overlay)
        table.update(request.update)
        self._table_changed(overlay.network_id)
        self._storage.keep_network(table)

    def _remove_network(self, network_id: str) -> None:
        self._storage.forget_network(network_id)
        if self._tables.pop(network_id, None) is not None:
            self._table_changed(network_id)

    def _end(self, forgets: bool) -> None:
        if forgets:
            for network_id in list(self._tables):
                self._remove_network(network_id)
            for task_id in list(self._containers):
                self._remove_container(task_id)
        self._stop.set()

    async def _serve_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                length = messages.body_length(await reader.readexactly(messages.HEADER_BYTES))
                answer = self._handle(await reader.readexactly(length))
                writer.write(messages.encode(answer))
                await writer.drain()
        except (OSError, asyncio.IncompleteReadError, ValueError, asyncio.CancelledError):
            pass  # the daemon is gone, or this process is ending
        finally:
            writer.close()

    def _handle(self, body: bytes) -> Answer:
        try:
            return self._dispatch(messages.decode_request(body))
        except (OSError, msgspec.MsgspecError) as error:
            return Answer(error=str(error) or type(error).__name__)
        except Exception as error:
            # a failed request must not end the answers to all containers
            _log.exception("a request failed")
            return Answer(error=f"{type(error).__name__}: {error}")

    def _dispatch(self, request: Request) -> Answer:
        match request:
            case messages.UpdateNetwork():
                self._update_network(request)
            case messages.RemoveNetwork():
                self._remove_network(request.network_id)
            case messages.AddContainer():
                self._add_container(request.container)
            case messages.RemoveContainer():
                self._remove_container(request.task_id)
            case messages.Stop():
                self._end(request.forgets)
            case messages.StatusRequest():
                return Answer(
                    identity=self._identity,
                    pid=os.getpid(),
                    network_ids=tuple(self._tables),
                    containers=tuple(container for container, _ in self._containers.values()),
                )
        return Answer()
