"""A volume of a plugin or a file server gets no second writer, or Shoal has said that it can."""

import json
from pathlib import Path
from unittest import mock

import pytest

from shoal.model.containers.volume import Volume
from tests.sim.decisions.project import service
from tests.sim.decisions.shared_storage import (
    EXTERNAL,
    NFS,
    PLUGIN,
    Witness,
    database,
    define_on,
    deploy,
    lease_of,
    waits,
    writers,
)

STACK_DEPLOY = "stack deploy --wait shop"
DOCKER_SECONDS = 20


def deploy_without_lease(swarm, **services):
    """As `stack deploy` of Shoal 0.7 has done."""
    with mock.patch("shoal.manager.control.dry_run.obstacles.default_protections", return_value=[]):
        deploy(swarm, STACK_DEPLOY, **services)


def risks(swarm):
    return [each.subject for each in swarm.findings() if each.cause == "second-writer"]


def cut_off_writer(swarm):
    (host,) = writers(swarm)
    swarm.cut_off(host)
    return host


def until_replaced(swarm, lost):
    swarm.until(lambda: [host for host in writers(swarm) if host is not lost])


def test_a_new_database_fails_over_without_a_second_writer(swarm):
    witness = Witness(swarm)
    assert "no majority" in deploy(swarm, db=database())
    assert "warning" not in deploy(swarm, db=database(2))
    assert not risks(swarm)
    assert "shop_db is not protected by a backup: volume shop_data" in swarm.shoal("status", fails=None)
    until_replaced(swarm, cut_off_writer(swarm))
    assert not witness.overlaps


def test_the_lease_is_announced_once_and_kept_by_every_deployment(swarm):
    witness = Witness(swarm)
    assert "lease" in deploy(swarm, "deploy --dry-run", db=database())
    deploy(swarm, db=database())
    assert "lease " not in deploy(swarm, db=database()) + deploy(swarm, STACK_DEPLOY, db=database())
    assert witness.starts == 1
    deploy(swarm, STACK_DEPLOY, db=database(2))
    deploy(swarm, db=database(3, environment=["RELEASE=3", "FLAW=crash:1"]), fails=True)
    assert lease_of(swarm) == "60s"


WITHOUT_LEASE = {
    "waits": {"db": database(labels={"shoal.stateful": "true"})},
    "accepts the risk": {"db": database(labels={"shoal.stateful": "false"})},
    "replicas": {"db": database(deploy={"replicas": 2})},
    "may get replicas": {"db": database(labels={"shoal.autoscale": "1-3", "shoal.autoscale.cpu": "1"})},
    "global": {"db": database(deploy={"mode": "global"})},
    "reads": {"db": database(volumes=["data:/data:ro"])},
    "one node": {"db": database(deploy={"placement": {"constraints": ["node.hostname==h2"]}})},
    "local data too": {"db": database(volumes=["data:/data", "local:/local"])},
    "isn't restarted": {"db": database(restart="no")},
}


@pytest.mark.parametrize("services", WITHOUT_LEASE.values(), ids=WITHOUT_LEASE)
def test_what_needs_no_lease_gets_none_and_no_warning(swarm, services):
    assert " lease" not in deploy(swarm, **services)
    assert (lease_of(swarm), risks(swarm)) == (None, [])


def test_a_volume_in_memory_is_no_shared_storage(swarm):
    deploy(swarm, volume={"driver_opts": {"type": "ramfs", "device": "none"}}, db=database())
    assert (lease_of(swarm), risks(swarm)) == (None, [])


AT_RISK = {
    "never": {"db": database(labels={"shoal.stateful.failover": "never"})},
    "starts first": {"db": database(deploy={"update_config": {"order": "start-first"}})},
    "another server writes": {"db": database(), "other": database()},
}


@pytest.mark.parametrize("services", AT_RISK.values(), ids=AT_RISK)
def test_a_new_service_that_can_get_no_lease_is_told_of_its_risk(swarm, services):
    assert "a second task starts" in deploy(swarm, **services)
    assert lease_of(swarm) in (None, "never")


def test_readers_migrations_and_jobs_are_no_second_servers(swarm):
    helpers = {
        "reader": service(1, volumes=["data:/data:ro"]),
        "prepare": service(1, variables=["EXITS=yes"], volumes=["data:/data"]),
        "nightly": database(labels={"shoal.schedule": "0 3 * * *"}),
    }
    deploy(swarm, db=database(depends_on={"prepare": {"condition": "service_completed_successfully"}}), **helpers)
    assert lease_of(swarm) == "60s"


