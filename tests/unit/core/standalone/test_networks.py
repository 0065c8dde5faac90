"""Networks, ports and links of standalone containers."""

import pytest

from shoal.core.standalone.network import (
    check_connection,
    endpoint_on,
    identified,
    is_taken,
    sandbox_request,
    shown_networks,
    split_direct_ports,
    without_repetitions,
)
from shoal.core.standalone.request_network import parse_link
from shoal.errors import Forbidden, InvalidArgument
from shoal.model.base import replace
from shoal.model.containers.standalone import EndpointRequest, PortRequest, StandaloneConfig, SwarmAttachment
from shoal.model.netstate import HostPort, JoinedNetwork, LinkOptions, PluginLink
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


@pytest.mark.parametrize("mode", ["bridge", "app"])
def test_links_and_the_mac_address_belong_to_the_main_network(mode) -> None:
    config, is_bridge = asked({"NetworkMode": mode, "Links": ["db:"]}, MacAddress=MAC), mode == "bridge"
    assert [each.alias for each in config.standalone.links] == ["db"] * is_bridge
    assert config.standalone.bridge.link.mac_address == MAC * is_bridge
    request = sandbox_request("c", config)
    assert (request.is_standalone, len(request.linked_task_ids)) == (True, is_bridge)
    assert request.outside_options.mac_address == MAC * is_bridge
    assert sandbox_request("c", config, has_bridge=False).outside_options == LinkOptions()


@pytest.mark.parametrize("general", ["", MAC])
def test_an_endpoint_keeps_its_own_mac_address(general) -> None:
    assert (
        asked(ON_APP, {"app": {"MacAddress": MAC}}, MacAddress=general).standalone.endpoints[0].link.mac_address == MAC
    )


def test_modes_without_a_network_of_their_own() -> None:
    assert asked(NetworkDisabled=True).standalone.bridge.network == "none"
    assert not asked({"NetworkMode": "host", "PublishAllPorts": True}).standalone.publish_all
    assert shown_networks(asked({"NetworkMode": "container:a"}), is_up=False) == ()


@pytest.mark.parametrize(("addresses", "version"), [(["::"], 6), (["0.0.0.0"], 4), (["::", "0.0.0.0"], 0)])
def test_a_port_is_published_for_the_versions_that_were_named(addresses, version) -> None:
    (port,) = asked({"PortBindings": {"80": [{"HostIp": each} for each in addresses]}}).standalone.ports
    assert port.ip_version == version


@pytest.mark.parametrize(
    ("own", "other", "collide"), [("a", "a", True), ("a", "b", False), ("", "b", True), ("a", "", True)]
)
def test_ports_collide_unless_their_addresses_differ(own, other, collide) -> None:
    port = HostPort(protocol="tcp", published_port=80, target_port=80, host_address=own)
    assert is_taken(port, [replace(port, host_address=other)]) == collide
    assert not is_taken(port, [replace(port, protocol="udp")])


def test_a_network_that_is_named_twice_gets_the_settings_of_both() -> None:
    plain = EndpointRequest(network="app")
    full = replace(plain, addresses=("10.0.0.2",), priority=3, link=LinkOptions(mac_address=MAC))
    assert without_repetitions([plain, full]) == without_repetitions([full, plain]) == (full,)


@pytest.mark.parametrize(
    ("fields", "name_when_down"),
    [
        ({"network": "app"}, "app"),
        ({"network": "ab"}, "ab"),
        ({"network": "ab", "network_id": "abc", "network_name": "former"}, "former"),
    ],
)
def test_a_network_is_shown_however_it_was_named(fields, name_when_down) -> None:
    joined = (JoinedNetwork(name="other", network_id="xyz"), JoinedNetwork(name="app", network_id="abc"))
    settings = StandaloneConfig(network_mode="app", endpoints=(EndpointRequest(**fields),))
    config = replace(asked(), networks=joined, standalone_config=settings)
    assert shown_networks(config, is_up=True) == joined[1:]
    assert [each.name for each in shown_networks(config, is_up=False)] == [name_when_down]


@pytest.mark.parametrize(("stored", "shown_id"), [("host", "id"), ("bridge", "")])
def test_the_hosts_network_is_never_shown_with_the_id_of_the_bridge(stored, shown_id) -> None:
    settings = StandaloneConfig(network_mode="host", bridge=EndpointRequest(network=stored, network_id="id"))
    (shown,) = shown_networks(replace(asked(), standalone_config=settings), is_up=False)
    assert (shown.name, shown.network_id) == ("host", shown_id)


@pytest.mark.parametrize("refuses", [False, True])
def test_a_plugin_without_a_gateway_may_refuse_the_way_out(refuses) -> None:
    link = LinkOptions(plugin=PluginLink(refuses_egress=refuses))
    attachment = SwarmAttachment(task_id="t", network_id="n", network_name="app", link=link)
    config = replace(asked(), standalone_config=StandaloneConfig(network_mode="app", attachments=(attachment,)))
    assert sandbox_request("c", config).outside != refuses
