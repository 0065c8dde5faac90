"""Measure how many nodes and tasks one leader can handle: a real shoald, and simulated nodes that run no containers.

Run as root: python bench/scale.py [--nodes 1000] [--tasks 20000] [--services 1]. The nodes join with the token, open
sessions over TLS, and report every task as running. The leader's memory and CPU usage are read from /proc. At the
end, a fifth of the nodes disconnect, and return while their tasks are being replaced.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import math
import os
import resource
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from engines import Engine

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "src"))

import msgspec
import uvloop
from aiohttp import ClientError, ClientSession, ClientTimeout, TCPConnector

from shoal.ca.root import make_request
from shoal.core.dispatch.session_pace import SIGNS_BEFORE_SILENCE
from shoal.daemon.swarm.manager_links import MANAGERS_NONE_TO_SPARE
from shoal.model.messages import (
    Assignments,
    Heartbeat,
    Message,
    NetworkAcknowledged,
    NetworkUpdate,
    NodeChanged,
    OpenSession,
    ReportStatus,
    SessionOpened,
    TaskReport,
)
from shoal.model.netstate import NetworkChange
from shoal.model.node_port import CertificateCall, CertificateResponse
from shoal.model.objects import NodeDescription, TaskStatus
from shoal.model.specs import Platform, Resources
from shoal.model.states import TaskState
from shoal.rpc.tls import CertificateFiles, client_context, joining_context

JOINING_AT_ONCE = 20
IDLE_SECONDS = 20.0
AWAY_ONE_IN, AWAY_SECONDS = 5, 10.0
TIMEOUT_SECONDS = 900.0
encoder = msgspec.msgpack.Encoder()
decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


class Node:
    """A simulated node."""

    def __init__(self, session: ClientSession, address: str, folder: Path, number: int) -> None:
        self.session = session
        self.address = address
        self.folder = folder / str(number)
        self.number = number
        self.running = 0

    async def join(self, token: str, joining: ssl.SSLContext) -> None:
        made = make_request()
        call = CertificateCall(request=made.request, token=token)
        async with self.session.post(
            f"https://{self.address}/certificate",
            data=encoder.encode(call),
            ssl=joining,
            server_hostname="swarm-manager",
        ) as response:
            answer = msgspec.msgpack.decode(await response.read(), type=CertificateResponse)
        self.node_id = answer.node_id
        self.folder.mkdir()
        files = CertificateFiles(
            roots=self.folder / "roots", certificate=self.folder / "certificate", key=self.folder / "key"
        )
        files.roots.write_text(answer.root)
        files.certificate.write_text(answer.certificate)
        files.key.write_text(made.key)
        self.context = client_context(files)

    async def serve(self) -> None:
        while True:
            with contextlib.suppress(Exception):
                await self._serve()
            await asyncio.sleep(1)

    async def _serve(self) -> None:
        async with self.session.ws_connect(
            f"https://{self.address}/session", ssl=self.context, server_hostname="swarm-manager", max_msg_size=1 << 26
        ) as link:
            description = NodeDescription(
                hostname=f"fake{self.number}",
                platform=Platform(architecture="x86_64", os="linux"),
                resources=Resources(nano_cpus=64_000_000_000, memory_bytes=1 << 40),
            )
            await link.send_bytes(
                encoder.encode(
                    OpenSession(
                        node_id=self.node_id,
                        description=description,
                        takes_overlays=True,
                        takes_path_changes=True,
                        can_omit_heartbeats=True,
                    )
                )
            )
            beating: asyncio.Task[None] | None = None
            pace = Pace()
            sequence = 0
            known: set[str] = set()
            try:
                async for frame in link:
                    match decoder.decode(frame.data):
                        case SessionOpened() as opened:
                            pace.heartbeat_seconds = opened.heartbeat_period_seconds
                            beating = asyncio.create_task(_show_life(link, opened, pace))
                        case NodeChanged() as changed:
                            pace.heartbeat_seconds = changed.heartbeat_period_seconds
                            has_spare = len(changed.managers) > MANAGERS_NONE_TO_SPARE
                            pace.silence_seconds = changed.manager_silence_seconds if has_spare else math.inf
                        case Assignments() as assignments:
                            fresh = [task for task in assignments.tasks if task.id not in known]
                            known.update(task.id for task in fresh)
                            known.difference_update(assignments.removed_task_ids)
                            self.running = len(known)
                            now = time.time_ns()
                            status = TaskStatus(state=TaskState.RUNNING, timestamp_ns=now, message="started")
                            if fresh:
                                sequence += 1
                                reports = tuple(TaskReport(task_id=task.id, status=status) for task in fresh)
                                await link.send_bytes(encoder.encode(ReportStatus(sequence=sequence, reports=reports)))
                        case NetworkUpdate(change=NetworkChange(version=version)):
                            await link.send_bytes(encoder.encode(NetworkAcknowledged(version=version)))
                        case _:
                            continue
            finally:
                if beating is not None:
                    beating.cancel()


class Pace:
    """What the leader wants to hear from a node, and how long it may be silent itself, as in a real agent."""

    heartbeat_seconds = 5.0
    silence_seconds = 3.0


async def _show_life(link: Any, opened: SessionOpened, pace: Pace) -> None:
    loop = asyncio.get_running_loop()
    beat_at = pinged_at = loop.time()
    while True:
        ping_seconds = pace.silence_seconds / SIGNS_BEFORE_SILENCE
        next_at = min(beat_at + pace.heartbeat_seconds, pinged_at + ping_seconds)
        await asyncio.sleep(max(0.0, next_at - loop.time()))
        now = loop.time()
        if now >= beat_at + pace.heartbeat_seconds:
            beat_at = now
            if opened.wants_heartbeats:
                await link.send_bytes(encoder.encode(Heartbeat(session_id=opened.session_id)))
        if now >= pinged_at + ping_seconds:
            pinged_at = now
            await link.ping()


async def run_nodes(count: int, address: str, token: str, root: str) -> None:
    """Simulate the nodes until this process is killed; print a line when all have joined."""
    connector = TCPConnector(limit=0, force_close=True)
    with tempfile.TemporaryDirectory(prefix="nodes-") as folder:
        async with ClientSession(connector=connector, timeout=ClientTimeout(total=None)) as session:
            nodes = [Node(session, address, Path(folder), number) for number in range(count)]
            joining = joining_context(root)
            turn = asyncio.Semaphore(JOINING_AT_ONCE)
            serving: dict[Node, asyncio.Task[None]] = {}

            async def enter(node: Node) -> None:
                async with turn:
                    while True:
                        # like a real node, try again if the leader is too busy
                        with contextlib.suppress(ClientError):
                            await node.join(token, joining)
                            break
                    serving[node] = asyncio.create_task(node.serve())

            await asyncio.gather(*(enter(node) for node in nodes))
            leaves = asyncio.Event()
            asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, leaves.set)
            print("joined", flush=True)
            await leaves.wait()
            for node in nodes[::AWAY_ONE_IN]:
                serving[node].cancel()
            await asyncio.sleep(AWAY_SECONDS)
            print("returning", flush=True)
            await asyncio.gather(*(node.serve() for node in nodes[::AWAY_ONE_IN]))


def until(what: str, holds: Any, since: float) -> float:
    while not holds():
        if time.monotonic() - since > TIMEOUT_SECONDS:
            raise RuntimeError(f"not in {TIMEOUT_SECONDS:.0f} s: {what}")
        time.sleep(1)  # each question costs the leader a pass over all nodes or tasks
    return time.monotonic() - since


@contextlib.contextmanager
def swarm_of(node_count: int) -> Iterator[tuple[Any, Engine, subprocess.Popen[str]]]:
    """Run a manager with simulated nodes; yield its node in the lab, its daemon, and the process of the nodes."""
    from shoal.lab.lab import Lab, take_down

    name = f"s{os.getpid()}"
    with tempfile.TemporaryDirectory(prefix="shoal-scale-") as scratch, contextlib.ExitStack() as stack:
        stack.callback(take_down, name)
        lab = Lab.up(managers=1, workers=0, name=name, scratch=Path(scratch))
        manager = lab.nodes[0]
        engine = Engine("leader", str(manager.host).removeprefix("unix://"), manager.pid)
        swarm = engine.call("GET", "/swarm")
        own = engine.call("GET", "/info")["Swarm"]
        environment = os.environ | {"ROOT": swarm["TLSInfo"]["TrustRoot"], "TOKEN": swarm["JoinTokens"]["Worker"]}
        environment["TMPDIR"] = scratch  # the nodes are killed, and can't remove their files
        address = own["RemoteManagers"][0]["Addr"]
        inner = [sys.executable, __file__, "--nodes", str(node_count), "--address", address]
        begun, used_before = time.monotonic(), engine.cpu_seconds()
        nodes = subprocess.Popen(manager.command_line(*inner), env=environment, stdout=subprocess.PIPE, text=True)
        stack.callback(nodes.kill)
        assert nodes.stdout is not None, "its output is a pipe"
        nodes.stdout.readline()
        taken = until("all are ready", lambda: count_ready(engine) == node_count + 1, begun)
        used = f"{engine.cpu_seconds() - used_before:.1f} s of a processor"
        print(f"{node_count} nodes joined and ready               {taken:8.1f} s, the leader used {used}", flush=True)
        yield manager, engine, nodes


def count_ready(engine: Engine) -> int:
    return sum(node["Status"]["State"] == "ready" for node in engine.call("GET", "/nodes"))


def fill(engine: Engine, task_count: int, service_count: int) -> None:
    """Create services, and wait until all of their tasks are reported as running."""
    begun, used_before = time.monotonic(), engine.cpu_seconds()
    for number in range(service_count):
        spec = {
            "Name": f"many{number}",
            "TaskTemplate": {
                "ContainerSpec": {"Image": "busybox:latest"},
                "Placement": {"Constraints": ["node.role==worker"]},
            },
            "Mode": {"Replicated": {"Replicas": task_count // service_count}},
        }
        engine.call("POST", "/services/create", spec)

    def running() -> int:
        found = engine.call("GET", "/services?status=true")
        return sum(int(service["ServiceStatus"]["RunningTasks"]) for service in found)

    taken = until("all run", lambda: running() == task_count, begun)
    used = f"{engine.cpu_seconds() - used_before:.1f} s of a processor"
    print(
        f"{task_count} tasks of {service_count} services placed and reported running   {taken:8.1f} s, {used}",
        flush=True,
    )


def measure(node_count: int, task_count: int, service_count: int) -> None:
    with swarm_of(node_count) as (_, engine, nodes):
        fill(engine, task_count, service_count)
        before = engine.cpu_seconds()
        time.sleep(IDLE_SECONDS)
        used = (engine.cpu_seconds() - before) / IDLE_SECONDS
        print(f"leader: {engine.memory_mb():.0f} MB resident, idle {used * 100:.1f} % of a core", flush=True)
        print(f"nodes still ready: {count_ready(engine)} of {node_count + 1}", flush=True)
        nodes.send_signal(signal.SIGUSR1)
        assert nodes.stdout is not None, "its output is a pipe"
        nodes.stdout.readline()
        taken = until("all are back", lambda: count_ready(engine) == node_count + 1, time.monotonic())
        print(f"one node in {AWAY_ONE_IN} was away for {AWAY_SECONDS:g} s: all ready again after {taken:.1f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=1000)
    parser.add_argument("--tasks", type=int, default=20_000)
    parser.add_argument("--services", type=int, default=1)
    parser.add_argument("--address", help="be the nodes, and dial this manager")
    options = parser.parse_args()
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    if options.address:
        uvloop.install()
        asyncio.run(run_nodes(options.nodes, options.address, os.environ["TOKEN"], os.environ["ROOT"]))
    else:
        measure(options.nodes, options.tasks, options.services)


if __name__ == "__main__":
    main()
