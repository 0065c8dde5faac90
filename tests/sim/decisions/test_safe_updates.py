"""How a service with clients is updated if its file doesn't say, and which port its route reaches."""

import json

import pytest

from shoal.client.connection import Client
from tests.sim.decisions.project import answers, site, watching


def release(swarm, web, *, fails=False):
    swarm.journal.clear()
    return swarm.deploy("shop", json.dumps({"services": {"web": web}, "volumes": {"data": {}}}), fails=fails)


def seconds_of(swarm, web):
    began_at = swarm.world.loop.now
    release(swarm, web)
    return swarm.world.loop.now - began_at


@pytest.mark.parametrize(
    ("settings", "first", "returns"),
    [
        ({}, "+", True),
        ({"volumes": ["data:/data"]}, "-", True),
        ({"ports": [{"mode": "host", "host_ip": "0.0.0.0", "published": 81, "target": 80}]}, "-", True),
        ({"deploy": {"update_config": {"monitor": "10s"}}}, "+", True),
        ({"deploy": {"update_config": {"order": "stop-first"}}}, "-", True),
        ({"deploy": {"update_config": {"order": "stop-first", "failure_action": "pause"}}}, "-", False),
    ],
)
def test_the_order_and_the_way_back(swarm, settings, first, returns):
    release(swarm, site(1, **settings))
    release(swarm, site(2, flaw="crash:1", **settings), fails=True)
    assert swarm.journal[0] == f"{first}shop_web.1"
    swarm.pass_seconds(20)
    assert (answers(swarm) == [1]) is returns


def test_a_service_that_stack_deploy_has_created_guards_its_hotfixes(swarm):
    release(swarm, site(1))
    release(swarm, site(2))
    swarm.journal.clear()
    assert "rolled back" in swarm.shoal("service update --env-add FLAW=crash:1 shop_web", fails=True)
    assert swarm.journal[0] == "+shop_web.1"
    assert "UpdateConfig" not in Client().get("/services/shop_web")["Spec"]


@pytest.mark.parametrize(("deploy", "count"), [({"replicas": 3}, 3), ({"mode": "global"}, 4)])
def test_replicas_share_one_trial_and_the_traffic_then_switches_at_once(swarm, deploy, count):
    release(swarm, site(1, deploy=deploy))
    with watching(swarm) as seen:
        assert 5 < seconds_of(swarm, site(2, deploy=deploy)) < 8
    assert all(len(set(releases)) == 1 for _, releases in seen)
    assert answers(swarm) == [2] * count
    with watching(swarm) as seen:
        release(swarm, site(3, flaw="crash:4", deploy=deploy), fails=True)
    assert min(len(releases) for _, releases in seen) >= count - 1
    assert len(swarm.places("shop_web")) == count


def test_nodes_that_are_short_of_memory_go_one_by_one(swarm):
    release(swarm, site(1, deploy={"replicas": 3}))
    for host in swarm.hosts.values():
        host.engine.has_spare_memory = lambda: False
    assert seconds_of(swarm, site(2, deploy={"replicas": 3})) > 10
    assert answers(swarm) == [2, 2, 2]


@pytest.mark.parametrize("replicas", [3, 4])
def test_full_nodes_stop_the_old_task_first(swarm, replicas):
    memory_bytes = swarm.get("/nodes")[0]["Description"]["Resources"]["MemoryBytes"]
    deploy = {"replicas": replicas, "resources": {"reservations": {"memory": str(memory_bytes * 2 // 3)}}}
    release(swarm, site(1, deploy=deploy))
    release(swarm, site(2, deploy=deploy))
    assert answers(swarm) == [2] * replicas


@pytest.mark.parametrize("check", [{}, {"healthcheck": {"test": "true", "interval": "1s"}}])
@pytest.mark.parametrize("number", [1, 2])
def test_a_mistyped_port_never_gets_traffic(swarm, check, number):
    release(swarm, site(1, **check))
    with watching(swarm) as seen:
        assert "port 3000 (it listens on 80)" in release(swarm, site(number, routed_to=3000, **check), fails=True)
    assert all(releases == [1] for _, releases in seen)


def test_a_site_with_data_is_not_left_at_a_mistyped_port(swarm):
    data = {"volumes": ["data:/data"]}
    release(swarm, site(1, **data))
    assert "listens on 80, not on 3000" in release(swarm, site(1, routed_to=3000, **data), fails=True)
    assert not swarm.journal
    with watching(swarm) as seen:
        release(swarm, site(2, routed_to=3000, **data), fails=True)
    gap = [at for at, releases in seen if not releases]
    # a gateway holds requests for longer
    assert gap[-1] - gap[0] < 15
    assert answers(swarm) == [1]


def test_a_corrected_port_ends_the_finding_and_is_then_guarded(swarm):
    swarm.deploy("shop", json.dumps({"services": {"web": site(1, routed_to=3000)}}), "")
    swarm.pass_seconds(3)
    (finding,) = (each for each in swarm.findings() if each.kind == "route")
    assert "it listens on 80" in finding.text
    swarm.journal.clear()
    swarm.shoal(finding.remedy.split("`")[1].removeprefix("shoal "))
    assert (answers(swarm), swarm.journal) == ([1], [])
    assert not [each for each in swarm.findings() if each.kind == "route"]
    release(swarm, site(2, routed_to=4000), fails=True)
    assert answers(swarm) == [1]


def test_without_a_label_the_route_follows_the_only_open_port(swarm):
    for number, port in enumerate((8000, 8000, 9000)):
        seconds = seconds_of(swarm, site(number, port=port, routed_to=None))
        assert answers(swarm) == [number]
        assert (seconds > 10) is (port == 9000)