def test_each_replica_with_its_own_volume_gets_a_lease(swarm):
    deploy(swarm, volume=PLUGIN | {"name": "data-{{.Task.Slot}}"}, db=database(deploy={"replicas": 2}))
    assert lease_of(swarm) == "60s"


def test_explicit_settings_replace_the_default(swarm):
    deploy(swarm, db=database())
    deploy(swarm, db=database(labels={"shoal.stateful.failover": "20s"}))
    assert lease_of(swarm) == "20s"
    assert "loses its lease" in deploy(swarm, "deploy --accept-losses", db=database())
    assert risks(swarm) == ["shop_db"]


def test_a_lease_that_was_removed_by_hand_stays_away(swarm):
    deploy(swarm, db=database())
    assert "loses its lease" in swarm.shoal("service update --label-rm shoal.stateful.failover shop_db")
    deploy(swarm, db=database(2))
    assert lease_of(swarm) is None


def test_a_default_lease_does_not_take_a_later_folder_for_shared_storage(swarm):
    deploy(swarm, db=database())
    swarm.shoal("service update --mount-add type=bind,src=/srv/uploads,dst=/uploads shop_db")
    (home,) = writers(swarm)
    home.power_off()
    swarm.pass_seconds(150)
    assert not writers(swarm)


@pytest.mark.parametrize(
    ("setting", "seconds"),
    [("--failover-delay 0s", DOCKER_SECONDS), ("--failover-delay 50s", 50), ("--dispatcher-heartbeat 20s", 65)],
)
def test_an_earlier_service_keeps_its_settings_and_waits_as_long_as_with_docker(swarm, setting, seconds):
    swarm.shoal(f"swarm update {setting}")
    witness = Witness(swarm)
    deploy_without_lease(swarm, db=database())
    deploy(swarm, db=database())
    assert (witness.starts, risks(swarm)) == (1, ["shop_db"])
    cut_at = swarm.world.loop.now
    until_replaced(swarm, cut_off_writer(swarm))
    assert witness.overlaps[0] - cut_at >= seconds


def test_a_volume_that_the_file_only_names_is_known_from_the_nodes(swarm):
    witness = Witness(swarm)
    define_on(swarm)
    swarm.start_unprotected("shop_db", "--mount src=shop_data,dst=/data")
    assert risks(swarm) == ["shop_db"]
    assert "waits for its data" not in swarm.shoal("status --what-if", fails=None)
    cut_at = swarm.world.loop.now
    until_replaced(swarm, cut_off_writer(swarm))
    assert witness.overlaps[0] - cut_at >= DOCKER_SECONDS


CHANGES = {
    "a restart": lambda swarm, _host: swarm.shoal("service update -d --force shop_db"),
    "a drain": lambda swarm, host: swarm.shoal(f"node update --availability drain {host.name}"),
    "the end of its lease": lambda swarm, _host: swarm.shoal("service update -d --failover never shop_db"),
    "a removal": lambda swarm, _host: (swarm.shoal("stack rm shop"), deploy(swarm, STACK_DEPLOY, db=database())),
    "a new name": lambda swarm, _host: deploy(swarm, "stack deploy --prune shop", postgres=database()),
}


@pytest.mark.parametrize("has_lease", [True, False])
@pytest.mark.parametrize("unnoticed_seconds", [0, 8])
@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_no_change_during_a_cut_starts_a_writer_sooner(swarm, change, unnoticed_seconds, has_lease):
    witness = Witness(swarm)
    (deploy if has_lease else deploy_without_lease)(swarm, db=database())
    cut_at, lost = swarm.world.loop.now, cut_off_writer(swarm)
    swarm.pass_seconds(unnoticed_seconds)
    change(swarm, lost)
    until_replaced(swarm, lost)
    assert not witness.overlaps if has_lease else witness.overlaps[0] - cut_at >= DOCKER_SECONDS


def test_a_stateful_service_waits_even_if_its_successor_was_prepared(swarm):
    deploy(swarm, db=database(labels={"shoal.stateful": "true"}))
    lost = cut_off_writer(swarm)
    swarm.shoal("service update -d --force shop_db")
    swarm.pass_seconds(200)
    assert writers(swarm) == [lost]
    swarm.heal()
    swarm.until(lambda: swarm.journal.count("+shop_db.1") == 2)


