"""Each cause of a finding about data is brought about, and ended by its printed command or its advice."""

from __future__ import annotations

from unittest import mock

import pytest

from shoal.agent.volumes.file_servers import served_plugin_volumes
from shoal.core.cluster.recovery import RECOVERY_KEY
from shoal.core.data.backups.external import RECIPE_LABEL, RECIPE_MEMBER
from shoal.errors import Conflict, InvalidArgument
from shoal.lib.units import SECOND_NS
from shoal.manager.group.certificates import CertificateAuthority
from shoal.model.backups import RECOVERIES, Recovery
from shoal.model.base import replace
from shoal.model.node_port import CertificateCall
from shoal.model.states import Role
from tests.sim.cluster.light.volumes import Daemon
from tests.sim.decisions.shared_storage import EARLIER_LEASE, NFS, database, deploy, lease_of, waits, writers
from tests.sim.remedies.test_waits import WITH_SOCKET, give_volume, lose_volume, other_worker
from tests.sim.swarm.swarm import DATA, ROWS


def test_data(swarm, reader):
    swarm.database(is_backed_up=True).power_off()
    reader.finds("awaited-data")
    reader.follow("restore")
    reader.ends()
    swarm.has_rows()


def test_data_that_was_left_behind(swarm, reader):
    host = swarm.database("--stateful=false")
    host.power_off()
    swarm.until(lambda: swarm.places("db"))
    swarm.switch_on(host)
    swarm.pass_seconds(20)
    reader.finds("abandoned-data")
    reader.follow("volume accept")
    reader.ends()
    swarm.has_rows()


def test_unprotected(swarm, reader):
    swarm.database()
    reader.finds("unprotected")
    reader.follow("--backup-repository", SECRET="backups", SERVICE="db")
    reader.ends()
    swarm.shoal("volume backup data")
    assert ROWS in [rows for _, rows in swarm.world.repository]


def test_data_that_the_swarms_backups_cannot_save(swarm, reader):
    swarm.database(is_backed_up=True)
    swarm.shoal("swarm update --backup-repository backups")
    nfs = "src=media,dst=/media,volume-opt=type=nfs,volume-opt=device=:/media,volume-opt=o=addr=10.0.0.9"
    swarm.start("media", f"--mount {nfs} --mount type=bind,src=/var/log,dst=/logs")
    assert "/var/log" not in next(each.text for each in swarm.findings() if each.cause == "unsavable")
    reader.finds("unsavable")
    swarm.shoal("service update --label-add shoal.backup.skip=/media media")
    reader.ends()


@pytest.mark.parametrize("command", ["service update", "swarm update"])
def test_data_risk(swarm, reader, command):
    swarm.shoal("swarm update --stateful-by-default=false")
    swarm.database()
    reader.finds("unbound-data")
    reader.follow(command)
    reader.ends()
    swarm.has_rows()


@pytest.mark.parametrize("way", ["--failover", "--stateful"])
def test_second_writer(swarm, reader, way):
    swarm.start_unprotected("db", f"{DATA},volume-driver=disk")
    reader.finds("second-writer")
    reader.follow(way)
    reader.ends()
    (lost,) = swarm.places("db")
    swarm.cut_off(lost)
    swarm.pass_seconds(40)
    assert swarm.places("db") == [lost]


def test_second_writer_on_a_file_server(swarm, reader):
    swarm.start_unprotected("db", f"{DATA},volume-opt=type=nfs,volume-opt=device=:/data,volume-opt=o=addr=10.0.0.9")
    reader.finds("second-writer")
    assert "--failover" not in reader.remedy
    reader.follow("--stateful")
    reader.ends()


