"""A route's port is never a lucky guess."""

import pytest

from tests.sim.decisions.project import DATA, deploy, site


def server(release, first, second, seconds, *variables, routed_to=None, **settings):
    spec = site(release, port=first, routed_to=routed_to, **settings)
    spec["environment"] += [f"SECOND_PORT={second}", f"SECOND_IN={seconds}", *variables]
    return spec


def routed_ports(swarm):
    return [target.port for route in swarm.hosts["h1"].kernel.gateway.routes.values() for target in route.targets]


@pytest.mark.parametrize("seconds", [0, 3, 60])
def test_a_port_of_another_protocol_is_never_chosen(swarm, seconds):
    deploy(swarm, git=server(1, 22, 3000, seconds, "NO_HTTP=22"))
    assert routed_ports(swarm) == [3000]
    swarm.pass_seconds(60)
    swarm.world.probed.clear()
    swarm.pass_seconds(300)
    assert swarm.world.probed == []


@pytest.mark.parametrize("seconds", [0, 3])
def test_two_ports_that_answer_fail_the_deployment(swarm, seconds):
    # a release that has failed decides nothing for the next
    for release in (1, 1, 2):
        printed = deploy(swarm, web=server(release, 9100, 3000, seconds), fails=True)
        assert "ports 3000, 9100 answer HTTP: set shoal.https.port" in printed
    deploy(swarm, web=server(2, 9100, 3000, seconds, routed_to=3000))
    assert routed_ports(swarm) == [3000]


def test_a_later_second_port_is_a_finding_until_the_label_decides(swarm):
    deploy(swarm, web=server(1, 3000, 9100, 30))
    for release in (2, 3):
        swarm.pass_seconds(60)
        assert "leads to port 3000, which is a guess: ports 3000, 9100" in swarm.shoal("status", fails=None)
        # the live release decides
        deploy(swarm, web=server(release, 9100, 3000, 0))
        assert routed_ports(swarm) == [3000]
    swarm.shoal("service update --https-port 3000 shop_web")
    assert "guess" not in swarm.shoal("status", fails=None)


@pytest.mark.parametrize(("port", "routed_to"), [(80, None), (3000, 3000)])
def test_nothing_is_asked_if_the_port_is_known(swarm, port, routed_to):
    deploy(swarm, web=server(1, port, 9100, 0, routed_to=routed_to))
    assert (routed_ports(swarm), swarm.world.probed) == ([port], [])


def test_a_correction_is_judged_by_what_listens_now(swarm):
    deploy(swarm, git=server(1, 22, 3000, 8, routed_to=22, **DATA))
    swarm.pass_seconds(5)
    assert "not on 3001" in deploy(swarm, git=server(1, 22, 3000, 8, routed_to=3001, **DATA), fails=True)
    deploy(swarm, git=server(1, 22, 3000, 8, routed_to=3000, **DATA))
    assert routed_ports(swarm) == [3000]
