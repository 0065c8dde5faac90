"""What the hosts of a simulated swarm share. Nothing goes wrong here until a test makes it."""

from __future__ import annotations

import asyncio
import random
import threading
from collections.abc import Coroutine
from functools import partial
from typing import Any

from shoal.manager.external_calls import ExternalCalls
from tests.sim.cluster.engine import Run, slot_of
from tests.sim.cluster.judge import Judge
from tests.sim.cluster.light.leadership import Leadership, Term
from tests.sim.cluster.light.volumes import Repository
from tests.sim.cluster.network import Network
from tests.sim.swarm.fences import Fences
from tests.sim.swarm.host import Host
from tests.sim.swarm.internet import Registry, Webhooks
from tests.sim.swarm.visitor import request_page
from tests.sim.virtual_loop import VirtualLoop

MAX_SECONDS = 3600
ELECTION_SECONDS = 10


class Journal:
    """What has really happened to containers, in order: `+db.1` has started, and `-db.1` has ended."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.connected_at: dict[str, float] = {}

    def started(self, run: Run) -> None:
        self.lines.append(f"+{slot_of(run)}")

    def told_to_stop(self, run: Run) -> None:
        pass

    def ended(self, run: Run) -> None:
        self.lines.append(f"-{slot_of(run)}")


class World:
    seed = 1
    # the random faults of other simulations
    failing_writes, has_errors = 0.0, False

    def __init__(self) -> None:
        self.loop = VirtualLoop()
        self.network = Network(self.loop, random.Random(f"network {self.seed}"))
        self.judge, self.witness = Judge(self.loop), Journal()
        self.repository, self.webhooks = Repository(), Webhooks()
        self.fences = Fences(self.loop)
        self.hosts: list[Host] = []
        self.leadership = Leadership(self.network, self.judge, self.hosts, random.Random(self.seed))
        self.leadership.outside = ExternalCalls(
            post=self.webhooks.post,
            ping=self.webhooks.ping,
            registry=Registry(),
            request_page=partial(request_page, self),
        )
        self.page_seconds, self.requested, self.probed = 0.01, [], []
        self.loop.set_exception_handler(self.judge.note_unhandled)
        # some commands send their requests from several threads
        self.lock = threading.RLock()

    def add_host(self) -> Host:
        self.hosts.append(Host(self, len(self.hosts) + 1))
        return self.hosts[-1]

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Let time pass until the work is done."""
        with self.lock:
            limited = asyncio.wait_for(work, MAX_SECONDS)
            return self.loop.run_until_complete(self.loop.create_task(limited, context=self.loop.neutral.copy()))

    def pass_seconds(self, seconds: float) -> None:
        assert self.loop.now < MAX_SECONDS, "a command hangs"
        self.run(asyncio.sleep(max(seconds, 0.2)))

    def elected(self) -> Term | None:
        """Return the term of a leader that has a majority, after waiting for an election if necessary."""
        deadline = self.loop.now + ELECTION_SECONDS
        while (term := self.leadership.term) is None or not term.has_quorum:
            if self.loop.now > deadline:
                return None
            self.pass_seconds(0.5)
        return term

    def holders(self) -> list[Host]:
        return [host for host in self.hosts if host.floating_address.is_held]

    def check_holders(self) -> None:
        self.check("one-holder", len(self.holders()) == 1, f"{self.holders()} have the floating address")

    def check(self, rule: str, holds: object, what: str) -> None:
        if not holds:
            self.judge.broken.setdefault(rule, what)

    def close(self) -> None:
        self.network.is_gone = True
        self.loop.bury()
        self.loop.close()
