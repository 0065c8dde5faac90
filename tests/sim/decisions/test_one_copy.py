"""A volume with one copy keeps it, whichever client changes its service or removes its node."""

import pytest

from tests.sim.decisions.project import DATA, deploy, service

MOUNT = "--mount src=data,dst=/data"
LIMIT = {"placement": {"max_replicas_per_node": 1}}
HOST_PORT = {"ports": [{"target": 80, "published": 80, "mode": "host"}]}


def test_scaling_keeps_the_one_copy_and_its_replicas_wait_for_it(swarm):
    home = swarm.database()
    swarm.shoal("service scale db=3")
    assert swarm.places("db") == [home] * 3
    home.power_off()
    swarm.pass_seconds(120)
    assert not swarm.places("db")


def test_a_service_that_was_created_with_several_replicas_spreads_as_in_docker(swarm):
    swarm.start("cache", MOUNT, replicas=2)
    swarm.shoal("service scale cache=1")
    swarm.shoal("service update --replicas 3 --replicas-max-per-node 1 cache")
    assert len(set(swarm.places("cache"))) == 3


def test_scaling_against_a_limit_is_refused_unless_copies_are_accepted(swarm):
    home = swarm.database("--replicas-max-per-node 1")
    assert "volume data has one copy" in swarm.shoal("service scale db=2", fails=True)
    assert swarm.places("db") == [home]
    swarm.shoal("service update --replicas 2 --label-add shoal.stateful=false db")
    assert len(set(swarm.places("db"))) == 2


@pytest.mark.parametrize(("settings", "more"), [(LIMIT, {}), ({}, HOST_PORT)])
@pytest.mark.parametrize("is_reader", [False, True])
def test_a_deployment_whose_placement_splits_a_volume_is_refused(swarm, settings, more, is_reader):
    volumes = ["data:/data:ro"] if is_reader else ["data:/data"]
    web = service(1, deploy=settings | {"replicas": 2}, volumes=volumes, **more)
    writers = {"writer": service(1, **DATA)} if is_reader else {}
    assert "volume shop_data has one copy" in deploy(swarm, fails=True, web=web, **writers)
    assert swarm.get("/services") == []


def test_a_preference_splits_no_volume(swarm):
    preference = {"placement": {"preferences": [{"spread": "node.labels.zone"}]}}
    deploy(swarm, web=service(1, deploy=preference | {"replicas": 3}, **DATA))
    assert len(set(swarm.places("shop_web"))) == 1


def test_a_service_that_is_spread_already_can_be_deployed(swarm):
    flags = "--label com.docker.stack.namespace=shop --mount src=shop_data,dst=/data --replicas-max-per-node 1"
    swarm.start("shop_web", flags, replicas=2)
    deploy(swarm, web=service(2, deploy=LIMIT | {"replicas": 2}, **DATA))
    assert len(set(swarm.places("shop_web"))) == 2


def test_shared_storage_is_protected_for_every_client(swarm):
    options = "volume-opt=type=nfs,volume-opt=device=:/db,volume-opt=o=addr=10.0.0.9"
    home = swarm.start("db", f"{MOUNT},{options}")
    swarm.shoal("service update --env-add A=b db")
    (home,) = swarm.places("db")
    swarm.cut_off(home)
    swarm.pass_seconds(300)
    assert swarm.places("db") == [home]


def lose(swarm, host):
    host.power_off()
    swarm.pass_seconds(60)


@pytest.mark.parametrize("is_service_removed", [False, True])
def test_a_node_with_the_only_copy_is_removed_only_by_force(swarm, is_service_removed):
    home = swarm.database()
    if is_service_removed:
        swarm.shoal("service rm db")
    lose(swarm, home)
    assert "the only copy of volume data" in swarm.shoal(f"node rm {home.name}", fails=True)
    swarm.shoal(f"node rm --force {home.name}")


@pytest.mark.parametrize("why", ["drained", "restored", "shoal.replaceable=/data", "shoal.stateful=false"])
def test_a_node_whose_data_nobody_misses_is_removed_without_force(swarm, why):
    home = swarm.database(f"--label {why}" if "=" in why else "", is_backed_up=why == "restored")
    if why == "drained":
        swarm.shoal(f"node drain --wait {home.name}")
    lose(swarm, home)
    if why == "restored":
        other = next(name for name in ("h2", "h3") if name != home.name)
        swarm.shoal(f"volume restore --node {other} data")
    swarm.shoal(f"node rm {home.name}")


@pytest.mark.parametrize("label", ["shoal.stateful=maybe", "shoal.stateful.failover=soon", "shoal.depends-on=:"])
def test_a_bad_label_is_refused_before_any_protection(swarm, label):
    flags = f"-d --no-resolve-image --name db {MOUNT},volume-driver=disk --label {label}"
    assert label.partition("=")[0] in swarm.shoal(f"service create {flags} busybox", fails=True)