def test_a_lease_can_be_added_while_an_earlier_host_is_still_dead(swarm):
    deploy_without_lease(swarm, db=database())
    (dead,) = writers(swarm)
    dead.power_off()
    until_replaced(swarm, dead)
    swarm.shoal("service update --failover 60s shop_db")
    assert len(writers(swarm)) == 1


@pytest.mark.parametrize("command", ["deploy", STACK_DEPLOY])
def test_a_shutdown_starts_no_task_beside_the_writer(swarm, command):
    witness = Witness(swarm)
    deploy(swarm, command, db=database(ports=["0.0.0.0:5432:5432"], variables=["PORT=5432"]))
    (host,) = writers(swarm)
    host.shut_down()
    until_replaced(swarm, host)
    assert not witness.overlaps


def test_a_one_off_task_mounts_the_disk_where_it_is_attached(swarm):
    deploy(swarm, db=database())
    swarm.shoal("service run --detach --with-volumes shop_db sleep")
    swarm.until(lambda: len(writers(swarm)) == 2)
    assert len(set(writers(swarm))) == 1


def test_the_loss_of_the_majority_is_said_to_stop_the_database(swarm):
    deploy(swarm, db=database())
    assert "no manager could renew its lease" in swarm.shoal("status --what-if", fails=None)


def test_tasks_go_only_to_nodes_that_have_the_definition_of_their_volume(swarm):
    defined = [swarm.hosts["h3"], swarm.hosts["h4"]]
    define_on(swarm, *defined)
    deploy(swarm, volume=EXTERNAL, db=database())
    swarm.shoal("service scale shop_db=0")
    deploy(swarm, volume=EXTERNAL, db=database(2))
    (first,) = writers(swarm)
    swarm.shoal(f"node drain --wait {first.name}")
    until_replaced(swarm, first)
    assert {first, *writers(swarm)} == set(defined)


def test_a_service_keeps_its_local_volume_if_another_node_has_shared_storage_of_that_name(swarm):
    deploy(swarm, volume={}, db=database())
    (home,) = writers(swarm)
    define_on(swarm, *(host for host in swarm.hosts.values() if host is not home))
    deploy(swarm, volume={}, db=database(2))
    assert writers(swarm) == [home]


def test_readers_and_jobs_mount_a_disk_on_the_host_that_has_it(swarm):
    nightly = database(labels={"shoal.schedule": "* * * * *"}, variables=["STOPS_IN=1"])
    deploy(swarm, db=database(), reader=database(volumes=["data:/data:ro"]), nightly=nightly)
    swarm.until(lambda: swarm.places("shop_nightly"))
    assert swarm.places("shop_nightly") == swarm.places("shop_reader") == swarm.places("shop_db")


def test_another_stack_gets_no_second_server_on_an_external_volume_with_an_explicit_lease(swarm):
    define_on(swarm)
    deploy(swarm, volume=EXTERNAL, db=database(labels={"shoal.stateful.failover": "30s"}))
    other = database(image="other")
    assert "to which service shop_db writes" in deploy(swarm, "deploy blog", volume=EXTERNAL, app=other, fails=True)


def test_a_volume_that_only_its_plugin_knows_gets_a_lease(swarm):
    disk = Volume(name="shop_data", driver="disk")
    with mock.patch("tests.sim.swarm.api._Manager._find_volumes", mock.AsyncMock(return_value=(disk,))):
        swarm.change_leader()
        swarm.pass_seconds(3)
        assert "gets a lease" in deploy(swarm, "deploy --dry-run", volume=EXTERNAL, db=database())


def test_a_volume_that_only_one_node_defines_gets_no_lease_and_stops_with_that_node(swarm):
    define_on(swarm, swarm.hosts["h3"])
    deploy(swarm, volume=EXTERNAL, db=database())
    assert lease_of(swarm) is None
    swarm.shoal("service update --stateful=false shop_db")
    assert "no other node can run it" in swarm.shoal("status --what-if", fails=None)


