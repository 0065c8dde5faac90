"""`shoal deploy` keeps the files of an anonymous volume, or deploys nothing, unless the file gives them up."""

from pathlib import Path

import pytest

from tests.sim.decisions import shared_storage as storage
from tests.sim.decisions.project import deploy, releases_of, service, write

ON_H1, ON_H2 = ({"placement": {"constraints": [f"node.hostname=={host}"]}} for host in ("h1", "h2"))
REPLICAS = {"replicas": 2}


def app(release, settings, volumes=("/data",), **more):
    return service(release, deploy=settings, volumes=volumes, **more)


def reserving(memory):
    return {"resources": {"reservations": {"memory": memory}}}


def volumes_at(swarm, target):
    configs = (host.engine.get(each).config for host in swarm.hosts.values() for each in host.engine.runs)
    return {mount.source for config in configs for mount in config.mounts if mount.target == target}


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (REPLICAS, REPLICAS),
        ({}, REPLICAS),
        ({}, {"update_config": {"order": "start-first"}}),
        (ON_H1, ON_H2),
    ],
)
def test_an_update_that_would_lose_the_files_needs_the_label(swarm, before, after):
    deploy(swarm, app=app(1, before), other=service(1))
    volumes = volumes_at(swarm, "/data")
    deploy(swarm, app=app(1, before), other=service(2))
    for flags in ("--dry-run", ""):
        assert "would lose the files at /data" in deploy(swarm, flags, fails=True, app=app(3, after), other=service(3))
    swarm.pass_seconds(30)
    assert (volumes_at(swarm, "/data"), releases_of(swarm, "other")) == (volumes, [2])
    deploy(swarm, app=app(3, after | {"labels": {"shoal.backup.skip": "/data"}}), other=service(3))
    assert set(releases_of(swarm, "app")) == {3}
    assert not volumes & volumes_at(swarm, "/data")


@pytest.mark.parametrize(
    "change",
    [
        {"settings": {"mode": "global"}},
        {"settings": reserving("5G")},
        {"settings": {"placement": {"max_replicas_per_node": 1}}},
        {"settings": {}, "ports": [{"target": 80, "published": 80, "mode": "host"}]},
    ],
)
def test_a_task_that_is_alone_on_its_node_keeps_its_files(swarm, change):
    deploy(swarm, app=app(1, **change))
    volumes = volumes_at(swarm, "/data")
    for release, flaw in ((2, ""), (3, "crash:1"), (4, "")):
        deploy(swarm, fails=bool(flaw), app=app(release, flaw=flaw, **change))
        assert volumes_at(swarm, "/data") == volumes
    assert set(releases_of(swarm, "app")) == {4}


@pytest.mark.parametrize("mount", ["data:/more", "/srv/more:/more"])
def test_the_first_named_data_is_created_beside_the_files(swarm, mount):
    deploy(swarm, app=app(1, ON_H2))
    (volume,) = volumes_at(swarm, "/data")
    deploy(swarm, app=app(2, {}, ["/data", mount]))
    assert (volumes_at(swarm, "/data"), releases_of(swarm, "app")) == ({volume}, [2])


@pytest.mark.parametrize(
    ("command", "after"),
    [
        ("", app(2, {}, ["/data", "data:/more"])),
        ("", app(2, {}, ["/data", "data:/more:ro"])),
        ("", app(2, reserving("5G"))),
        ("node update --availability pause h2", app(2, {})),
    ],
)
def test_whatever_sends_the_task_to_another_node_is_refused(swarm, command, after):
    others = {"db": app(1, ON_H1, ["data:/db"]), "large": service(1, deploy=ON_H2 | reserving("5G"))}
    deploy(swarm, app=app(1, ON_H2), **others)
    volumes = volumes_at(swarm, "/data")
    if command:
        swarm.shoal(command)
    assert "would lose" in deploy(swarm, fails=True, app=after, **others)
    assert "without its files" in swarm.shoal("stack deploy --resolve-image never --wait shop")
    assert volumes_at(swarm, "/data") != volumes


def test_the_files_outlast_a_leader_but_no_task_waits_for_a_dead_host(swarm):
    swarm.promote("h2", "h3")
    deploy(swarm, app=app(1, {"placement": {"constraints": ["node.hostname==h4"]}}))
    volumes = volumes_at(swarm, "/data")
    swarm.change_leader()
    deploy(swarm, app=app(2, {}))
    assert volumes_at(swarm, "/data") == volumes
    swarm.cut_off(swarm.hosts["h4"])
    swarm.until(lambda: volumes_at(swarm, "/data") - volumes)
    deploy(swarm, app=app(3, {}))
    assert 3 in releases_of(swarm, "app")


