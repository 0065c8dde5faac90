"""The ranges of a node's network beside routes that come and go."""

import ipaddress
import json

import pytest

from tests.system.network.testbed import CLIENT_ADDRESS, HOST_ADDRESS, host_port, run

pytestmark = [pytest.mark.root, pytest.mark.ci]


def routes(place):
    return json.loads(run("ip", "-n", place.host, "-j", "route").stdout)


def add_network(place, name, address):
    """A bridge with an address, as another program makes it."""
    run("ip", "-n", place.host, "link", "add", name, "type", "bridge")
    run("ip", "-n", place.host, "addr", "add", address, "dev", name)
    run("ip", "-n", place.host, "link", "set", name, "up")


def from_outside(place, number):
    return {answer.split()[0] for answer in place.ask(place.client_path, "tcp", HOST_ADDRESS, number)}


def test_the_range_is_seen_by_those_who_heed_on_link_routes_only(place):
    driver = place.drive()
    driver.attach("task-a")
    link = next(name for name in place.links(place.host_path) if name.startswith("ingh-"))
    shown = [route["dst"] for route in routes(place) if route["dev"] == link and route.get("scope") == "link"]
    assert "172.17.0.0/16" in shown


def test_a_range_that_another_takes_is_left_and_containers_go_on(place):
    driver = place.drive()
    before = driver.attach("task-a", host_ports=[host_port("tcp", 8080, 80)])
    place.serve(before["path"], "task-a")
    place.serve(place.client_path, "outside")
    driver.kill()
    add_network(place, "br-docker", "172.17.0.1/16")
    add_network(place, "br-vpn", "172.31.255.2/24")
    driver = place.drive()
    link = next(name for name in place.links(place.host_path) if name.startswith("ingh-"))
    assert "10.255.255.0/30" in [route["dst"] for route in routes(place) if route["dev"] == link]
    assert "172.17.0.1" not in run("ip", "-n", place.host, "addr", "show", link).stdout
    after = driver.attach("task-b", host_ports=[host_port("tcp", 8081, 80)])
    place.serve(after["path"], "task-b")
    address = ipaddress.ip_interface(after["addresses"][-1]).ip
    assert not any(address in ipaddress.ip_network(network) for network in ("172.17.0.0/16", "172.31.255.0/24"))
    assert driver.attach("task-a", host_ports=[host_port("tcp", 8080, 80)])["addresses"] == before["addresses"]
    assert (from_outside(place, 8080), from_outside(place, 8081)) == ({"task-a"}, {"task-b"})
    for path in (before["path"], after["path"]):
        assert {answer.split()[0] for answer in place.ask(path, "tcp", CLIENT_ADDRESS, 80)} == {"outside"}
