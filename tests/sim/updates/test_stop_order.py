"""Services that stop together do so in the reverse order of `depends_on`."""

import asyncio
import json
from itertools import pairwise

import pytest

from shoal.cli.containers import stopping
from shoal.core.tasks.stop_order import stop_rounds
from shoal.errors import InvalidArgument
from tests.sim.cluster.engine import slot_of

ON_H2 = {"placement": {"constraints": ["node.hostname==h2"]}}


def service(stops_in, *needed):
    environment = [f"STOPS_IN={stops_in}"]
    return {"image": "busybox", "environment": environment, "depends_on": needed, "deploy": ON_H2}


def deploy_shop(swarm):
    services = {"db": service(0.1), "pool": service(2, "db"), "worker": service(8, "pool")}
    swarm.deploy("shop", json.dumps({"services": services}))
    return {slot_of(run): run for run in swarm.hosts["h2"].engine.runs.values()}


def assert_in_order(swarm, runs, *names):
    ordered = [runs[f"shop_{name}.1"] for name in names]
    swarm.until(lambda: all(run.ended_at for run in ordered))
    for dependent, needed in pairwise(ordered):
        assert dependent.ended_at <= needed.told_at < dependent.ended_at + 30


@pytest.mark.parametrize(
    "line",
    [
        "stop shop_db shop_pool shop_worker",
        "restart shop_db shop_pool shop_worker",
        "service scale -d shop_db=0 shop_pool=0 shop_worker=0",
        "service rm shop_db shop_pool shop_worker",
        "stack rm shop",
        "node update --availability drain h2",
    ],
)
def test_a_service_stops_after_those_that_depend_on_it(swarm, line):
    runs = deploy_shop(swarm)
    swarm.shoal(line)
    assert_in_order(swarm, runs, "worker", "pool", "db")


@pytest.mark.parametrize("line", ["stop shop_db shop_worker", "service scale -d shop_db=0 shop_worker=0"])
def test_the_order_leads_through_a_service_that_goes_on(swarm, line):
    runs = deploy_shop(swarm)
    swarm.shoal(line)
    assert_in_order(swarm, runs, "worker", "db")


def test_services_that_are_pruned_together(swarm):
    runs = deploy_shop(swarm)
    swarm.deploy("shop", json.dumps({"services": {"other": service(1)}}), "--wait --prune")
    assert_in_order(swarm, runs, "worker", "pool", "db")


def test_a_database_goes_on_waiting_under_a_new_leader(swarm):
    swarm.promote("h3", "h4")
    runs = deploy_shop(swarm)
    swarm.shoal("service scale -d shop_db=0 shop_worker=0")
    swarm.pass_seconds(1)
    swarm.change_leader()
    assert_in_order(swarm, runs, "worker", "db")


def test_a_host_that_shuts_down(swarm):
    runs = deploy_shop(swarm)
    swarm.hosts["h2"].shut_down()
    assert_in_order(swarm, runs, "worker", "pool", "db")


def test_a_database_stays_reachable_while_it_waits(swarm):
    deploy_shop(swarm)
    swarm.shoal("service scale -d shop_db=0 shop_worker=0")
    swarm.pass_seconds(5)
    network = swarm.world.elected().leader.dispatcher._feed.network()
    services = network.full_update(swarm.get("/networks/shop_default")["Id"]).services
    assert [each.endpoints[0].serving for each in services if "db" in each.names] == [True]


def test_a_dependent_that_never_ends_is_not_awaited_for_ever(swarm):
    runs = deploy_shop(swarm)
    engine = swarm.hosts["h2"].engine
    stop = engine.stop

    async def stuck_stop(container_id, overtime):
        await (asyncio.Future() if container_id == runs["shop_worker.1"].container_id else stop(container_id))

    engine.stop = stuck_stop
    swarm.shoal("service scale -d shop_db=0 shop_worker=0")
    swarm.until(lambda: runs["shop_db.1"].ended_at)
    assert runs["shop_worker.1"].ended_at is None


def test_a_cycle_stops_together():
    needs = {"a": "b", "b": "a,c", "web": "a"}
    rounds = stop_rounds(
        ["c", "b", "a", "web"], lambda name: {"shoal.depends-on": needs[name]} if name in needs else {}
    )
    assert rounds == [["web"], ["b", "a"], ["c"]]


def test_a_worker_that_cannot_be_stopped_keeps_its_database(swarm, monkeypatch):
    def refuse(spec, stopped=stopping._stopped):
        if spec["Name"] == "shop_worker":
            raise InvalidArgument("it scales by load")
        return stopped(spec)

    runs = deploy_shop(swarm)
    monkeypatch.setattr(stopping, "_stopped", refuse)
    assert "shop_db keeps running" in swarm.shoal("stop shop_db shop_pool shop_worker", fails=True)
    swarm.pass_seconds(30)
    assert not any(run.ended_at for run in runs.values())