def test_new_data_of_a_secret_counts_as_an_update(swarm):
    Path("key").write_text("one")
    deploy(swarm, app=app(1, REPLICAS, secrets=["key"]))
    Path("key").write_text("two")
    assert "would lose" in deploy(swarm, fails=True, app=app(1, REPLICAS, secrets=["key"]))


def test_one_replica_keeps_its_files_in_a_stack_that_another_client_has_created(swarm):
    label = "--label com.docker.stack.namespace=shop"
    swarm.shoal(f"service create --no-resolve-image --name shop_app {label} --mount target=/data busybox")
    (volume,) = volumes_at(swarm, "/data")
    deploy(swarm, app=app(2, {}))
    deploy(swarm, app=app(2, REPLICAS))
    assert volume in volumes_at(swarm, "/data")


@pytest.mark.parametrize("volumes", [["data:/data"], []])
def test_a_file_that_changes_the_mount_gets_the_command_that_copies_the_files(swarm, volumes):
    deploy(swarm, app=app(1, REPLICAS))
    assert "shoal volume import" in deploy(swarm, app=app(1, REPLICAS, volumes))


def test_only_the_volume_that_is_left_behind_is_named(swarm):
    deploy(swarm, app=app(1, {}, ["/data", "/other"]))
    (volume,) = volumes_at(swarm, "/other")
    output = deploy(swarm, app=app(1, {}, ["data:/data", "/other"]))
    assert "without its files at /data" in output
    assert "without its files at /other" not in output
    assert volumes_at(swarm, "/other") == {volume}


def test_stack_deploy_and_a_rollback_only_warn(swarm):
    deploy(swarm, app=app(1, REPLICAS))
    write(app=app(2, REPLICAS))
    assert "without its files at /data" in swarm.shoal("stack deploy --resolve-image never --wait shop")
    assert "without its files at /data" in swarm.shoal("rollback")
    assert releases_of(swarm, "app") == [1, 1]


@pytest.mark.parametrize("cause", ["drain", "shutdown", "power cut"])
@pytest.mark.parametrize("is_needed", [True, False])
def test_a_task_that_leaves_its_files_on_another_node_says_so(swarm, cause, is_needed):
    labels = {} if is_needed else {"shoal.backup.skip": "/data"}
    deploy(swarm, app=app(1, {"placement": {"constraints": ["node.role==worker"]}, "labels": labels}))
    (host,) = swarm.places("shop_app")
    if cause == "drain":
        swarm.shoal(f"node drain --wait {host.name}")
    elif cause == "shutdown":
        host.shut_down()
    else:
        host.power_off()
    swarm.until(lambda: set(swarm.places("shop_app")) - {host})
    swarm.pass_seconds(5)
    notice = f"without the files of its anonymous volume at /data, which were on node {host.name}"
    assert (notice in swarm.shoal("service ps --no-trunc shop_app")) == is_needed
    assert (notice in swarm.shoal("status", fails=None)) == is_needed


def test_a_database_on_shared_storage_has_lost_no_data_with_its_cache(swarm):
    storage.deploy(swarm, volume=storage.NFS, db=storage.database(volumes=["/cache", "data:/data"]))
    (host,) = swarm.places("shop_db")
    swarm.shoal(f"node update --availability drain {host.name}")
    swarm.until(lambda: set(swarm.places("shop_db")) - {host})
    assert "started without" not in swarm.shoal("service ps --no-trunc shop_db")


@pytest.mark.parametrize(("settings", "when"), [({}, "changes its node"), (REPLICAS, "whenever it is replaced")])
def test_the_files_are_a_risk_before_and_after_they_are_lost(swarm, settings, when):
    def risks():
        return [finding.text for finding in swarm.findings() if finding.cause == "anonymous-data"]

    deploy(swarm, app=app(1, settings))
    (risk,) = risks()
    assert "/data" in risk
    assert when in risk
    swarm.shoal(f"node drain --wait {swarm.places('shop_app')[0].name}")
    swarm.shoal("service update --force shop_app")
    assert risks() == [risk]
    deploy(swarm, app=app(1, settings | {"labels": {"shoal.backup.skip": "/data"}}))
    assert not risks()


def test_a_mount_never_hides_another(swarm):
    mounts = "--mount src=a,dst=/data --mount src=b,dst=/data/"
    assert "duplicate mount point: /data" in swarm.shoal(f"service create -d --name app {mounts} busybox", fails=True)
