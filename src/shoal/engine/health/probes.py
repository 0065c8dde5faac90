"""Runs short commands in containers over and over, for health checks, as cheaply as possible.

`runc exec` costs about 40 ms of CPU time, so a thousand containers checked every 30 s would need more than a core.
Instead, each container gets one waiting shell, the *prober*, confined like every exec instance, which starts the
command on request in 1 to 2 ms. Without a working /bin/sh, each probe is an exec of its own. A probe that takes too
long is killed together with its prober and everything it started; the next probe gets a new one. Probers exit with this
daemon.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from pathlib import Path

from shoal.engine.health.probe_pipes import ProbePipes
from shoal.engine.keeper.processes import start_time
from shoal.engine.keeper_client import KeeperClient
from shoal.engine.live import ContainerEntry
from shoal.engine.runtime.root.checks import check_command
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.engine.runtime.start_errors import exec_error_text
from shoal.engine.streams.execs import make_process
from shoal.engine.streams.process_tree import kill_tree
from shoal.errors import InvalidArgument, ShoalError, Unavailable
from shoal.lib.disk.trees import remove_tree
from shoal.lib.ids import Ids
from shoal.lib.supervise import shielded
from shoal.lib.threads import uninterrupted
from shoal.model.base import Struct
from shoal.model.containers.container import Container
from shoal.model.containers.streams import ExecConfig

# how many to start at a time; more would only queue in the keeper, ahead of containers that are starting
MAX_CONCURRENT_STARTS = 2 * (os.cpu_count() or 1)
PREFIX = "probe-"
SHELL = "/bin/sh"
# one input line per probe; the command's exit code goes to stdout, its output to stderr
PROBER_SCRIPT = 'while read -r _; do ("$@") >&2 </dev/null; echo $?; done'


class ProbeRefused(ShoalError):
    """The command could not be run in the container. The message is runc's."""


class ProbeResult(Struct):
    """The result of a probe; `code` is None after a timeout."""

    code: int | None
    output: bytes = b""


class _Process:
    """A process in a container: a prober, or a single probe."""

    def __init__(self, pipes: ProbePipes) -> None:
        self.pipes = pipes
        self.pid = 0
        self.born = 0
        self.ended: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    async def kill(self) -> None:
        """Kill the process and what it has started."""
        if self.born and start_time(self.pid) == self.born:
            await uninterrupted(kill_tree(self.pid))

    async def time_out(self) -> ProbeResult:
        # what a shell says about its killed children is not the command's output
        output = self.pipes.pop_output()
        await self.kill()
        # the next probe must not add to a hanging one
        await shielded(self.ended)
        return ProbeResult(code=None, output=output)


