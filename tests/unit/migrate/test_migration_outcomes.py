"""Where a group ends up when one of the swarms can't run it, and what the command says then."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

import pytest

from shoal.cli.fleet.remote import on_each
from shoal.cli.migrate import journal, sides, switching
from shoal.client import waiting
from shoal.errors import ShoalError
from shoal.lib.clock import ManualClock
from tests.unit.migrate.test_migrate import spec, volume
from tests.unit.migrate.two_swarms import Docker, Shoal

FAULTS = pytest.mark.parametrize("fault", ["crashes", "rejected"])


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
    assert shop.state() == journal.SWITCHED


@FAULTS
def test_a_return_fails_if_docker_cannot_run_a_group_that_was_partly_down_in_shoal(shop: Shop, fault: str) -> None:
    shop.command().forward()
    shop.shoal.scale("worker", 0)
    shop.docker.faults["web"] = fault
    with pytest.raises(ShoalError, match=r"tasks of web to .* in Docker"):
        shop.command().back()
    assert shop.is_only_in(shop.docker)
    assert "the group runs in Docker" not in shop.said


@pytest.mark.parametrize("shop", [True], indirect=True)
def test_a_return_that_fails_in_both_swarms_opens_the_ports_and_fails_again_when_repeated(shop: Shop) -> None:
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
    with pytest.raises(ShoalError, match="is in Docker, but doesn't work"):
        shop.command().back()
    assert shop.is_only_in(shop.docker)
    assert not shop.state()


def test_a_group_whose_return_is_stuck_can_be_switched_again(shop: Shop) -> None:
    shop.command().forward()
    shop.shoal.scale("web", 0)
    shop.docker.faults["web"] = "rejected"
    with pytest.raises(ShoalError, match="Or run switch"):
        shop.command().back()
    shop.command().forward()
    assert shop.is_only_in(shop.shoal)


def test_a_return_warns_if_docker_runs_fewer_tasks(shop: Shop) -> None:
    shop.command().forward()
    shop.shoal.scale("worker", 3)
    shop.command().back()
    (warning,) = (line for line in shop.said if "warning" in line)
    assert "worker has fewer running tasks (3 in Shoal, and 1 in Docker now)" in warning
