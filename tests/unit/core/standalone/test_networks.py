"""Networks, ports and links of standalone containers."""

import pytest

from shoal.core.standalone.network import (
    check_connection,
    endpoint_on,
    identified,
    sandbox_request,
    shown_networks,
    split_direct_ports,
)
from shoal.core.standalone.request_network import parse_link
from shoal.errors import Forbidden, InvalidArgument
from shoal.model.base import replace
from shoal.model.containers.standalone import EndpointRequest, PortRequest, SwarmAttachment
from shoal.model.netstate import JoinedNetwork
from tests.unit.core.standalone.test_containers import asked, standalone

ON_APP = {"NetworkMode": "app"}
MAC = "02:00:00:00:00:01"


def published_at(address):
    return {"PortBindings": {"80/tcp": [{"HostIp": address, "HostPort": "8080"}]}}


@pytest.mark.parametrize(
    ("endpoint", "text"),
    [
        ({"IPAMConfig": {"IPv4Address": "fd00::1"}}, "give it with --ip6"),
        ({"IPAMConfig": {"IPv6Address": "10.0.0.1"}}, "give IPv4 with --ip"),
        ({"IPAMConfig": {"IPv6Address": "::ffff:10.0.0.1"}}, "give IPv4 with --ip"),
        ({"IPAMConfig": {"LinkLocalIPs": ["169.254.0.1", "10.0.0.1"]}}, "link-local IP address: 10.0.0.1"),
        ({"MacAddress": "02:00"}, "invalid MAC address"),
        ({"Aliases": ["two words"]}, 'invalid alias "two words"'),
        ({"Links": [""]}, "use --link CONTAINER:ALIAS"),
        ({"Links": ["a:b:c"]}, "use --link CONTAINER:ALIAS"),
    ],
)
def test_mistakes_in_an_endpoint_are_refused(endpoint, text) -> None:
    with pytest.raises(InvalidArgument, match=text):
        asked(ON_APP, {"app": endpoint})


@pytest.mark.parametrize(
    ("host", "networks", "text"),
    [
        (published_at("localhost"), None, "invalid IP address: localhost"),
        ({"NetworkMode": "host", "Links": ["db"]}, None, "links"),
        ({"NetworkMode": "host"}, {"host": {"GwPriority": 1}}, "no interface to apply options to"),
        ({}, {"bridge": {"IPAMConfig": {"IPv4Address": "172.17.0.9"}}}, "on user-defined networks only"),
    ],
)
def test_what_a_network_mode_cannot_have_is_refused(host, networks, text) -> None:
    with pytest.raises(InvalidArgument, match=text):
        asked(host, networks)


def test_two_mac_addresses_for_one_interface_must_agree() -> None:
    [endpoint] = standalone(ON_APP, {"app": {"MacAddress": MAC}}, MacAddress=MAC.replace(":", "-")).endpoints
    assert endpoint.link.mac_address == MAC
    with pytest.raises(InvalidArgument, match="must match"):
        asked(ON_APP, {"app": {"MacAddress": MAC}}, MacAddress="02:00:00:00:00:02")


def test_a_port_is_published_at_the_canonical_form_of_its_address() -> None:
    assert [port.host_address for port in standalone(published_at("FD00:0::1")).ports] == ["fd00::1"]


def test_links_are_read_as_typed_and_as_inspected() -> None:
    assert [parse_link(text) for text in ("db", "db:store", "/db:/web/store")] == [
        ("db", "db"),
        ("db", "store"),
        ("db", "store"),
    ]


def test_naming_another_network_replaces_the_bridge_unless_that_is_named_too() -> None:
    assert not standalone({}, {"app": {}}).is_on_bridge
    assert standalone({}, {"app": {}, "bridge": {}}).is_on_bridge


@pytest.mark.parametrize(
    ("modes", "address", "at_node", "at_container"),
    [
        ([(4, 6)], "", [], [0]),
        ([(6,)], "", [4], [6]),
        ([(6,)], "127.0.0.1", [0], []),
        ([(4, 6), ()], "", [0], []),
    ],
)
def test_ports_stay_at_the_container_where_all_its_networks_are_routed(modes, address, at_node, at_container) -> None:
    networks = [JoinedNetwork(name="n", network_id="n", direct_versions=each) for each in modes]
    port = PortRequest(protocol="tcp", target_port=80, published_port=8080, host_address=address)
    found = split_direct_ports([port], networks)
    assert [[each.ip_version for each in ports] for ports in found] == [at_node, at_container]


@pytest.mark.parametrize(("name", "text"), [("host", "created in host network mode"), ("none", "private")])
def test_host_and_none_cannot_be_connected_later(name, text) -> None:
    with pytest.raises(Forbidden, match=text):
        check_connection(identified(EndpointRequest(network="id"), JoinedNetwork(name=name, network_id="id")))


def test_an_unknown_network_stays_as_it_was_typed() -> None:
    assert identified(EndpointRequest(network="ap"), None) == EndpointRequest(network="ap")


def test_each_network_is_shown_with_its_own_settings() -> None:
    both = standalone({}, {"bridge": {"GwPriority": 3}, "app": {"GwPriority": 5}})
    assert endpoint_on(both, JoinedNetwork(name="bridge", network_id="b")).priority == 3
    assert endpoint_on(both, JoinedNetwork(name="app", network_id="")).priority == 5


@pytest.mark.parametrize(("mode", "names"), [("host", ["host"]), ("none", ["none"]), ("container:db", [])])
def test_the_networks_shown_for_a_mode(mode, names) -> None:
    assert [each.name for each in shown_networks(asked({"NetworkMode": mode}), is_up=False)] == names


def test_a_link_gives_its_container_another_name_on_that_network() -> None:
    config = asked(ON_APP, {"app": {"Links": ["db:store", "cache"]}})
    attachment = SwarmAttachment(task_id="t", network_id="id", network_name="app", addresses=())
    config = replace(config, standalone_config=replace(config.standalone_config, attachments=(attachment,)))
    assert sandbox_request("c", config).links == (("store", "db.app"), ("cache", "cache"))