class Probes:
    """Runs probes. `keeper` starts the processes, `ids` names them."""

    def __init__(self, layout: ContainerLayout, keeper: KeeperClient, ids: Ids) -> None:
        self._layout = layout
        self._keeper = keeper
        self._ids = ids
        self._processes: dict[str, _Process] = {}
        self._probers: dict[str, _Process] = {}
        self._without_prober: set[str] = set()
        self._starts = asyncio.Semaphore(MAX_CONCURRENT_STARTS)

    @property
    def _directory(self) -> Path:
        return self._layout.exec_root / "probes"

    def start_up(self) -> None:
        """Remove the files of an earlier daemon. Blocking."""
        remove_tree(self._directory)
        self._directory.mkdir(mode=0o700)

    def prepare(self, container: Container, arguments: tuple[str, ...], key: str) -> None:
        """Create what the probes of one command need; `key` names them from now on. Blocking."""
        spec = json.loads((self._layout.bundle(container.id) / "config.json").read_bytes())
        remove_tree(self._directory / key)
        prober = (SHELL, "-c", PROBER_SCRIPT, "health", *arguments)
        for name, words in (("prober", prober), ("single", arguments)):
            directory = self._directory / key / name
            directory.mkdir(mode=0o700, parents=True)
            process = make_process(spec["process"], ExecConfig(arguments=words), None)
            (directory / "process.json").write_text(json.dumps(process))

    def forget(self, key: str) -> None:
        """Remove what `prepare` created. Blocking."""
        remove_tree(self._directory / key)

    def stop_prober(self, key: str) -> None:
        """Stop the prober of a container that is no longer checked. It is idle, and exits at the end of its input."""
        self._without_prober.discard(key)
        prober = self._probers.pop(key, None)
        if prober is not None:
            prober.pipes.close()

    async def run(self, live: ContainerEntry, key: str, timeout_seconds: float) -> ProbeResult:
        """Run a container's probe.

        Raises:
            ProbeRefused: it could not be started.
            Unavailable: the keeper died meanwhile, so the result is unknown.
        """
        prober = await self._prober(live, key)
        if prober is None:
            return await self._run_single(live, key, timeout_seconds)
        prober.pipes.request()
        answered = asyncio.ensure_future(prober.pipes.exit_code())
        try:
            if not await _ends_in_time(live, timeout_seconds, answered, prober.ended):
                return await prober.time_out()
            code = answered.result() if answered.done() else prober.ended.result()
            return ProbeResult(code=code, output=prober.pipes.pop_output())
        finally:
            is_usable = answered.done() and not prober.ended.done()
            answered.cancel()
            if not is_usable:
                # killed, exited or abandoned half-way: start a new one
                await prober.kill()
                self.stop_prober(key)

    async def _prober(self, live: ContainerEntry, key: str) -> _Process | None:
        """Return the container's prober, starting it if necessary; None if it can't have one."""
        prober = self._probers.get(key)
        if prober is not None and not prober.ended.done():
            return prober
        self._probers.pop(key, None)
        if prober is not None:
            prober.pipes.close()
        if key in self._without_prober:
            return None
        try:
            self._probers[key] = prober = await self._start(live, key, "prober")
        except ProbeRefused:
            self._without_prober.add(key)
            return None
        return prober

    async def _run_single(self, live: ContainerEntry, key: str, timeout_seconds: float) -> ProbeResult:
        process = await self._start(live, key, "single")
        try:
            if not await _ends_in_time(live, timeout_seconds, process.ended):
                return await process.time_out()
            return ProbeResult(code=process.ended.result(), output=process.pipes.pop_output())
        finally:
            with contextlib.closing(process.pipes):
                await process.kill()

    async def _start(self, live: ContainerEntry, key: str, name: str) -> _Process:
        container, directory = live.container, self._directory / key / name
        try:
            await asyncio.to_thread(_check, container, directory)
        except InvalidArgument as error:
            raise ProbeRefused(error.message) from error
        process_id = f"{PREFIX}{self._ids.new_hex()}"
        process = self._processes[process_id] = _Process(ProbePipes(directory, takes_input=name == "prober"))
        process.ended.add_done_callback(lambda _: self._processes.pop(process_id, None))
        try:
            async with self._starts, live.freezer.take(alone=False):
                response = await self._keeper.request(
                    "exec",
                    repeat=False,
                    id=process_id,
                    container=container.id,
                    directory=str(directory),
                    runc_root=str(self._layout.runc_root),
                    **dict.fromkeys(process.pipes.names, True),
                )
            if "error" in response:
                program = json.loads((directory / "process.json").read_bytes())["args"][0]
                raise ProbeRefused(exec_error_text(str(response["error"]), program))
        except BaseException:
            process.pipes.close()
            process.ended.cancel()
            raise
        process.pid = int(response["pid"])
        process.born = start_time(process.pid)
        return process

    def on_exit(self, process_id: str, code: int) -> bool:
        """Handle an exit reported by the keeper; returns False if it belongs to none of these processes."""
        process = self._processes.get(process_id)
        if process is not None and not process.ended.done():
            process.ended.set_result(code)
        return process_id.startswith(PREFIX)

    def on_hello(self, known: list[str]) -> None:
        """Reconcile with a new keeper: the results of running probes are lost, and probers are started again."""
        for process_id, process in list(self._processes.items()):
            if process_id not in known and not process.ended.done():
                process.ended.set_exception(Unavailable("the keeper died during the probe"))
                # the request itself may have reported this already
                process.ended.exception()


async def _ends_in_time(live: ContainerEntry, timeout_seconds: float, *ends: asyncio.Future[int]) -> bool:
    """A paused container gets more time, since no shell in it could collect a child that is killed."""
    while True:
        done, _ = await asyncio.wait(ends, timeout=timeout_seconds, return_when=asyncio.FIRST_COMPLETED)
        if done or not live.container.state.paused:
            return bool(done)


def _check(container: Container, directory: Path) -> None:
    check_command(container.state.pid, json.loads((directory / "process.json").read_bytes()))
