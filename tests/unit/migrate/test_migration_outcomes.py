"""Where a group ends up when one of the swarms can't run it, and what the command says then."""

from __future__ import annotations

import json
from functools import partial
from types import SimpleNamespace

import pytest

from shoal.cli.fleet.remote import on_each
from shoal.cli.migrate import journal, sides, switching
from shoal.client import waiting
from shoal.core.migrate.plans import RETURNING, SWITCHED
from shoal.errors import ShoalError
from shoal.lib.clock import ManualClock
from tests.unit.migrate.test_migrate import spec, volume
from tests.unit.migrate.two_swarms import Docker, Shoal

FAULTS = pytest.mark.parametrize("fault", ["crashes", "rejected"])
WITH_DATA = pytest.mark.parametrize("shop", [True], indirect=True)
SCHEDULE = "swarm.cronjob.enable"


class Killed(Exception):
    pass


class Shop:
    """A group of the services `web` and `worker`."""

    def __init__(self, clock: ManualClock, has_data: bool) -> None:
        self.docker = Docker(clock)
        self.shoal = Shoal(clock, self.docker)
        self.said: list[str] = []
        self.volumes = {"data"} if has_data else set()
        self.docker.volumes |= self.volumes
        labels = {"com.docker.stack.namespace": "shop"}
        self.docker.run(spec("web", *map(volume, self.volumes), replicas=1, labels=labels))
        self.docker.run(spec("worker", replicas=1, labels=labels))

    def command(self) -> switching.Switch:
        return switching.Switch(self.docker, self.shoal, "shop", switching.Order(timeout_seconds=20), self.said.append)

    def kill(self, verb: str, step: str) -> None:
        def say(text: str) -> None:
            if step in text:
                raise Killed

        with pytest.raises(Killed):
            getattr(switching.Switch(self.docker, self.shoal, "shop", switching.Order(timeout_seconds=20), say), verb)()

    def schedule_worker(self) -> None:
        self.docker.specs["worker"]["Labels"][SCHEDULE] = "true"
        self.docker.specs["worker"]["TaskTemplate"]["RestartPolicy"] = {"Condition": "none"}
        self.docker.scale("worker", 0)

    def state(self) -> str:
        entry = journal.read_entries(self.docker).get("shop")
        return entry.state if entry else ""

    def is_only_in(self, swarm: Docker | Shoal) -> bool:
        other = self.shoal if swarm is self.docker else self.docker
        has_all = swarm.replicas("web") == 1 and swarm.volumes == self.volumes
        return has_all and not other.engine()["Services"] and not self.shoal.gate


