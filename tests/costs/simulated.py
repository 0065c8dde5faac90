"""Prints how many calls of Shoal's own functions everyday operations take. Time is virtual, so load changes nothing."""

from __future__ import annotations

import cProfile
import inspect
import json
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import CodeType
from typing import Any
from unittest.mock import Mock, patch

import shoal
from shoal.manager.control.service_plans import ServiceUpdate
from shoal.manager.status.findings import survey_store
from shoal.model.specs import SecretSpec, ServiceSpec
from shoal.model.states import TaskState
from tests.doubles.releasing import container, labelled
from tests.doubles.swarm import service_spec
from tests.sim.cluster.apps import Settings
from tests.sim.cluster.full_world import FullWorld
from tests.sim.hash_seed import fix_hash_seed

SOURCE = f"{Path(shoal.__file__).parent}/"
# longer than an update monitors its task
SETTLING_SECONDS = 10.0
RESUMED = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
BACKED_UP = {
    "shoal.backup.repository": "backups",
    "shoal.backup.command": "dump",
    "shoal.backup.schedule": "@every 24h",
}

Request = Callable[[Any], Awaitable[object]]


def bystanders(count: int, has_features: bool) -> list[ServiceSpec]:
    specs = [service_spec(f"other{number}") for number in range(count)]
    return list(map(with_route_and_backups, specs)) if has_features else specs


def with_route_and_backups(spec: ServiceSpec) -> ServiceSpec:
    route = {"shoal.https": f"{spec.name}.test", "shoal.https.port": "80"}
    # the simulated engine lets it listen there
    return labelled(**route, **BACKED_UP)(container(env=("PORT=80",))(spec))


def creation(spec: ServiceSpec) -> Request:
    return lambda manager: manager.control.create_service(spec)


async def update_web(manager: Any) -> None:
    web = manager.store.view.service_named("web")
    update = ServiceUpdate(version=web.meta.version, spec=container(env=("RELEASE=2",))(web.spec))
    await manager.control.update_service(web.id, update)


async def survey(manager: Any) -> None:
    survey_store(manager.store.view, manager.store.clock.now_ns())


def package_of(code: CodeType) -> str:
    """Return the package for which a call counts; empty if it doesn't."""
    # versions of Python differ in whether these are calls, and in how often they resume a generator
    if code.co_flags & RESUMED or code.co_name.endswith("comp>") or not code.co_filename.startswith(SOURCE):
        return ""
    package = code.co_filename.removeprefix(SOURCE).partition("/")[0]
    # its ticks would drown the rest
    return "" if package == "raft" else package


class CostWorld(FullWorld):
    """One manager without faults. `calls`: by operation and package."""

    def __init__(self, others: list[ServiceSpec]) -> None:
        super().__init__(seed=1)
        # what other histories draw must not move the counts
        self.chance, self.settings = random.Random(1), Settings()
        self.count = self.managers_at_first = 1
        self._replans = False
        self.judge.on_changes = lambda _changes: None
        self.witness = self.promises = Mock()
        self._others = others
        self.calls: dict[str, dict[str, int]] = {}

    async def _live(self) -> None:
        await self._found()
        # the judge would apply every entry a second time
        self.judge.note_entry = lambda *_: None
        secret = SecretSpec(name="backups", data=b"RESTIC_REPOSITORY=/backups\nRESTIC_PASSWORD=phrase\n")
        await self._request(lambda manager: manager.control.payloads.create(secret))
        for spec in self._others:
            await self._request(creation(spec))
        await self.pass_time(SETTLING_SECONDS)
        await self._count("rest", None)
        await self._count("create", creation(service_spec("empty", 0)))
        await self._count("start", creation(container(stop_grace_period=0)(service_spec("web"))))
        await self._count("update", update_web)
        view = self.hosts[0].manager.store.view
        states = sorted(task.status.state for task in view.tasks_of_service(view.service_named("web").id))
        assert states == [TaskState.RUNNING, TaskState.SHUTDOWN], states
        await self._count("remove", lambda manager: manager.control.remove_service("web"))
        await self._count("survey", survey)
        assert not self.judge.broken, self.judge.broken

    async def _request(self, request: Request) -> None:
        error = await self.call(request)
        assert not error, error

    async def _count(self, operation: str, request: Request | None) -> None:
        with cProfile.Profile(builtins=False) as profile:
            if request is not None:
                await self._request(request)
            await self.pass_time(SETTLING_SECONDS)
        calls: Counter[str] = Counter()
        for each in profile.getstats():
            if isinstance(each.code, CodeType) and (package := package_of(each.code)):
                calls[package] += each.callcount
        self.calls[operation] = dict(sorted(calls.items()))


def main() -> None:
    lines = []
    for count, has_features in ((15, False), (150, False), (15, True)):
        beside = f"beside {count} services{' with routes and backups' if has_features else ''}"
        # surveys are paced by time and not by operations, so one is counted apart
        with patch("shoal.manager.status.notifier.survey_store", return_value=[]):
            world = CostWorld(bystanders(count, has_features)).run()
        lines += [f'"{operation} {beside}": {json.dumps(calls)}' for operation, calls in world.calls.items()]
    print("{", ",\n".join(lines), "}", sep="\n")


if __name__ == "__main__":
    fix_hash_seed()
    main()
