"""Thousands of nodes in one process, for `scale.py`. They speak the real protocol over TLS, but run no containers.

They look for the leader, time out and retry as real nodes do, and report all their tasks in each new session. Each
line of the input is a command: `join`, `leave N` (every Nth node), `return`, `avoid ADDRESS` (wait until none has a
session there), or nothing. When it is done and all present nodes have a session, the process prints how many tasks they
have started and stopped so far.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import gc
import os
import ssl
import sys
import tempfile
import time
from pathlib import Path

import msgspec
import uvloop
from aiohttp import ClientError, ClientSession, ClientTimeout, ClientWebSocketResponse, DummyCookieJar, TCPConnector

from shoal import __version__
from shoal.agent.agent import MAX_RETRY_SECONDS
from shoal.ca.root import make_request
from shoal.core.dispatch.overlay import changed_data_path, data_path_digest
from shoal.core.dispatch.session_pace import SIGNS_BEFORE_SILENCE, opening_seconds
from shoal.daemon.swarm.manager_links import DEFAULT_SILENCE_SECONDS, MANAGERS_NONE_TO_SPARE
from shoal.lib.backoff import Backoff
from shoal.lib.supervise import cancel_and_wait
from shoal.model.messages import (
    Assignments,
    EndSession,
    Message,
    NetworkAcknowledged,
    NetworkUpdate,
    NodeChanged,
    OpenSession,
    ReportStatus,
    SessionOpened,
    TaskReport,
)
from shoal.model.monitoring import DiskReport
from shoal.model.netstate import DataPath, NetworkChange
from shoal.model.node_port import CertificateCall, CertificateResponse
from shoal.model.objects import NodeDescription, TaskStatus
from shoal.model.specs import Platform, Resources
from shoal.model.states import TaskState
from shoal.rpc.tls import MANAGER_NAME, CertificateFiles, client_context, joining_context
from shoal.rpc.websocket import MAX_FRAME_BYTES

JOINING_AT_ONCE = 20
POLL_SECONDS = 0.1
encoder = msgspec.msgpack.Encoder()
decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)
# by their digests: one process has no room for a copy of each node's
data_paths: dict[str, DataPath] = {}


class Node:
    """A simulated node."""

    def __init__(self, client: ClientSession, folder: Path, number: int) -> None:
        self._client = client
        self._folder = folder / str(number)
        self._description = NodeDescription(
            hostname=f"fake{number}",
            platform=Platform(architecture="x86_64", os="linux"),
            resources=Resources(nano_cpus=64_000_000_000, memory_bytes=1 << 40),
            shoal_version=__version__,
        )
        self._managers: list[str] = []
        self._last_manager = self._leader_hint = ""
        self._silence_seconds = DEFAULT_SILENCE_SECONDS
        self._backoff = Backoff(max_seconds=MAX_RETRY_SECONDS)
        self._statuses: dict[str, TaskStatus] = {}
        self._sequence = 0
        self._data_path_digest = ""
        # the address of the manager that serves its session
        self.manager = ""
        self.task_changes = 0

    async def join(self, address: str, token: str, joining: ssl.SSLContext, curve: str) -> None:
        made = make_request()
        call = encoder.encode(CertificateCall(request=made.request, token=token))
        url = f"https://{address}/certificate"
        async with self._client.post(url, data=call, ssl=joining, server_hostname=MANAGER_NAME) as response:
            response.raise_for_status()
            answer = msgspec.msgpack.decode(await response.read(), type=CertificateResponse)
        self._id = answer.node_id
        self._managers, self._leader_hint = [each.address for each in answer.managers], address
        self._folder.mkdir()
        files = CertificateFiles(*(self._folder / name for name in ("roots", "certificate", "key")))
        files.roots.write_text(answer.root)
        files.certificate.write_text(answer.certificate)
        files.key.write_text(made.key)
        self._context = client_context(files, curve=curve)

    async def serve(self) -> None:
        while True:
            with contextlib.suppress(ClientError, OSError, TimeoutError):
                async with await self._dial() as link:
                    await self._serve(link)
            if not self._leader_hint:
                await asyncio.sleep(self._backoff.next_delay_seconds())

    async def _dial(self) -> ClientWebSocketResponse:
        others = sorted(self._managers, key=lambda address: address == self._last_manager)
        hint, self._leader_hint = self._leader_hint, ""
        for address in dict.fromkeys(filter(None, (hint, *others))):
            with contextlib.suppress(ClientError, OSError, TimeoutError):
                async with asyncio.timeout(opening_seconds(self._silence_seconds)):
                    link = await self._client.ws_connect(
                        f"https://{address}/session",
                        ssl=self._context,
                        server_hostname=MANAGER_NAME,
                        max_msg_size=MAX_FRAME_BYTES,
                    )
                self._last_manager = address
                return link
        raise ConnectionError("no manager answers")

    async def _serve(self, link: ClientWebSocketResponse) -> None:
        opening = OpenSession(
            node_id=self._id,
            description=self._description,
            takes_upkeep=True,
            data_path_digest=self._data_path_digest,
        )
        await link.send_bytes(encoder.encode(opening))
        pinging = asyncio.create_task(self._ping(link))
        try:
            async with asyncio.timeout(opening_seconds(self._silence_seconds)) as opened:
                async for frame in link:
                    opened.reschedule(None)
                    if not isinstance(frame.data, bytes):
                        return
                    message = decoder.decode(frame.data)
                    if isinstance(message, EndSession):
                        self._leader_hint = message.leader_address
                        return
                    for response in self._handle(message):
                        await link.send_bytes(encoder.encode(response))
        finally:
            pinging.cancel()
            self.manager = ""

    def _handle(self, message: Message) -> list[Message]:
        match message:
            case SessionOpened():
                self._backoff.reset()
                self.manager = self._last_manager
                return [*self._report(list(self._statuses)), DiskReport()]
            case NodeChanged():
                self._silence_seconds = message.manager_silence_seconds
                self._managers = [each.address for each in sorted(message.managers, key=lambda each: each.raft_id)]
            case Assignments():
                return self._assign(message)
            case NetworkUpdate(change=NetworkChange() as change):
                self._note_data_path(change)
                return [NetworkAcknowledged(version=change.version)]
        return []

    def _note_data_path(self, change: NetworkChange) -> None:
        path = change.data_path
        if change.data_path_change is not None:
            path = changed_data_path(data_paths[self._data_path_digest], change.data_path_change)
        if path is not None:
            self._data_path_digest = data_path_digest(path)
            data_paths.setdefault(self._data_path_digest, path)

    def _assign(self, assignments: Assignments) -> list[Message]:
        changed = []
        for task in assignments.tasks:
            state = TaskState.RUNNING if task.desired_state <= TaskState.RUNNING else TaskState.SHUTDOWN
            if task.id not in self._statuses or self._statuses[task.id].state < state:
                self._statuses[task.id] = TaskStatus(state=state, timestamp_ns=time.time_ns(), message="simulated")
                changed.append(task.id)
        self.task_changes += len(changed)
        reports = self._report(changed)
        for task_id in assignments.removed_task_ids:
            self._statuses.pop(task_id, None)
        return reports

    def _report(self, task_ids: list[str]) -> list[Message]:
        self._sequence += 1
        reports = tuple(TaskReport(task_id=each, status=self._statuses[each]) for each in task_ids)
        return [ReportStatus(sequence=self._sequence, reports=reports)] if reports else []

    async def _ping(self, link: ClientWebSocketResponse) -> None:
        with contextlib.suppress(ClientError, OSError):
            while len(self._managers) > MANAGERS_NONE_TO_SPARE:
                await asyncio.sleep(self._silence_seconds / SIGNS_BEFORE_SILENCE)
                await link.ping()


async def run_nodes(count: int, address: str, token: str, root: str, curve: str) -> None:
    connector = TCPConnector(limit=0, force_close=True)
    with tempfile.TemporaryDirectory(prefix="nodes-") as folder:
        async with ClientSession(connector=connector, timeout=ClientTimeout(), cookie_jar=DummyCookieJar()) as client:
            nodes = [Node(client, Path(folder), number) for number in range(count)]
            joining = joining_context(root, curve)
            places = asyncio.Semaphore(JOINING_AT_ONCE)
            serving: dict[Node, asyncio.Task[None]] = {}

            async def enter(node: Node) -> None:
                async with places:
                    while True:
                        # like a real node, try again if the leader is too busy
                        with contextlib.suppress(ClientError):
                            await node.join(address, token, joining, curve)
                            break
                    serving[node] = asyncio.create_task(node.serve())

            while line := await asyncio.to_thread(sys.stdin.readline):
                match line.split():
                    case ["join"]:
                        await asyncio.gather(*map(enter, nodes))
                    case ["leave", one_in]:
                        await cancel_and_wait(*(serving.pop(node) for node in nodes[:: int(one_in)]))
                    case ["return"]:
                        serving |= {node: asyncio.create_task(node.serve()) for node in nodes if node not in serving}
                    case ["avoid", dead]:
                        while any(node.manager == dead for node in nodes):  # noqa: ASYNC110
                            await asyncio.sleep(POLL_SECONDS)
                while not all(node.manager for node in serving):  # noqa: ASYNC110
                    await asyncio.sleep(POLL_SECONDS)
                print(sum(node.task_changes for node in nodes), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("count", type=int)
    parser.add_argument("address", help="of the leader")
    parser.add_argument("--curve", default="")
    given = parser.parse_args()
    # a pause of this process would be one of all nodes at the same moment
    gc.disable()
    uvloop.run(run_nodes(given.count, given.address, os.environ["TOKEN"], os.environ["ROOT"], given.curve))


if __name__ == "__main__":
    main()