@pytest.fixture(params=[False, True], ids=["stateless", "with_data"])
def shop(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Shop:
    clock = ManualClock(0)
    time = SimpleNamespace(monotonic=clock.monotonic, sleep=clock.advance)
    for module in (sides, switching, waiting):
        monkeypatch.setattr(module, "time", time)
    # parallel threads would each advance the clock
    monkeypatch.setattr(switching, "on_each", partial(on_each, at_once=1))
    return Shop(clock, request.param)


def test_a_group_that_works_in_both_swarms_moves_without_a_warning(shop: Shop) -> None:
    shop.command().forward()
    assert shop.is_only_in(shop.shoal)
    shop.command().back()
    assert shop.is_only_in(shop.docker)
    assert not [line for line in shop.said if "warning" in line]


@FAULTS
def test_a_failed_switch_returns_the_group_even_if_it_crashes_in_docker_too(shop: Shop, fault: str) -> None:
    shop.shoal.faults["web"], shop.docker.faults["web"] = fault, "crashes"
    with pytest.raises(ShoalError, match="runs in Docker again"):
        shop.command().forward()
    assert shop.is_only_in(shop.docker)
    assert not shop.state()


@FAULTS
def test_a_group_that_only_works_in_shoal_stays_there(shop: Shop, fault: str) -> None:
    shop.command().forward()
    shop.docker.faults["web"] = fault
    with pytest.raises(ShoalError, match="runs in Shoal"):
        shop.command().back()
    assert shop.is_only_in(shop.shoal)
    assert shop.state() == SWITCHED


@FAULTS
def test_a_group_that_is_partly_down_in_shoal_stays_there_as_it_was(shop: Shop, fault: str) -> None:
    shop.command().forward()
    shop.shoal.scale("worker", 0)
    shop.docker.faults["web"] = fault
    with pytest.raises(ShoalError, match=r"tasks of web to .* in Docker"):
        shop.command().back()
    assert shop.is_only_in(shop.shoal)
    assert not shop.shoal.replicas("worker")


@pytest.mark.parametrize("verb", ["forward", "back"])
@pytest.mark.parametrize("step", ["ports are", "Docker's tasks run", "Shoal's containers have stopped"])
def test_a_killed_return_still_has_its_way_back(shop: Shop, step: str, verb: str) -> None:
    shop.command().forward()
    shop.shoal.scale("worker", 3)
    shop.kill("back", step)
    assert shop.state() == RETURNING
    shop.docker.faults["web"] = "crashes"
    if verb == "forward":
        shop.command().forward()
    else:
        with pytest.raises(ShoalError, match="runs in Shoal again"):
            shop.command().back()
    assert shop.is_only_in(shop.shoal)
    assert (shop.shoal.replicas("worker"), shop.state()) == (3, SWITCHED)


def test_a_repeated_return_does_not_wait_for_what_ran_only_in_shoal_and_was_stopped_since(shop: Shop) -> None:
    shop.docker.faults["worker"] = "rejected"
    shop.command().forward()
    shop.kill("back", "ports are")
    shop.shoal.scale("worker", 0)
    shop.command().back()
    assert shop.is_only_in(shop.docker)


@pytest.mark.parametrize("verb", ["forward", "back"])
@pytest.mark.parametrize("killed", ["forward", "back", ""])
def test_a_journal_of_version_0_7_opens(shop: Shop, killed: str, verb: str) -> None:
    if killed == "forward":
        shop.kill("forward", "parked")
    else:
        shop.command().forward()
    if killed == "back":
        shop.kill("back", "Docker's tasks run")
    labels = shop.docker.journal["Labels"]
    written = json.loads(labels[journal.LABEL])
    labels[journal.LABEL] = json.dumps({key: written[key] for key in ("group", "state", "places")})
    getattr(shop.command(), verb)()
    assert shop.is_only_in(shop.shoal if verb == "forward" else shop.docker)


@WITH_DATA
def test_a_service_that_returns_without_replicas_stays_with_its_data(shop: Shop) -> None:
    shop.docker.scale("web", 0)
    for _ in range(2):
        shop.command().forward()
        shop.command().back()
    assert shop.docker.specs["web"]["TaskTemplate"]["Placement"]["Constraints"] == ["node.role==worker", "node.id==n"]


def test_no_scheduled_run_can_begin_in_either_swarm_while_a_group_moves(shop: Shop) -> None:
    shop.schedule_worker()
    scheduling = {}

    def say(text: str) -> None:
        having = (
            each for each in (shop.docker, shop.shoal) if SCHEDULE in each.specs.get("worker", {}).get("Labels", ())
        )
        scheduling[text] = [each for each in having if "worker" not in each.awaiting]

    for verb in ("forward", "back"):
        getattr(switching.Switch(shop.docker, shop.shoal, "shop", switching.Order(timeout_seconds=20), say), verb)()
    found = {text: swarms for text, swarms in scheduling.items() if swarms}
    assert found == {"the group runs in Shoal": [shop.shoal], "the group runs in Docker": [shop.docker]}


@pytest.mark.parametrize("verb", ["forward", "back"])
def test_a_run_that_has_just_begun_keeps_its_group_where_it_is(shop: Shop, verb: str) -> None:
    shop.schedule_worker()
    if verb == "back":
        shop.command().forward()
    swarm = shop.shoal if verb == "back" else shop.docker
    swarm.scale("worker", 1)
    before = swarm.tasks("worker"), swarm.specs["worker"]
    with pytest.raises(ShoalError, match="worker has begun a run"):
        getattr(shop.command(), verb)()
    assert (swarm.tasks("worker"), swarm.specs["worker"]) == before
    assert shop.is_only_in(swarm)


@WITH_DATA
def test_a_return_that_fails_in_both_swarms_opens_the_ports_and_keeps_its_way_back(shop: Shop) -> None:
    shop.command().forward()
    shop.docker.faults["web"] = "crashes"
    remove = shop.shoal.delete

    def remove_and_break(path: str) -> None:
        remove(path)
        shop.shoal.faults["web"] = "rejected"

    shop.shoal.delete = remove_and_break
    with pytest.raises(ShoalError, match="may be down: run switch or back again"):
        shop.command().back()
    assert not shop.shoal.gate
    shop.shoal.delete = remove
    shop.shoal.faults.clear()
    with pytest.raises(ShoalError, match="runs in Shoal again"):
        shop.command().back()
    assert shop.is_only_in(shop.shoal)


def test_a_group_that_was_removed_from_shoal_returns_even_if_it_crashes_in_docker(shop: Shop) -> None:
    shop.command().forward()
    for name in ("web", "worker"):
        shop.shoal.delete(f"/services/{name}")
    shop.docker.faults["web"] = "crashes"
    with pytest.raises(ShoalError, match="keep running in Docker"):
        shop.command().back()
    assert shop.is_only_in(shop.docker)
    assert not shop.state()


def test_a_return_warns_if_docker_runs_fewer_tasks(shop: Shop) -> None:
    shop.command().forward()
    shop.shoal.scale("worker", 3)
    shop.command().back()
    (warning,) = (line for line in shop.said if "warning" in line)
    assert "worker has fewer running tasks (3 in Shoal, and 1 in Docker now)" in warning
