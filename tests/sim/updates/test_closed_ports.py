"""Traffic is withheld from a task that waits for a port only while another task serves."""

import pytest

from shoal.model.objects import Service
from tests.sim.decisions.project import answers, deploy, site

BOTH = "-p 8080:80 -p 8443:443 -e PORT=80 -e SECOND_PORT=443 -e LISTENS_IN=0.1 -e RELEASE=1"


def releases_behind(swarm, published_port):
    """Return the releases to which h1 sends the visitors of a port."""
    ports = swarm.hosts["h1"].kernel.ingress.ports
    task_ids = {each.task_id for port in ports if port.published_port == published_port for each in port.backends}
    runs = [run for host in swarm.hosts.values() for run in host.engine.runs.values() if run.task_id in task_ids]
    return sorted(1 if "RELEASE=1" in run.config.env else 2 for run in runs)


def close_a_port(swarm, flags=""):
    swarm.shoal(f"service update -d --no-resolve-image --env-rm SECOND_PORT --env-add RELEASE=2 {flags} web")
    swarm.pass_seconds(30)


def message(swarm):
    return swarm.store.view.by_name(Service, "web").update_status.message


def test_the_open_port_keeps_answering_and_the_closed_one_is_named(swarm):
    swarm.start("web", BOTH)
    close_a_port(swarm)
    assert releases_behind(swarm, 8080) == [2]
    assert "update in progress" in message(swarm)
    assert "port 443" in message(swarm)
    swarm.change_leader()
    swarm.pass_seconds(600)
    assert "paused" in message(swarm)
    assert releases_behind(swarm, 8080) == [2]
    status = swarm.shoal("status", fails=True)
    assert "port 443" in status
    assert "is down" not in status
    swarm.shoal("service update --no-resolve-image --publish-rm 443 web")
    assert releases_behind(swarm, 8080) == [2]


@pytest.mark.parametrize(("flags", "replicas"), [("--update-order start-first", 1), ("", 2)])
@pytest.mark.parametrize("loss", ["host", "task"])
def test_an_older_task_has_the_traffic_until_it_is_lost(swarm, flags, replicas, loss):
    swarm.start("web", f"{BOTH} --replicas-max-per-node 1 --restart-delay 5m {flags}", replicas)
    close_a_port(swarm)
    assert releases_behind(swarm, 8080) == [1]
    hosts = swarm.hosts.values()
    ((host, run),) = ((h, run) for h in hosts for run in h.engine.runs.values() if "RELEASE=1" in run.config.env)
    host.power_off() if loss == "host" else host.engine.exit(run, 1)
    swarm.until(lambda: 2 in releases_behind(swarm, 8080), 30)


def test_an_older_task_on_another_node_is_no_help_if_ports_stay_on_their_node(swarm):
    swarm.create("web", f"{BOTH} --mode global --ingress-policy local")
    swarm.pass_seconds(20)
    close_a_port(swarm)
    assert releases_behind(swarm, 8080) == [1, 1, 1, 2]


def test_a_task_that_is_not_ready_gets_nothing(swarm):
    swarm.start("web", f"{BOTH} -l shoal.ready=check")
    for host in swarm.hosts.values():
        host.engine.passes = lambda _run, _command: False
    close_a_port(swarm)
    assert releases_behind(swarm, 8080) == []
    for host in swarm.hosts.values():
        host.engine.passes = lambda _run, _command: True
    swarm.until(lambda: releases_behind(swarm, 8080) == [2], 10)


def test_a_port_for_udp_does_not_wait_for_tcp(swarm):
    swarm.start("web", "-p 53:53/udp -p 8080:80 -e PORT=80 -e LISTENS_IN=0.1 -e RELEASE=1")
    close_a_port(swarm, "--env-rm PORT")
    assert releases_behind(swarm, 53) == [2]


@pytest.mark.parametrize(("port", "routed"), [(80, [2]), (443, [])])
def test_a_route_leads_only_to_a_port_that_is_open(swarm, port, routed):
    settings = {"ports": ["0.0.0.0:8443:443"], "deploy": {"update_config": {"order": "stop-first"}}}
    first = site(1, **settings)
    first["environment"].append("SECOND_PORT=443")
    deploy(swarm, web=first)
    swarm.shoal(f"service update -d --env-rm SECOND_PORT --env-add RELEASE=2 --env-add PORT={port} shop_web")
    swarm.pass_seconds(30)
    assert answers(swarm) == routed
    assert releases_behind(swarm, 8443) == [2]
    assert any(each.cause == "route-without-tasks" for each in swarm.findings()) is (not routed)


@pytest.mark.parametrize(("addition", "open_ports"), [("", [8080]), ("--publish-add 9191:81", [8080, 9090, 9191])])
def test_a_failed_update_keeps_no_removed_port_open_in_silence(swarm, addition, open_ports):
    flags = "-p 8080:80 -p 9090:81 --env PORT=80 --env SECOND_PORT=81 --env LISTENS_IN=1 --update-order start-first"
    swarm.start("web", f"{flags} --update-failure-action pause")
    swarm.shoal(f"service update --publish-rm 81 {addition} --env-add FLAW=crash:0.5 web", fails=True)
    swarm.pass_seconds(30)
    ports = swarm.hosts["h1"].kernel.ingress.ports
    assert [port.published_port for port in ports] == open_ports
    assert ports[0].backends
    assert ("still answer at port 9090" in swarm.shoal("status", fails=True)) == bool(addition)
