"""No packet of a container is larger than its host's link allows, and nobody depends on an ICMP error for that."""

import json

import pytest

from tests.system.network.conftest import hosts
from tests.system.network.hosts import endpoint, overlay, service, update
from tests.system.network.test_mesh import PEERS, mesh
from tests.system.network.testbed import host_port, run
from tests.system.network.three_hosts import FAR_CLIENT, NEAR_CLIENT, address_of

__all__ = ["hosts"]
pytestmark = pytest.mark.root

VXLAN_BYTES = 50


def ip(namespace, words):
    return run("nsenter", f"--net={namespace}", "ip", *words.split()).stdout


def link_mtu(namespace):
    return json.loads(ip(namespace, "-j link show eth0"))[0]["mtu"]


def packet_bytes(hosts, namespace, address, port=80):
    return int(hosts.command(namespace, "segment", address, port)[0])


def on_bridge(driver, number):
    """Return the namespace of a container on a new network of one node."""
    networks = [overlay(f"local-{each}", each, vni=0, has_host=True) for each in range(5, number + 1)]
    driver.call("set_local_networks", [update(each) for each in networks])
    link = {"network_id": f"local-{number}", "addresses": [f"10.0.{number}.2/24"]}
    request = {"task_id": f"c{number}", "overlays": [link], "outside": False, "default_network_id": f"local-{number}"}
    return driver.call("attach", request)["path"]


def test_the_way_out_and_host_ports_follow_each_route_even_for_adopted_links(hosts):
    host, driver = hosts.hosts[1].path, hosts.drive(1)
    earlier = [driver.attach("old", host_ports=[host_port("tcp", 8081, 80)])["path"], on_bridge(driver, 5)]
    assert [link_mtu(path) for path in earlier] == [1450, 1500]
    driver.kill()
    ip(host, "link set eth0 mtu 1442")
    ip(host, f"route add {NEAR_CLIENT} dev eth0 mtu 1280")
    driver = hosts.drive(1)
    later = [driver.attach("new")["path"], on_bridge(driver, 6)]
    assert [link_mtu(path) for path in later] == [1442, 1442]
    for path in (hosts.far, hosts.near, earlier[0]):
        hosts.accept(path, 80)
    for client, address, mtu in ((hosts.far, FAR_CLIENT, 1442), (hosts.near, NEAR_CLIENT, 1280)):
        assert {packet_bytes(hosts, path, address) for path in (*earlier, *later)} == {mtu}
        assert packet_bytes(hosts, client, address_of(1), 8081) == mtu
    ip(host, "route del default")
    ip(host, "link set eth0 mtu 1300")
    assert link_mtu(driver.attach("without-default-route")["path"]) == 1300


def test_the_mesh_and_overlays_leave_room_for_vxlan(hosts):
    network, drivers, paths = overlay("blue", 1), {}, {}
    endpoints = [endpoint(f"task-{number}", number, f"10.0.1.1{number}") for number in (1, 2)]
    change = {"version": 1, "data_path": {"peers": PEERS}, "overlays": [update(network, service("s", [], *endpoints))]}
    ip(hosts.hosts[1].path, "link set eth0 mtu 1280")
    for number in (1, 2):
        drivers[number] = driver = hosts.drive(number)
        driver.call("set_node_number", number)
        driver.call("change", change)
        link = {"network_id": "blue", "addresses": [f"10.0.1.1{number}/24"]}
        request = {"task_id": f"task-{number}", "overlays": [link], "ingress_address": f"10.0.0.1{number}"}
        paths[number] = driver.call("attach", request)["path"]
        hosts.accept(paths[number], 80)
    for entry, serving in ((1, 2), (2, 1)):
        for driver in drivers.values():
            driver.call("set_ingress", mesh(1 + entry, [f"task-{serving}"]))
        assert packet_bytes(hosts, hosts.far, address_of(entry), 8080) == 1280 - VXLAN_BYTES
        assert packet_bytes(hosts, paths[entry], f"10.0.1.1{serving}") == 1280 - VXLAN_BYTES