def test_awaited_writer(swarm, reader):
    deploy(swarm, volume=NFS, db=database())
    (dead,) = writers(swarm)
    dead.power_off()
    reader.finds("awaited-writer")
    assert "switch that host off" in swarm.shoal("status", fails=True)
    reader.follow("--stateful=false")
    reader.ends()
    reader.follow("--stateful shop_db")
    # the dead host's task has never reported its end, but is no reason to wait again
    deploy(swarm, volume=NFS, db=database(2))
    swarm.shoal(f"node rm {dead.name}")
    (lost,) = writers(swarm)
    swarm.cut_off(lost)
    reader.finds("awaited-writer")


@pytest.mark.parametrize("labels", [EARLIER_LEASE, {"shoal.stateful.failover": "30s"}])
def test_late_writes(swarm, reader, labels):
    deploy(swarm, volume=NFS, db=database(labels=labels))
    reader.finds("late-writes", "volume shop_data")
    reader.follow("--failover never")
    reader.ends()
    swarm.shoal("service rollback shop_db")
    deploy(swarm, volume=NFS, db=database(2))
    assert waits(swarm)
    (lost,) = writers(swarm)
    swarm.cut_off(lost)
    swarm.pass_seconds(150)
    assert writers(swarm) == [lost]


def test_late_writes_are_prevented_while_the_host_is_already_cut_off(swarm, reader):
    deploy(swarm, volume=NFS, db=database(labels=EARLIER_LEASE))
    (lost,) = writers(swarm)
    swarm.cut_off(lost)
    swarm.pass_seconds(8)
    swarm.shoal("service update -d --failover never --stateful shop_db")
    swarm.pass_seconds(150)
    assert writers(swarm) == []
    reader.finds("awaited-writer")
    reader.follow("--stateful=false")
    swarm.until(lambda: writers(swarm))


def test_an_ended_wait(swarm, reader):
    deploy(swarm, volume=NFS, db=database())
    swarm.shoal("service update --label-add shoal.stateful=false shop_db")
    reader.finds("ended-wait", "volume shop_data")
    reader.follow("--stateful shop_db")
    reader.ends()
    assert waits(swarm)


def test_late_writes_that_are_accepted(swarm, reader):
    deploy(swarm, volume=NFS, db=database(labels=EARLIER_LEASE))
    reader.finds("late-writes")
    reader.follow("--stateful=false")
    reader.ends()
    assert (lease_of(swarm), swarm.journal.count("+shop_db.1")) == ("60s", 1)


def test_late_writes_to_a_folder(swarm, reader):
    swarm.start("db", f"{DATA} --mount type=bind,src=/mnt/nfs,dst=/uploads --failover 60s")
    reader.finds("late-writes", "directory /mnt/nfs")
    # it would then start without its local volume
    assert "--stateful=false" not in reader.remedy
    reader.follow("--failover never")
    reader.ends()


def test_move(swarm, reader):
    host = swarm.database()
    with mock.patch.object(Daemon, "_check_target", side_effect=Conflict("no space")):
        swarm.shoal(f"node update --availability drain {host.name}")
        reader.finds("failed-move")
    reader.follow("node drain")
    reader.ends()
    swarm.has_rows()
    assert swarm.places("db") != [host]


@pytest.mark.parametrize("way_out", ["shoal volume", "finding accept"])
@pytest.mark.parametrize(("command", "step"), [("move", "_check_target"), ("restore", "_fetch_snapshot")])
def test_a_move_or_restore_that_nobody_waits_for(swarm, reader, command, step, way_out):
    host = swarm.database(is_backed_up=True)
    target = other_worker(swarm, host).name if command == "move" else ""
    with mock.patch.object(Daemon, step, side_effect=Conflict("no space")):
        swarm.shoal(f"volume {command} --detach data {target}")
        reader.finds("failed-transfer", "no space")
    swarm.pass_seconds(5)
    swarm.shoal("status", fails=True)
    reader.follow(way_out)
    swarm.pass_seconds(20)
    swarm.shoal("status")
    swarm.has_rows()


