"""Nothing gives up a standby copy in passing while it is all that is left of some data."""

from __future__ import annotations

import pytest

from shoal.core.cluster.recovery import RECOVERY_KEY
from shoal.model.backups import RECOVERIES, Recovery
from shoal.model.containers.volume import VolumeRequest
from tests.sim.standby.copied import ONLY_AT_HOME, Copied
from tests.unit.volumes.swarm import spec_of


@pytest.fixture
def copied(swarm) -> Copied:
    swarm.shoal("secret create backups -", "RESTIC_REPOSITORY=/mnt/backups\nRESTIC_PASSWORD=p\n")
    labels = {"backup.repository": "backups"}
    copied = Copied(swarm, spec_of("db", "data", labels=labels), spec_of("web", "logs", labels=labels))
    for name in ("data", "logs"):
        copied.home.volumes.rows[name] = [1]
        swarm.shoal(f"volume backup {name}")
        copied.home.volumes.rows[name] = [1, 2]
    swarm.pass_seconds(15)
    return copied


def kept(swarm):
    swarm.pass_seconds(30)
    return [each for host in swarm.hosts.values() for each in host.volumes.pool.replaced]


def backup_of(swarm, volume):
    return next(snapshot.id for snapshot, _ in swarm.world.repository if snapshot.volume == volume)


def test_intact_data_refuses_nothing_and_needs_no_copy_kept(swarm, copied):
    swarm.shoal("volume restore data")
    swarm.shoal("swarm update --standby=false")
    assert not kept(swarm)


@pytest.mark.parametrize("loss", ["host", "disk"])
def test_the_copy_of_a_dead_host_is_offered_instead(swarm, copied, loss):
    if loss == "host":
        copied.lose_home()
    else:
        copied.home.volumes.pool.is_dead = True
        swarm.pass_seconds(10)
    assert "shoal node failover" in swarm.shoal("volume restore --node h3 data", fails=True)
    assert "shoal node failover" in swarm.shoal("swarm update --standby=false", fails=True)


@pytest.mark.parametrize("is_restored", [False, True])
@pytest.mark.parametrize("has_holder", [False, True])
def test_a_restored_swarm_insists_only_on_a_copy_that_is_still_there(swarm, copied, is_restored, has_holder):
    holder = copied.standby
    copied.lose_home()
    if not has_holder:
        holder.power_off()
        swarm.pass_seconds(30)
    if is_restored:
        swarm.apply(RECOVERIES.put(swarm.store.view, RECOVERY_KEY, Recovery(swarm_id="new")))
    (target, *_) = (host.name for host in swarm.hosts.values() if host not in (copied.home, holder, swarm.leader))
    is_refused = has_holder or not is_restored
    said = swarm.shoal(f"volume restore --node {target} data", fails=is_refused)
    assert ("may be newer than any backup" in said) is is_refused
    assert is_refused or swarm.hosts[target].volumes.rows["data"] == [1]


def test_the_copy_of_a_volume_that_has_vanished_is_offered_and_then_kept(swarm, copied):
    copied.lose_volume("logs")
    assert "shoal volume backups logs" in swarm.shoal("volume restore logs", fails=True)
    assert "shoal volume backups logs" in swarm.shoal("swarm update --standby=false", fails=True)
    swarm.shoal("volume restore data")
    swarm.shoal(f"volume restore --snapshot {backup_of(swarm, 'logs')} logs")
    assert kept(swarm) == [("logs", [1, 2])]


def test_the_copy_of_a_removed_node_is_offered_but_may_go(swarm, copied):
    copied.lose_home()
    swarm.shoal("node rm --force h2")
    assert "--snapshot" in swarm.shoal("volume restore --node h3 data", fails=True)
    swarm.shoal("swarm update --standby=false")
    assert sorted(kept(swarm)) == [("data", [1, 2]), ("logs", [1, 2])]


def test_the_copy_of_a_lost_host_goes_only_as_far_as_it_was_failed_over(swarm, monkeypatch):
    monkeypatch.setattr("shoal.core.data.standby.copies.ORPHAN_KEPT_NS", 100 * 10**9)
    copied = Copied(swarm, spec_of("db", "data"), spec_of("web", "logs", placement=ONLY_AT_HOME))
    copied.lose_home()
    copied.fail_over(fails=True)
    swarm.shoal("node rm --force h2")
    assert not kept(swarm)
    swarm.pass_seconds(150)
    assert [name for name, _ in kept(swarm)] == ["logs"]
    assert "h2" not in {each["Node"] for each in copied.copies()}


def test_an_empty_volume_in_the_place_of_a_vanished_one_does_not_cost_its_copy(swarm, copied):
    copied.lose_volume("logs")
    swarm.world.run(copied.home.engine.volumes.create(VolumeRequest(name="logs")))
    copied.home.agent.report_description()
    swarm.until(lambda: swarm.places("web"))
    assert kept(swarm) == [("logs", [1, 2])]


@pytest.mark.parametrize("loss", ["its pool", "its node"])
def test_a_copy_that_no_longer_exists_refuses_no_restore(swarm, copied, loss):
    standby = copied.standby
    copied.lose_home()
    if loss == "its pool":
        standby.volumes.pool.snapshots.clear()
    else:
        standby.power_off()
        swarm.pass_seconds(20)
        swarm.shoal(f"node rm --force {standby.name}")
    swarm.pass_seconds(10)
    assert "it has no standby copy" in copied.fail_over(fails=True)
    swarm.shoal("volume restore --node h1 data")


def test_the_remedy_of_a_vanished_volume_leads_to_its_standby_copy(swarm, copied):
    copied.lose_volume("logs")
    find, restore = next(each.steps for each in swarm.findings() if each.cause == "blocked-data")[:2]
    listed = swarm.shoal(find.command.removeprefix("shoal ")).splitlines()
    snapshot_id = next(line for line in listed if "standby copy" in line).split()[0]
    swarm.shoal(restore.command.removeprefix("shoal ").replace("ID", snapshot_id))
    assert [host.volumes.rows["logs"] for host in swarm.until(lambda: swarm.places("web"))] == [[1, 2]]
