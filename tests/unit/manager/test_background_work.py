"""What every leader loop gets from `Reconciler`: waking, slow work beside it, and a finding if it keeps failing."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from shoal.lib.clock import ManualClock
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.background_work import BackgroundWork
from shoal.manager.leader import Leader
from shoal.manager.reconciler import Reconciler
from shoal.manager.status.findings import survey_store
from shoal.model.actions import Create
from shoal.model.objects import Cluster
from shoal.model.status.kinds import LOOP
from tests.doubles.consensus import make_store
from tests.unit.manager.test_nothing_forgotten import run, until


async def pass_seconds(seconds):
    await asyncio.wait({asyncio.get_running_loop().create_future()}, timeout=seconds)


class LoopClock(ManualClock):
    def now_ns(self):
        return super().now_ns() + int(self.monotonic() * 1e9)

    def monotonic(self):
        return asyncio.get_running_loop().time()


def loop_with(work):
    return Reconciler("test", make_store(), LoopClock(), ("service",), background=work)


@pytest.mark.parametrize(("cancels", "expected"), [(True, ["a", "a ends", "b"]), (False, ["a"])])
def test_work_follows_what_is_wanted_within_its_limit(cancels, expected):
    async def main():
        wanted, seen = ["a", "b"], []

        async def work(key):
            seen.append(key)
            try:
                await asyncio.Event().wait()
            finally:
                seen.append(f"{key} ends")

        loop = loop_with(BackgroundWork(lambda _: {key: partial(work, key) for key in wanted}, cancels, max_at_once=1))
        running = asyncio.create_task(loop.run())
        await pass_seconds(1)
        wanted.remove("a")
        loop.wake()
        await pass_seconds(1)
        assert seen == expected
        await cancel_and_wait(running)
        assert seen[-1].endswith("ends")

    run(main)


@pytest.mark.parametrize(
    ("outcome", "expected"), [(5, [0, 5, 10]), (None, [0, 1, 3, 7, 11]), (KeyError("hunter2"), [0, 1, 3, 7, 11])]
)
def test_work_is_repeated_or_retried_while_it_is_wanted(outcome, expected):
    async def main():
        now = asyncio.get_running_loop().time
        begun, calls = now(), []

        async def work():
            calls.append(round(now() - begun))
            if isinstance(outcome, Exception):
                raise outcome
            return outcome

        loop = loop_with(BackgroundWork(lambda _: {"a": work}, retry_seconds=(1, 4)))
        running = asyncio.create_task(loop.run())
        await pass_seconds(12)
        await cancel_and_wait(running)
        assert calls == expected
        assert loop.failures.longest()[1] == ("KeyError" if isinstance(outcome, Exception) else "")

    run(main)


def test_a_loop_that_keeps_failing_is_a_finding_until_it_works():
    async def main():
        store = make_store(LoopClock())
        await store.update(lambda _view: [Create(object=Cluster(id="c"))])
        leader = Leader(store, LoopClock(), Ids())
        scheduler, plan = leader.loops["scheduler"], leader.loops["scheduler"].plan

        def failing():
            return [each.text for each in survey_store(store.view, store.clock.now_ns()) if each.kind == LOOP]

        scheduler.plan = lambda *_: 1 / 0
        leader.start()
        await pass_seconds(100)
        assert not failing()
        await until(store, failing, seconds=100)
        assert failing() == ['the leader keeps failing at "scheduler": ZeroDivisionError']
        scheduler.plan = plan
        await until(store, lambda: not failing(), seconds=100)
        await leader.stop()

    run(main)