def test_backup(swarm, reader):
    swarm.database("--backup-repository backups")
    with mock.patch.object(Daemon, "_save_snapshots", side_effect=Conflict("no space")):
        swarm.shoal("volume backup data", fails=True)
    reader.finds("failed-backup", "no space")
    reader.follow("volume backup")
    reader.ends()
    assert ROWS in [rows for _, rows in swarm.world.repository]


def test_backup_ended(swarm, reader):
    swarm.database(is_backed_up=True)
    swarm.shoal("service update --label-rm shoal.backup.repository db")
    reader.finds("ended-backups")
    reader.follow("accept")
    reader.ends()
    swarm.has_rows()


@pytest.mark.parametrize("cause", ["blocked-data", "damaged-data"])
def test_lost_data_is_offered_its_backup(swarm, reader, cause):
    host = swarm.database(is_backed_up=True)
    swarm.pass_seconds(130)
    host.volumes.rows["data"] = []
    lose_volume(swarm, host) if cause == "blocked-data" else swarm.reboot(host)
    swarm.pass_seconds(20)
    reader.finds(cause)
    assert "2 minutes old" in reader.remedy
    assert "without that data" not in reader.remedy
    reader.follow("restore")
    reader.ends()
    swarm.has_rows()


def test_a_copy_that_no_task_has_made(swarm, reader):
    give_volume(swarm, other := other_worker(swarm, swarm.database()))
    reader.finds("unused-copy")
    reader.follow("accept")
    reader.ends()
    assert swarm.places("db") == [other]


@pytest.mark.parametrize(
    ("cause", "mode", "command"), [("split-volume", "", "--node"), ("distant-reader", ",ro", "--force")]
)
def test_users_of_a_volume_that_were_kept_apart(swarm, reader, cause, mode, command):
    swarm.database("--constraint node.hostname==h2")
    swarm.start("web", f"{DATA}{mode} --constraint node.hostname==h3")
    swarm.shoal("service update --constraint-rm node.hostname==h3 web")
    reader.finds(cause)
    reader.follow(command)
    reader.ends()
    assert swarm.places("web") == swarm.places("db")


def test_users_of_a_tmpfs_that_are_kept_apart(swarm, reader):
    swarm.deploy("shop", WITH_SOCKET)
    (host,) = swarm.places("shop_db")
    swarm.shoal(f"service update --constraint-add node.hostname!={host.name} shop_web")
    swarm.shoal(f"service update --constraint-rm node.hostname!={host.name} shop_web")
    reader.finds("split-tmpfs")
    swarm.shoal(f"service update --constraint-add node.hostname=={host.name} shop_web")
    reader.ends()


def test_two_writers_during_updates(swarm, reader):
    swarm.database("--update-order start-first")
    reader.finds("overlapping-writers")
    swarm.shoal("service update --update-order stop-first --rollback-order stop-first db")
    reader.ends()


def test_a_restored_swarm(swarm, reader):
    swarm.database(is_backed_up=True)
    for cause in ("rehearsed-swarm", "held-backups"):
        recovery = Recovery(swarm_id="new", is_rehearsal=cause == "rehearsed-swarm")
        swarm.apply(RECOVERIES.put(swarm.store.view, RECOVERY_KEY, recovery))
        reader.finds(cause)
    reader.follow("volume backup")
    reader.ends()


def test_rehearsals(swarm, reader):
    swarm.database("--backup-check files --backup-rehearse @yearly", is_backed_up=True)
    reader.finds("unproven-backup")
    with mock.patch.object(swarm.world, "repository", []):
        swarm.shoal("volume rehearse data", fails=True)
    reader.finds("failed-rehearsal")
    reader.follow("rehearse")
    reader.ends()


