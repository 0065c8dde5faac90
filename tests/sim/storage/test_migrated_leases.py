"""A default lease on a file server becomes the wait for the host, and that restarts nothing."""

import pytest

from shoal.core.migrations.table import PROGRESS, PROGRESS_KEY
from tests.sim.decisions.shared_storage import (
    EARLIER_LEASE,
    NFS,
    PLUGIN,
    Witness,
    database,
    deploy,
    lease_of,
    waits,
    writers,
)


def migrate(swarm):
    swarm.apply(PROGRESS.remove(swarm.store.view, PROGRESS_KEY))
    swarm.change_leader()
    swarm.until(lambda: PROGRESS.get(swarm.store.view, PROGRESS_KEY))
    # longer than the lease
    swarm.pass_seconds(90)


def test_the_task_keeps_running_and_its_successor_waits(swarm):
    witness = Witness(swarm)
    deploy(swarm, volume=NFS, db=database(labels=EARLIER_LEASE))
    migrate(swarm)
    for command in ("deploy", "stack deploy shop"):
        deploy(swarm, command, volume=NFS, db=database())
    assert (witness.starts, lease_of(swarm), waits(swarm)) == (1, None, True)
    assert not any("overwrite" in finding.text for finding in swarm.findings())

    (host,) = writers(swarm)
    swarm.cut_off(host)
    swarm.pass_seconds(300)
    assert witness.starts == 1
    swarm.heal()
    swarm.until(lambda: writers(swarm))
    assert not witness.overlaps


@pytest.mark.parametrize("is_lost_first", [True, False])
def test_the_wait_for_a_lost_host_is_reported_and_can_be_ended(swarm, is_lost_first):
    deploy(swarm, volume=NFS, db=database(labels=EARLIER_LEASE))
    (lost,) = writers(swarm)
    if is_lost_first:
        swarm.cut_off(lost)
        swarm.pass_seconds(8)
    migrate(swarm)
    swarm.cut_off(lost)
    swarm.pass_seconds(150)
    assert (writers(swarm), "--stateful=false" in swarm.shoal("status", fails=True)) == ([], True)
    swarm.shoal("service update -d --stateful=false shop_db")
    swarm.until(lambda: writers(swarm))


@pytest.mark.parametrize("command", ["rollback shop", "service rollback shop_db"])
def test_a_rollback_leads_to_the_release_before_and_keeps_the_wait(swarm, command):
    for release in (1, 2):
        deploy(swarm, volume=NFS, db=database(release, labels=EARLIER_LEASE))
    first = swarm.get("/services/shop_db")["PreviousSpec"]["TaskTemplate"]["ContainerSpec"]
    migrate(swarm)
    swarm.shoal(command)
    assert (swarm.get("/services/shop_db")["Spec"]["TaskTemplate"]["ContainerSpec"], waits(swarm)) == (first, True)


@pytest.mark.parametrize(
    ("volume", "labels"),
    [
        (NFS, {"shoal.stateful.failover": "60s"}),
        (NFS, EARLIER_LEASE | {"shoal.stateful": "false"}),
        (PLUGIN, {}),
    ],
)
def test_a_chosen_lease_stays_and_so_does_one_on_a_plugins_volume(swarm, volume, labels):
    deploy(swarm, volume=volume, db=database(labels=labels))
    migrate(swarm)
    assert (lease_of(swarm), swarm.journal.count("+shop_db.1")) == ("60s", 1)
