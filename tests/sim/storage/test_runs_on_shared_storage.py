"""What runs once writes to a server's shared storage from that server's host, where their locks and caches agree."""

import pytest

from tests.sim.decisions.project import service
from tests.sim.decisions.shared_storage import (
    EARLIER_LEASE,
    EXTERNAL,
    NFS,
    PLUGIN,
    database,
    define_on,
    deploy,
    writers,
)
from tests.sim.decisions.test_pre_start import step


def nodes_of(swarm, name):
    view = swarm.store.view
    return {task.node_id for task in view.tasks_of_service(view.service_named(name).id) if task.node_id}


@pytest.mark.parametrize("volume", [PLUGIN, NFS, EXTERNAL])
def test_steps_and_migrations_run_on_the_host_of_the_old_task(swarm, volume):
    if volume is EXTERNAL:
        define_on(swarm)
    deploy(swarm, volume=volume, db=database())
    (host,) = writers(swarm)
    db = database(2, pre_start=[step()], depends_on={"migrate": {"condition": "service_completed_successfully"}})
    deploy(swarm, volume=volume, db=db, migrate=database(variables=["EXITS=yes"]))
    assert nodes_of(swarm, "shop_db-pre-start-1") == nodes_of(swarm, "shop_migrate") == {host.node_id}


def test_a_step_waits_for_the_lease_of_a_host_that_is_cut_off(swarm):
    deploy(swarm, volume=NFS, db=database(labels=EARLIER_LEASE))
    (lost,) = writers(swarm)
    swarm.cut_off(lost)
    swarm.pass_seconds(20)
    deploy(swarm, "stack deploy shop", volume=NFS, db=database(2, pre_start=[step()]))
    swarm.until(lambda: nodes_of(swarm, "shop_db-pre-start-1"))
    assert lost not in writers(swarm)


def test_servers_that_share_an_export_are_still_spread(swarm):
    deploy(swarm, volume=NFS, web=database(), worker=database())
    assert len(set(writers(swarm))) == 2


def test_an_updated_server_stays_with_the_job_that_writes_to_its_files(swarm):
    report = service(1, "quit:100", volumes=["data:/data"], deploy={"labels": {"shoal.schedule": "@every 20s"}})
    deploy(swarm, volume=NFS, db=database(), report=report)
    (host,) = swarm.until(lambda: swarm.places("shop_report"))
    deploy(swarm, volume=NFS, db=database(2), report=report)
    assert swarm.places("shop_db") == swarm.places("shop_report") == [host]


@pytest.mark.parametrize("storage", ["volume", "folder"])
@pytest.mark.parametrize("is_allowed", [False, True])
def test_a_job_waits_for_the_paused_host_of_its_server(swarm, storage, is_allowed):
    mounts = ["data:/data"] if storage == "volume" else ["/mnt/nfs/shop:/data"]
    db = database(volumes=mounts, labels={"shoal.stateful.failover": "60s"} if storage == "folder" else {})
    labels = {"shoal.schedule": "@every 60s", "shoal.shared-data": str(is_allowed).lower()}
    deploy(swarm, volume=NFS, db=db, report=service(1, "quit:20", volumes=mounts, deploy={"labels": labels}))
    (host,) = swarm.places("shop_db")
    swarm.shoal(f"node update --availability pause {host.name}")
    swarm.pass_seconds(70)
    assert host.node_id not in nodes_of(swarm, "shop_report")
    assert bool(nodes_of(swarm, "shop_report")) == is_allowed
    if not is_allowed:
        swarm.until(lambda: any("shop_db writes to the same volume" in each.text for each in swarm.findings()), 400)
        swarm.shoal(f"node update --availability active {host.name}")
        assert swarm.until(lambda: swarm.places("shop_report")) == [host]


@pytest.mark.parametrize("replicas", [1, 2])
def test_a_job_waits_for_the_lease_of_a_server_with_a_folder(swarm, replicas):
    mounts = ["/mnt/nfs/shop:/data"]
    job = {"mode": "replicated-job", "replicas": replicas, "labels": {"shoal.schedule": "@yearly"}}
    db = database(volumes=mounts, labels={"shoal.stateful.failover": "120s"})
    deploy(swarm, db=db, report=service(1, "quit:20", volumes=mounts, deploy=job))
    (lost,) = swarm.places("shop_db")
    swarm.cut_off(lost)
    swarm.pass_seconds(30)
    swarm.shoal("service update -d --force shop_report")
    swarm.until(lambda: swarm.places("shop_report"), 200)
    assert lost not in swarm.places("shop_db")