@pytest.mark.parametrize(
    ("cause", "remark"), [("unsaved-data", None), ("saving-at-risk", "risk: slow"), ("old-recipe", "built: 1")]
)
def test_a_service_that_saves_its_own_data(swarm, reader, cause, remark, monkeypatch):
    async def report(*_):
        now = swarm.store.clock.wall_ns() // SECOND_NS
        return ("", "no bucket") if remark is None else (str(now), "", remark or f"built: {now}")

    monkeypatch.setattr("shoal.agent.task_checks.ask_saved_time", report)
    swarm.database(f"--backup-external saved --label {RECIPE_LABEL}={RECIPE_MEMBER}")
    reader.finds(cause)
    remark = ""
    reader.ends()


@pytest.mark.parametrize("filesystem", ["nfs4", "ext4"])
def test_a_plugin_that_mounts_a_file_server(swarm, reader, monkeypatch, filesystem):
    def with_plugin(container):
        return served_plugin_volumes(
            replace(container, config=replace(container.config, volume_plugins={"shop_data": "disk"}))
        )

    mountinfo = f"1 0 0:1 / / rw - overlay overlay rw\n2 1 0:2 / /data rw - {filesystem} source rw\n"
    monkeypatch.setattr("shoal.agent.volumes.file_servers._mountinfo_of", lambda _pid: mountinfo)
    monkeypatch.setattr("shoal.agent.runner.served_plugin_volumes", with_plugin)
    deploy(swarm, db=database(labels={"shoal.stateful.failover": "60s"}))
    assert lease_of(swarm)
    assert any(each.cause == "late-writes" for each in swarm.findings()) == (filesystem == "nfs4")
    if filesystem == "nfs4":
        reader.finds("late-writes")
        reader.follow("--failover never")
        reader.ends()


def test_a_worker_gets_no_key_to_the_swarms_state_through_the_recipe(swarm, reader):
    recipe = f"--label {RECIPE_LABEL}={RECIPE_MEMBER} --secret source=backups,target=recipe-archive"
    swarm.database(is_backed_up=True)
    swarm.start("early", recipe)
    assert "node.role==manager" in swarm.shoal("swarm update --backup-repository backups", fails=True)
    swarm.shoal("service update -d --constraint-add node.role==manager early")
    swarm.shoal("swarm update --backup-repository backups")
    assert "may run on the worker" in swarm.shoal(f"service create --name late {recipe} app", fails=True)

    with mock.patch("shoal.manager.control.service_plans.check_recipe_key"):
        swarm.shoal("service update -d --constraint-rm node.role==manager early")
    reader.finds("exposed-state-key")
    swarm.shoal("service update -d --constraint-add node.role==manager early")
    reader.ends()


def test_no_worker_comes_later_for_the_key_to_the_swarms_state(swarm):
    recipe = f"--label {RECIPE_LABEL}={RECIPE_MEMBER} --secret source=backups,target=recipe-archive"
    swarm.database(is_backed_up=True)
    swarm.shoal("swarm update --backup-repository backups")
    swarm.shoal("node update --label-add db=yes h1")
    swarm.shoal(f"service create -d --name member {recipe} --constraint node.labels.db==yes app")
    assert "could then run on this worker" in swarm.shoal("node update --label-add db=yes h2", fails=True)
    swarm.shoal("node update --label-add other=yes h2")
    assert join(swarm, "worker") == "worker"

    swarm.promote("h2", "h3", "h4")
    swarm.shoal(f"node rm --force {NEW_NODE}")
    swarm.shoal("service update -d --constraint-rm node.labels.db==yes member")
    with pytest.raises(InvalidArgument, match="make the node a manager"):
        join(swarm, "worker")
    assert join(swarm, "manager") == "manager"
    swarm.shoal("node demote h4")


NEW_NODE = "n" * 25


def join(swarm, role):
    authority = CertificateAuthority(swarm.store, mock.AsyncMock(), mock.Mock(new=lambda: NEW_NODE))
    with mock.patch.multiple(authority, role_of=lambda _token: Role(role), root=str):
        return swarm.world.run(authority.admit(CertificateCall(request="", token=""))).role
