"""A drain goes on, or says why it doesn't, whatever has become of an earlier move."""

import asyncio
from unittest import mock

import pytest

from shoal.errors import NotFound
from shoal.model.volumes.moves import MOVES
from tests.sim.cluster.light.volumes import Daemon


def failures(swarm):
    return [each.text for each in swarm.findings() if each.cause == "failed-move"]


def attempts(check):
    """A standby node is checked too, without a move."""
    return sum(bool(call.args[0].move_id) for call in check.call_args_list)


@pytest.mark.parametrize("image", ["app:2", "busybox"], ids=["another image", "the one that runs"])
def test_a_drain_goes_on_when_a_missing_image_is_corrected(swarm, image):
    home = swarm.database()
    swarm.shoal("service update -d --no-resolve-image --image missing db")
    swarm.pass_seconds(20)
    with mock.patch.object(Daemon, "_check_target", side_effect=NotFound("No such image")) as check:
        swarm.shoal(f"node update --availability drain {home.name}")
        swarm.pass_seconds(120)
    assert (attempts(check), len(failures(swarm))) == (1, 1)
    swarm.shoal(f"service update -d --no-resolve-image --image {image} db")
    swarm.until(lambda: swarm.places("db") not in ([], [home]), 60)
    swarm.has_rows()


def test_an_update_that_removes_no_cause_gives_one_more_attempt(swarm):
    home = swarm.database()
    with mock.patch.object(Daemon, "_check_target", side_effect=NotFound("no space")) as check:
        swarm.shoal(f"node update --availability drain {home.name}")
        swarm.pass_seconds(20)
        swarm.shoal("service update -d --force db")
        swarm.pass_seconds(200)
    assert (attempts(check), swarm.places("db")) == (2, [home])


def fail_a_move_on_a_dead_host(swarm):
    home = swarm.database()
    target, third = (host for host in swarm.hosts.values() if host not in (home, swarm.leader))

    async def hang(*_):
        await asyncio.Event().wait()

    with mock.patch.object(Daemon, "_check_target", hang):
        swarm.shoal(f"volume move --detach data {target.name}")
        swarm.pass_seconds(2)
        target.power_off()
        swarm.until(lambda: any(move.error for move in MOVES.all(swarm.store.view).values()), 600)
    return home, third


def test_a_database_that_is_tied_to_its_node_stops_as_without_the_failed_move(swarm):
    home, _ = fail_a_move_on_a_dead_host(swarm)
    swarm.shoal(f"service update -d --constraint-add node.hostname=={home.name} db")
    swarm.shoal(f"node update --availability drain {home.name}")
    swarm.until(lambda: not swarm.places("db"), 30)
    assert "can't move, and wait for the node: db.1" in swarm.shoal(f"node drain --wait {home.name}")


def test_one_that_could_only_go_to_the_dead_host_keeps_running_with_a_reason(swarm):
    home, third = fail_a_move_on_a_dead_host(swarm)
    swarm.shoal(f"service update -d --constraint-add node.hostname!={third.name} db")
    swarm.shoal(f"node update --availability drain {home.name}")
    swarm.pass_seconds(30)
    assert (swarm.places("db"), len(failures(swarm))) == ([home], 1)


def test_another_one_moves(swarm):
    home, third = fail_a_move_on_a_dead_host(swarm)
    swarm.shoal(f"node drain --wait {home.name}")
    assert swarm.places("db") == [third]


def test_a_drain_keeps_replicas_with_data_of_their_own_apart(swarm):
    home, busy, idle = (host for host in swarm.hosts.values() if host is not swarm.leader)
    swarm.create("web", f"--replicas 4 --constraint node.hostname=={busy.name}")
    for other in (busy, idle):
        swarm.shoal(f"node update --availability pause {other.name}")
    swarm.create("cache", "--replicas 2 --constraint node.id!=node1 --mount src=cache-{{.Task.Slot}},dst=/data")
    swarm.until(lambda: swarm.places("cache") == [home, home])
    for other in (busy, idle):
        swarm.shoal(f"node update --availability active {other.name}")
    swarm.until(lambda: len(swarm.places("web")) == 4)
    swarm.shoal(f"node drain --wait {home.name}")
    assert set(swarm.places("cache")) == {busy, idle}
