"""A dry run changes nothing, and what it says is what the command then does."""

from __future__ import annotations

import pytest

from shoal.dashboard.actions import ACTIONS, fill
from shoal.model.objects import Node, Service
from shoal.model.volumes.moves import MOVES
from tests.sim.remedies.test_waits import other_worker
from tests.sim.standby.copied import ONLY_AT_HOME, Copied
from tests.unit.volumes.swarm import spec_of


def asked_for(swarm):
    view = swarm.store.view
    specs = [each.spec for kind in (Service, Node) for each in view.find(kind)]
    return specs, MOVES.all(view), len(swarm.world.repository)


def dry_run(swarm, line, *, fails=False):
    before = asked_for(swarm)
    said = swarm.shoal(f"{line} --dry-run", fails=fails)
    swarm.pass_seconds(10)
    assert asked_for(swarm) == before
    return said


def test_every_question_of_the_dashboard_has_a_dry_run(swarm):
    host = swarm.database("--label com.docker.stack.namespace=shop", is_backed_up=True)
    swarm.shoal("service update --env-add A=hunter2 db")
    (snapshot,) = swarm.get("/shoal/snapshots")
    values = {"service": "db", "stack": "shop", "volume": "data", "source": host.name, "snapshot": snapshot["ID"]}
    values |= {"node": other_worker(swarm, host).name, "replicas": "0", "image": "busybox:2", "revision": "1"}
    # these need deployments or a lost node; see tests/sim/effects and tests/sim/standby
    others = {"return-to", "accept-deployment", "failover"}
    for name in sorted({name for name, action in ACTIONS.items() if action.asks} - others):
        said = dry_run(swarm, " ".join(fill(ACTIONS[name], values)))
        assert said, name
        assert "hunter2" not in said


@pytest.mark.parametrize("is_pinned", [False, True])
def test_a_drain(swarm, is_pinned):
    host = swarm.database()
    if is_pinned:
        swarm.shoal(f"service update --constraint-add node.hostname=={host.name} db")
    said = dry_run(swarm, f"node drain {host.name}")
    assert ("Would stop db.1, which then stays down" if is_pinned else "Would copy data to") in said
    swarm.shoal(f"node drain {host.name}")
    swarm.pass_seconds(60)
    assert bool(swarm.places("db")) != is_pinned


def test_the_work_on_a_volume_whose_host_is_down(swarm):
    host = swarm.database(is_backed_up=True)
    # its constraint excludes h1
    other, *_ = others = sorted(swarm.hosts.keys() - {"h1", host.name})
    assert swarm.get("/shoal/volumes/data/targets")["Move"] == {host.name: others}
    host.power_off()
    swarm.pass_seconds(60)
    assert swarm.get("/shoal/volumes/data/targets") == {
        "Move": {host.name: []},
        "MoveObstacles": {host.name: f"node {host.name} is down"},
        "Restore": others,
    }
    for line in (f"volume move data {other}", "volume backup data", "volume restore data"):
        assert f"node {host.name} is down" in dry_run(swarm, line, fails=True)
    assert f"Would give data on {other} the data of" in dry_run(swarm, f"volume restore --node {other} data")
    assert "Would give up the only copy of volume data" in dry_run(swarm, f"node rm --force {host.name}")


def test_the_managers(swarm):
    assert "last manager" in dry_run(swarm, "node demote h1", fails=True)
    swarm.promote("h2", "h3")
    assert "2 managers. Any further failure" in dry_run(swarm, "node demote h2")
    assert "first run shoal node demote h2" in dry_run(swarm, "node rm --force h2", fails=True)


def test_an_address_that_goes_is_named_and_needs_no_consent(swarm):
    swarm.start("web", "--label shoal.https=shop.example --label shoal.https.port=80")
    for line in ("service scale web=0", "service rm web"):
        assert "Removes https://shop.example." in dry_run(swarm, line)
    swarm.shoal("service rm web")


@pytest.mark.parametrize(
    ("before", "line", "warning"),
    [
        ((), "service scale --detach db=2", "for a database, keep one replica"),
        (("service scale db=0",), "service rollback --detach db", "the rollback undoes only its last change"),
        (("service update --mount-rm /data db",), "service rollback --detach --to 1 db", "returns to volume data"),
    ],
)
def test_a_dry_run_has_the_warnings_of_its_command(swarm, before, line, warning):
    swarm.database()
    for each in before:
        swarm.shoal(each)
        swarm.pass_seconds(30)
    assert warning in dry_run(swarm, line)
    assert warning in swarm.shoal(line)


def test_the_removal_of_no_stack_says_so(swarm):
    assert "Nothing found in stack: shpo" in dry_run(swarm, "stack rm shpo")


def test_a_drain_waits_for_no_failover(swarm):
    Copied(swarm, spec_of(placement=ONLY_AT_HOME))
    assert "Would stop db.1, which then stays down: it waits for its data." in dry_run(swarm, "node drain h2")