def test_another_stack_gets_no_second_server_on_the_same_export(swarm):
    deploy(swarm, volume=NFS, db=database())
    assert "to which service shop_db writes" in deploy(swarm, "deploy preview", volume=NFS, db=database(), fails=True)
    deploy(swarm, "deploy preview", volume=NFS, db=database(labels={"shoal.shared-data": "true"}))
    other_export = {"driver_opts": NFS["driver_opts"] | {"device": ":/other"}}
    deploy(swarm, "deploy staging", volume=other_export, db=database())


def test_waiting_for_the_host_ends_the_default_lease_and_more_replicas_do_not(swarm):
    deploy(swarm, db=database())
    assert "has had one writer" in deploy(swarm, "deploy --accept-losses", db=database(deploy={"replicas": 2}))
    deploy(swarm, db=database())
    assert lease_of(swarm) == "60s"
    swarm.shoal("service update --stateful shop_db")
    assert lease_of(swarm) is None


def in_subpath(subpath):
    return database(volumes=[{"type": "volume", "source": "data", "target": "/data", "volume": {"subpath": subpath}}])


def deploy_project(swarm, name, services, volumes, options=""):
    Path("compose.yaml").write_text(json.dumps({"name": name, "services": services, "volumes": volumes}))
    return swarm.shoal(f"deploy --resolve-image never {options}", fails=None)


def test_a_node_with_a_lease_is_removed_only_once_that_has_ended(swarm):
    witness = Witness(swarm)
    deploy(swarm, "deploy", db=database())
    lost = cut_off_writer(swarm)
    swarm.pass_seconds(18)
    assert "still has a lease" in swarm.shoal(f"node rm {lost.name}", fails=True)
    until_replaced(swarm, lost)
    swarm.shoal(f"node rm {lost.name}")
    assert not witness.overlaps


def test_a_global_task_waits_until_its_node_has_the_definition_of_an_external_volume(swarm):
    define_on(swarm)
    deploy(swarm, "deploy", volume=EXTERNAL, db=database(deploy={"mode": "global"}))
    added = swarm.add_host()
    swarm.pass_seconds(20)
    assert added not in writers(swarm)
    assert "from shared storage" in swarm.shoal("status", fails=None)
    define_on(swarm, added)
    swarm.pass_seconds(90)
    assert added in writers(swarm)


def test_a_job_stays_off_the_disk_of_a_database_that_waits_for_its_node(swarm):
    nightly = database(labels={"shoal.schedule": "* * * * *"}, variables=["EXITS=yes"])
    deploy(swarm, "deploy", db=database(labels={"shoal.stateful": "true"}), nightly=nightly)
    (lost,) = swarm.places("shop_db")
    swarm.cut_off(lost)
    for _ in range(600):
        swarm.pass_seconds(0.25)
        assert writers(swarm) == [lost]


def test_a_service_that_is_renamed_with_its_volume_never_runs_beside_the_old_one(swarm):
    deploy_project(swarm, "shop", {"db": database(variables=["STOPS_IN=8"])}, {"data": NFS})
    renamed = {"postgres": database(volumes=["pgdata:/data"])}
    assert "two writers" in deploy_project(swarm, "shop", renamed, {"pgdata": NFS}, "--prune=false")
    beside_old = []
    swarm.world.witness.started = lambda run: beside_old.append(bool(swarm.places("shop_db")))
    deploy_project(swarm, "shop", renamed, {"pgdata": NFS}, "--prune --accept-losses")
    assert beside_old == [False]


def test_an_existing_service_is_not_changed_to_the_export_of_another_stack(swarm):
    other_export = {"driver_opts": {**NFS["driver_opts"], "device": ":/other"}}
    deploy_project(swarm, "shop", {"db": database()}, {"data": NFS})
    deploy_project(swarm, "blog", {"db": database()}, {"data": other_export})
    assert "two writers" in deploy_project(swarm, "blog", {"db": database(volumes=["new:/data"])}, {"new": NFS})


def test_separate_subpaths_of_an_export_are_separate_data(swarm):
    deploy_project(swarm, "shop", {"db": in_subpath("db"), "queue": in_subpath("queue")}, {"data": NFS})
    assert waits(swarm)
    assert waits(swarm, "shop_queue")
    assert "two writers" in deploy_project(swarm, "blog", {"db": in_subpath("db/blog")}, {"data": NFS})
    deploy_project(swarm, "blog", {"db": in_subpath("blog")}, {"data": NFS})
    assert swarm.places("blog_db")
