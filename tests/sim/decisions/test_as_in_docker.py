"""What people who come from Docker expect, or are told."""

import socket

import pytest

from tests.sim.decisions.project import deploy, service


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
