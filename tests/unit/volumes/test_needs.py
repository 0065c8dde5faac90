"""A prune keeps what a service will use, and nothing else."""

from __future__ import annotations

import pytest

from shoal.core.data.needs import needed_volumes
from shoal.model.actions import Remove
from tests.doubles.swarm import service_spec
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of
from tests.unit.volumes.test_restores import restore


@pytest.mark.parametrize(
    ("source", "needed"),
    [
        ("data", {"data"}),
        (mount("data", read_only=True), {"data"}),
        ("data-{{.Task.Slot}}", {"data-1", "data-2"}),
        ("data-{{.Node.Hostname}}", {"data-n1"}),
    ],
)
def test_volumes_are_needed_as_long_as_their_service_exists(source, needed) -> None:
    swarm = DataSwarm(spec_of("db", source, replicas=2), service_spec("web", 1), node_count=1)
    swarm.scale("s-db", 0)
    swarm.settle()
    assert needed_volumes(swarm.view, "n1") == needed
    swarm.apply(Remove(kind="service", id="s-db"))
    assert not needed_volumes(swarm.view, "n1")


def test_a_rollback_finds_its_volume() -> None:
    swarm = DataSwarm(spec_of(), node_count=1)
    swarm.update("s-db", lambda _spec: spec_of("db", "other"))
    swarm.settle()
    assert needed_volumes(swarm.view, "n1") == {"data", "other"}


def test_a_volume_without_a_service_is_needed_while_it_moves_and_after_a_restore() -> None:
    swarm = DataSwarm()
    swarm.list_volumes("n1", add=["data"])
    move = swarm.begin("n2")
    assert needed_volumes(swarm.view, "n1") == needed_volumes(swarm.view, "n2") == {"data"}
    swarm.carry_out(move)
    assert not needed_volumes(swarm.view, "n2")
    swarm.complete(restore(swarm))
    assert "data" in needed_volumes(swarm.view, "n2")
