"""Measure the processor time that keeping the list of findings costs an idle leader with 1,000 services.

The leader's real loops for findings run on a store in memory, with a webhook, a heartbeat and three nodes that answer
checks at once. Of every ten services, two have routes, one has a volume and one is a job that has completed.

Run: python bench/findings.py. It takes three minutes, and fails above 1% of a core.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import time
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from shoal.lib.ids import Ids
from shoal.manager.leader import Leader

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "src"))

from tests.doubles.consensus import make_store
from tests.doubles.releasing import labelled
from tests.doubles.swarm import job_spec, service_spec
from tests.unit.status.watched import WatchedSwarm
from tests.unit.volumes.swarm import spec_of

from shoal.lib.clock import SystemClock
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.external_calls import ExternalCalls
from shoal.manager.status.findings import survey_store
from shoal.model.actions import Create
from shoal.model.base import replace
from shoal.model.monitoring import CheckNode, NodeChecked
from shoal.model.objects import Secret
from shoal.model.specs import SecretSpec
from shoal.store.events import EventRing
from tables import print_table, spread

SERVICES, SECONDS, MAX_SHARE = 1000, 120, 0.01
LOOPS = ("alerts", "notifications", "heartbeat", "node checks", "job outcomes")


def make_swarm() -> WatchedSwarm:
    swarm = WatchedSwarm()
    swarm.apply(Create(object=Secret(id="hook", spec=SecretSpec(name="hook", data=b"http://127.0.0.1/"))))
    swarm.label({"shoal.notify": "hook", "shoal.notify.heartbeat": "hook"})
    for number in range(SERVICES):
        name = f"s{number}"
        routed = labelled(**{"shoal.https": f"{name}.test"})(service_spec(name))
        special = {0: routed, 1: routed, 2: spec_of(name, name), 3: replace(job_spec(1), name=name)}
        swarm.create(special.get(number % 10, service_spec(name, 2)))
    swarm.settle()
    for number in range(3, SERVICES, 10):
        swarm.finish(swarm.running(f"s-s{number}")[0], 0)
    if swarm.findings():
        raise RuntimeError(f"the swarm isn't well: {swarm.findings()[0].text}")
    return swarm


async def accept(*_: object) -> None:
    """Stand in for the webhook and the heartbeat's receiver."""


async def idle_share(swarm: WatchedSwarm) -> float:
    store = make_store(SystemClock())
    store._load(swarm.tables, EventRing())
    leader = Leader(store, store.clock, Ids(), outside=ExternalCalls(post=accept, ping=accept))

    async def answer(node_id: str, message: object) -> None:
        if isinstance(message, CheckNode):
            leader.links.handle(node_id, NodeChecked())

    with contextlib.ExitStack() as sessions:
        for node in swarm.view.nodes():
            link: Any = SimpleNamespace(send=partial(answer, node.id))
            sessions.enter_context(leader.links.connected(node.id, link))
        begun = time.process_time()
        loops = [asyncio.ensure_future(leader.loops[name].run()) for name in LOOPS]
        ended, _ = await asyncio.wait(loops, timeout=SECONDS)
        if ended:
            raise RuntimeError(f"a loop has ended: {ended}")
        await cancel_and_wait(*loops)
        return (time.process_time() - begun) / SECONDS


def main() -> None:
    swarm, surveys_ms = make_swarm(), []
    for _ in range(9):
        begun = time.process_time()
        survey_store(swarm.view, swarm.now_ns)
        surveys_ms.append((time.process_time() - begun) * 1000)
    share = asyncio.run(idle_share(swarm))
    rows = [["deriving the list once", spread(surveys_ms, "ms")], ["an idle leader", f"{share:.2%} of a core"]]
    print_table([f"findings of {SERVICES:,} services", "processor time"], rows)
    sys.exit(share >= MAX_SHARE)


if __name__ == "__main__":
    main()
