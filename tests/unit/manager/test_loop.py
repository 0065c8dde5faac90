"""The common behaviour of leader loops: rejected writes don't block others."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterable

import pytest

from shoal.errors import NotLeader, Unavailable
from shoal.lib.clock import ManualClock
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.reconciler import MANY_SERVICES, Reconciler, ReconcileResult
from shoal.model.actions import Create, Replace
from shoal.model.objects import Node, Service
from shoal.model.specs import NodeSpec, ServiceSpec
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View
from tests.doubles.consensus import make_store

Plan = Callable[[View, Iterable[str], int], dict[str, ReconcileResult]]


def make(store: Store, plan: Plan, *keys: str, clock: ManualClock | None = None) -> Reconciler:
    def keys_of_change(_view: View, change: Change) -> Iterable[str]:
        return (change.id,)

    return Reconciler("test", store, clock or ManualClock(), ("service",), keys_of_change, lambda _view: keys, plan)


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(10):
        while not condition():  # noqa: ASYNC110 - the loop under test gives no event
            await asyncio.sleep(0)


def node_plan(refused: set[str]) -> Plan:
    """Return a plan that writes one node per key; writes for the keys in `refused` are rejected."""

    def plan(view: View, keys: Iterable[str], _now_ns: int) -> dict[str, ReconcileResult]:
        rounds = {}
        for key in keys:
            wanted = Node(id=key, spec=NodeSpec(name=key))
            if key in refused:
                rounds[key] = ReconcileResult(actions=[Replace(object=wanted)])
            elif view.get(Node, key) is None:
                rounds[key] = ReconcileResult(actions=[Create(object=wanted)])
        return rounds

    return plan


def test_rejected_key_is_retried_without_blocking_others() -> None:
    async def main() -> None:
        store, refused = make_store(), {"b"}
        running = asyncio.create_task(make(store, node_plan(refused), "a", "b", "c").run())
        await until(lambda: store.view.count(Node) == 2)
        assert not running.done()
        refused.clear()
        await until(lambda: store.view.get(Node, "b") is not None)
        await cancel_and_wait(running)

    asyncio.run(main())


def test_changes_trigger_a_plan() -> None:
    async def main() -> None:
        store = make_store()
        running = asyncio.create_task(make(store, node_plan(set())).run())
        await asyncio.sleep(0)
        await store.update(lambda _view: [Create(object=Service(id="s", spec=ServiceSpec(name="web"), spec_version=1))])
        await until(lambda: store.view.get(Node, "s") is not None)
        await cancel_and_wait(running)

    asyncio.run(main())


@pytest.mark.parametrize(
    ("written", "on_event_loop"),
    [
        (Node(id="new", spec=NodeSpec(name="new")), [False]),
        (Service(id="new", spec=ServiceSpec(name="new"), spec_version=1), [False, True]),
    ],
)
def test_many_services_are_planned_in_a_thread_unless_the_plan_needs_the_latest_state(written, on_event_loop) -> None:
    async def main() -> None:
        store, places = make_store(), []
        for name in map(str, range(MANY_SERVICES + 1)):
            service = Service(id=name, spec=ServiceSpec(name=name), spec_version=1)
            await store.update(lambda _view, service=service: [Create(object=service)])

        def plan(_view: View, _keys: Iterable[str], _now_ns: int) -> dict[str, ReconcileResult]:
            places.append(threading.current_thread() is threading.main_thread())
            return {"all": ReconcileResult(actions=[Create(object=written)])}

        loop = Reconciler("test", store, ManualClock(), ("secret",), plan=plan)
        loop.services_planned = lambda view: view.count(Service)
        running = asyncio.create_task(loop.run())
        await until(lambda: store.view.get(type(written), "new") is not None)
        await cancel_and_wait(running)
        assert places == on_event_loop

    asyncio.run(main())


def test_loop_survives_lost_quorum_but_not_lost_leadership() -> None:
    async def main() -> None:
        store = make_store()
        errors: list[Exception] = [Unavailable("no quorum")]
        consensus_propose = store.consensus.propose

        async def propose(data: bytes) -> object:
            if errors:
                raise errors.pop()
            return await consensus_propose(data)

        store.consensus.propose = propose  # type: ignore[method-assign]
        running = asyncio.create_task(make(store, node_plan(set()), "a", "b").run())
        await until(lambda: store.view.count(Node) == 2)
        assert not running.done()
        await cancel_and_wait(running)
        errors[:] = [NotLeader("another leads")]
        with pytest.raises(NotLeader):
            await make(store, node_plan(set()), "c").run()

    asyncio.run(main())


def test_changes_collect_after_a_long_plan(monkeypatch) -> None:
    async def main() -> None:
        store, clock, plans, rested = make_store(), ManualClock(), [], asyncio.Event()
        pause = asyncio.sleep
        monkeypatch.setattr(asyncio, "sleep", lambda seconds: rested.wait() if seconds else pause(0))

        def plan(_view: View, keys: Iterable[str], _now_ns: int) -> dict[str, ReconcileResult]:
            plans.append("".join(keys))
            clock.advance(0.5)
            return {}

        running = asyncio.create_task(make(store, plan, "a", clock=clock).run())
        await until(lambda: plans)
        for name in "bcdef":
            service = Service(id=name, spec=ServiceSpec(name=name), spec_version=1)
            await store.update(lambda _view, service=service: [Create(object=service)])
            await pause(0)
        rested.set()
        await until(lambda: "f" in plans[-1])
        await cancel_and_wait(running)
        assert plans == ["a", "bcdef"]

    asyncio.run(main())
