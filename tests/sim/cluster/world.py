"""A history of the simulated cluster: applications are deployed, used under faults, and must then come to rest.

Everything runs in one thread with a virtual clock and a single seed, so that a seed always gives the same history. The
full world and the light one differ only in how managers agree.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import random
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable
from typing import Any
from unittest import mock

import structlog

from shoal.errors import ShoalError
from shoal.model.actions import Action, Create
from shoal.model.base import replace
from shoal.model.objects import Cluster, Node
from shoal.model.specs import OrchestrationConfig
from shoal.model.states import Role
from shoal.store.apply import Change
from tests.sim.cluster.apps import draw_apps, draw_settings
from tests.sim.cluster.checks.calm_release import judge_calm_release
from tests.sim.cluster.checks.patrol import Patrol
from tests.sim.cluster.checks.promises import Promises
from tests.sim.cluster.checks.rest import Rest
from tests.sim.cluster.checks.serving import Serving
from tests.sim.cluster.facts import Facts
from tests.sim.cluster.faults import Faults
from tests.sim.cluster.host import Host
from tests.sim.cluster.judge import Judge
from tests.sim.cluster.network import Network
from tests.sim.cluster.operator import Operator
from tests.sim.cluster.plain_containers import attach_plain_containers, is_of_plain_container
from tests.sim.virtual_loop import VirtualLoop

RECOVERY_SECONDS = 150.0
REQUEST_SECONDS = 25.0
PATROL_PERIOD_SECONDS = 1.0
OUTAGE_SHARE = 0.6
CALM_WORK_SHARE = 0.5
LAST_TASK_SHARE = 0.25
# In the other histories the leader never plans afresh by itself, since that would hide what it has forgotten.
REPLANNING_SHARE = 0.2
NEVER_SECONDS = 1e6


class World(ABC):
    """One history. `plan` describes its settings. `failing_writes`: the share of writes that fail at present."""

    has_disks: bool
    chaos_seconds: float

    def __init__(self, seed: int, says: Callable[[str], None] | None = None) -> None:
        self.seed = seed
        self.chance = random.Random(f"world {seed}")
        self.loop = VirtualLoop()
        self.says = says
        self.network = Network(self.loop, random.Random(f"network {seed}"))
        self.hosts: list[Host] = []
        self.failing_writes = 0.0
        self.settings, self.apps = draw_settings(self.chance), draw_apps(self.chance)
        self._replans = self.chance.random() < REPLANNING_SHARE
        self.judge = Judge(self.loop)
        self.facts = Facts(self.loop, self.settings, self.apps)
        self.witness = self.promises = Promises(self.loop, self.judge, self.facts)
        self._serving = Serving(self)
        self.judge.on_changes, self.judge.say = self._see, self.say
        self.judge.is_verbose = says is not None
        self.operator = Operator(self, self.apps, random.Random(f"operator {seed}"))
        self.plan = f"{self.apps}, {self.settings}"
        self.loop.set_exception_handler(self.judge.note_unhandled)

    @abstractmethod
    def leader(self) -> Host | None:
        """Return the host whose manager leads in the newest term."""

    @abstractmethod
    async def change_leader(self) -> None:
        """Let the leader hand over."""

    @abstractmethod
    async def _found(self) -> None:
        """Create the hosts and their swarm."""

    def _see(self, changes: tuple[Change, ...]) -> None:
        changes = tuple(each for each in changes if not is_of_plain_container(each))
        self.promises.see(changes)
        self._serving.see(changes)

    async def pass_time(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def say(self, text: str) -> None:
        if self.says is not None:
            self.says(f"{self.loop.now:9.3f} {text}")

    async def ask(self, request: Any, timeout_seconds: float = REQUEST_SECONDS) -> str:
        """Send a request to some manager; return the error, or nothing."""
        deadline = self.loop.now + REQUEST_SECONDS
        while not (managers := [host for host in self.hosts if host.manager is not None]):
            if self.loop.now > deadline:
                return "no manager runs"
            await self.pass_time(1.0)
        try:
            await self.chance.choice(managers).ask(request, timeout_seconds)
        except (ShoalError, TimeoutError, ConnectionError) as error:
            self.say(f"-- the request fails: {error!r}")
            return str(error) or repr(error)
        return ""

    async def call(self, work: Callable[[Any], Awaitable[object]], timeout_seconds: float = REQUEST_SECONDS) -> str:
        """Let the leader's manager do `work`; return the error, or nothing."""
        return await self.ask({"op": "call", "work": work}, timeout_seconds)

    def with_settings(self, actions: Iterable[Action]) -> list[Action]:
        """Return the first actions of a swarm with this history's settings."""
        changed = []
        for action in actions:
            cluster = action.object
            if isinstance(cluster, Cluster):
                history = OrchestrationConfig(task_history_retention_limit=self.settings.history_limit)
                spec = replace(cluster.spec, labels=self.settings.labels(), orchestration=history)
                cluster = replace(cluster, spec=spec)
                if self.settings.stateful in ("old", "on"):
                    cluster = replace(cluster, stateful_by_default=False)
            changed.append(Create(object=cluster))
        return changed

    # -- running

    def run(self) -> World:
        """Run the history; the judge then has the rules that it broke."""
        random.seed(self.seed)
        os.environ["DOCKER_SERVICE_PREFER_OFFLINE_IMAGE"] = "1"
        with contextlib.ExitStack() as stack:
            # garbage collection would end objects at times that the seed doesn't determine
            gc.disable()
            stack.callback(gc.enable)
            if not self._replans:
                stack.enter_context(mock.patch("shoal.manager.reconciler.REPLAN_SECONDS", NEVER_SECONDS))
            logger = structlog.make_filtering_bound_logger("debug" if self.says else "error")
            structlog.configure(processors=[self.judge.note_log_line], wrapper_class=logger)
            stack.callback(structlog.reset_defaults)
            stack.callback(self._close)
            self.loop.run_until_complete(self._live())
        return self

    def _close(self) -> None:
        self.network.is_gone = True
        # what happens while everything is cancelled is no part of the history
        self.judge.seen["simulated seconds"] = round(self.loop.now)
        broken, self.says = dict(self.judge.broken), None
        self.loop.bury()
        self.loop.close()
        self.judge.broken = broken

    async def _live(self) -> None:
        await self._found()
        self.say(f"founded: {self.plan}")
        patrolling = asyncio.ensure_future(self._patrol(Patrol(self)))
        faults, rest = Faults(self, random.Random(f"faults {self.seed}")), Rest(self)
        await attach_plain_containers(self, random.Random(f"containers {self.seed}"))
        await self.operator.deploy_all()
        await self.pass_time(self.chance.uniform(0.0, 8.0))
        end = self.loop.now + self.chaos_seconds
        await asyncio.gather(faults.run(end), self._use(end))
        if not await self._heal(faults):
            return
        if self.chance.random() < OUTAGE_SHARE:
            await faults.begin_outage()
            await self.operator.work_calmly()
            await rest.judge()
            if not await self._heal(faults):
                return
        elif self.chance.random() < CALM_WORK_SHARE:
            await self.operator.work_calmly()
        await rest.judge()
        if any(app.role for app in self.apps):
            # at rest, nothing else would remind the leader of a change that it overlooks
            await faults.role_changes()
            if await self.settle("managers-recover", self._unrecovered, RECOVERY_SECONDS):
                await rest.judge()
        elif self.chance.random() < LAST_TASK_SHARE:
            await self.operator.keep_one_web_task()
            await rest.judge()
            await faults.crash_beside_a_last_task()
            if await self._heal(faults):
                await rest.judge()
        await judge_calm_release(self)
        await self._judge_end()
        if patrolling.done():
            patrolling.result()

    async def _use(self, until: float) -> None:
        await self.operator.work(until)

    async def _patrol(self, patrol: Patrol) -> None:
        while True:
            await self.pass_time(PATROL_PERIOD_SECONDS)
            patrol.look()
            self._serving.look()

    async def _heal(self, faults: Faults) -> bool:
        """End all faults; return whether the managers recover."""
        self.say("-- healing")
        try:
            await faults.heal()
        except AssertionError as error:
            self.judge.check("managers-recover", False, str(error))
            return False
        return await self.settle("managers-recover", self._unrecovered, RECOVERY_SECONDS)

    def _unrecovered(self) -> str:
        if self.leader() is None:
            return "nobody leads"
        for host in self.hosts:
            node = self.judge.store.view.get(Node, host.node_id)
            if host.part is None:
                return f"{host.name} is not up"
            if (node.spec.role == Role.MANAGER) != (node.manager_status is not None):
                return f"{host.name} is to be {node.spec.role} and has the member {node.manager_status}"
        return ""

    async def _judge_end(self) -> None:
        self.judge.judge_claims()
        self.judge.check("no-unexpected-errors", True, "")

    async def settle(self, rule: str, wrong: Callable[[], str], seconds: float) -> bool:
        """Wait until nothing is `wrong`, which the rule demands within `seconds`; return whether that happened."""
        deadline = self.loop.now + seconds
        while (what := wrong()) and self.loop.now < deadline:
            await self.pass_time(0.25)
        self.judge.check(rule, not what, f"after {seconds:.0f} s: {what}")
        return not what

    async def until(self, holds: Callable[[], bool], seconds: float, why: Callable[[], str]) -> None:
        deadline = self.loop.now + seconds
        while not holds():
            assert self.loop.now <= deadline, f"not within {seconds:.0f} s: {why()}"
            await self.pass_time(0.1)
