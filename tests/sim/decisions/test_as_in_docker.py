"""What people who come from Docker expect, or are told."""

import socket

import pytest

from shoal.client.connection import Client
from tests.sim.decisions.project import deploy, service

FURTHER = "further than with Docker"


def host_names(swarm, name):
    hosts = swarm.until(lambda: swarm.places(name))
    return {run.config.hostname for host in hosts for run in host.engine.runs.values()}


@pytest.mark.parametrize(
    ("flags", "expected"),
    [("", socket.gethostname()), ("--mode global-job", socket.gethostname()), ("--hostname {{.Service.Name}}", "a")],
    ids=["service", "job", "template"],
)
def test_a_task_in_the_hosts_network_has_its_name_unless_it_has_its_own(swarm, flags, expected):
    swarm.create("a", f"--network host {flags}")
    assert host_names(swarm, "a") == {expected}


def test_a_project_in_the_hosts_network_has_its_name(swarm):
    deploy(swarm, a=service(1, network_mode="host"))
    assert host_names(swarm, "shop_a") == {socket.gethostname()}


def test_the_hosts_network_keeps_its_name_servers_beside_another_network(swarm):
    swarm.shoal("network create -d overlay net")
    swarm.create("a", "--network host --network net")
    (host,) = swarm.until(lambda: swarm.places("a"))
    assert [run.config.resolver_address for run in host.engine.runs.values()] == [""]


def test_peers_are_the_living_nodes_on_a_network(swarm):
    def peers(network):
        return [peer["IP"] for peer in swarm.get(f"/networks/{network}")["Peers"]]

    swarm.shoal("network create -d overlay net")
    assert "Peers" not in swarm.get("/networks/net")
    swarm.start("a", "--network net", replicas=2)
    lost, left = swarm.places("a")
    assert peers("net") == [lost.address, left.address]
    lost.power_off()
    swarm.pass_seconds(10)
    assert lost.address not in peers("net")


def update(swarm, flags, seconds=30):
    swarm.shoal(f"service update -d --no-resolve-image {flags} a")
    swarm.pass_seconds(seconds)


def send_again(swarm):
    """As `docker stack deploy` does."""
    Client().change("/services/a", lambda spec: spec, always=True)


@pytest.mark.parametrize("command", ["service rollback -d a", "service update -d --rollback a"])
def test_a_rollback_over_an_unchanged_update_warns(swarm, command):
    swarm.start("a")
    update(swarm, "--env-add V=2")
    journal = list(swarm.journal)
    send_again(swarm)
    swarm.change_leader()
    swarm.pass_seconds(30)
    assert swarm.journal == journal
    printed = swarm.shoal(command)
    assert f"revision 1, {FURTHER}, which would leave it as it is" in printed
    swarm.pass_seconds(30)
    assert FURTHER not in swarm.shoal(printed.split("`")[1].removeprefix("shoal "))
    assert "V=2" in swarm.get("/services/a")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]


def test_a_rollback_like_dockers_does_not_warn(swarm):
    swarm.start("a")
    update(swarm, "--env-add V=2")
    send_again(swarm)
    update(swarm, "--env-add V=3")
    for _ in range(2):
        assert FURTHER not in swarm.shoal("service rollback a")
        swarm.pass_seconds(30)


def test_a_rollback_over_a_failed_release_warns(swarm):
    swarm.start("a")
    update(swarm, "--env-add FLAW=crash:1")
    update(swarm, "--env-rm FLAW --env-add V=3")
    assert f"revision 1, {FURTHER}, which would return to revision 2" in swarm.shoal("service rollback -d a")


def test_a_rollback_of_what_the_last_deployment_left_alone_warns(swarm):
    for db, web in ((1, 1), (2, 1), (2, 2)):
        deploy(swarm, db=service(db), web=service(web))
        swarm.pass_seconds(30)
    assert FURTHER in swarm.shoal("service rollback -d shop_db")
    assert FURTHER not in swarm.shoal("service rollback -d shop_web")
