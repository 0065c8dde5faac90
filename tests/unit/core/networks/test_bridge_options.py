import pytest

from shoal.core.networks.bridge_options import bridge_options, check_bridge_options
from shoal.errors import InvalidArgument, Unimplemented

BRIDGE = "com.docker.network.bridge"


def test_options_that_work():
    given = {
        f"{BRIDGE}.name": "br-app",
        f"{BRIDGE}.enable_icc": "False",
        f"{BRIDGE}.host_binding_ipv4": "127.0.0.1",
        f"{BRIDGE}.gateway_mode_ipv6": "isolated",
        "com.docker.network.container_iface_prefix": "app",
        "com.docker.network.driver.mtu": "1400",
        "org.example.purpose": "anything",
    }
    check_bridge_options(given, is_internal=True)
    parsed = bridge_options(given)
    assert (parsed.host_link, parsed.interface_prefix, parsed.publish_at) == ("br-app", "app", "127.0.0.1")
    assert (parsed.is_isolating, parsed.without_gateway) == (True, {6})
    assert bridge_options({f"{BRIDGE}.inhibit_ipv4": "true"}).without_gateway == {4}
    assert bridge_options({f"{BRIDGE}.host_binding_ipv4": "0.0.0.0"}).publish_at == ""


@pytest.mark.parametrize(
    ("name", "value", "error", "remedy"),
    [
        (f"{BRIDGE}.name", "much-too-long-for-it", InvalidArgument, "1 to 15 characters"),
        (f"{BRIDGE}.name", "a/b", InvalidArgument, "slashes"),
        (f"{BRIDGE}.enable_icc", "maybe", InvalidArgument, "neither true nor false"),
        (f"{BRIDGE}.host_binding_ipv4", "::1", InvalidArgument, "no IPv4 address"),
        (f"{BRIDGE}.trusted_host_interfaces", "eth0,eth1", InvalidArgument, "separate names by colons"),
        (f"{BRIDGE}.gateway_mode_ipv4", "isolated", InvalidArgument, "add --internal"),
        (f"{BRIDGE}.gateway_mode_ipv4", "none", InvalidArgument, "use nat, nat-unprotected, routed or isolated"),
        (f"{BRIDGE}.inhibit_ipv4", "1", Unimplemented, "add --internal"),
        (f"{BRIDGE}.default_bridge", "true", Unimplemented, "omit it"),
        ("com.docker.network.host_ipv4", "::1", InvalidArgument, "no IPv4 address"),
    ],
)
def test_others_are_refused_by_name(name, value, error, remedy):
    with pytest.raises(error, match=name) as caught:
        check_bridge_options({name: value}, is_internal=False)
    assert remedy in caught.value.message


@pytest.mark.parametrize(
    "options",
    [
        {f"{BRIDGE}.default_bridge": "False"},
        {f"{BRIDGE}.gateway_mode_ipv4": "routed"},
        {f"{BRIDGE}.trusted_host_interfaces": "eth0:wg0.1"},
        {"com.docker.network.advertise_addr_nmsgs": "0", "com.docker.network.advertise_addr_ms": "2000"},
    ],
)
def test_options_of_recent_dockers_are_accepted(options):
    assert check_bridge_options(options, is_internal=False) is None


@pytest.mark.parametrize(
    ("value", "text"), [("4", "range 0 to 3"), ("-1", "range"), ("--1", "integer"), ("", "integer")]
)
def test_the_number_of_announcements_is_checked(value, text):
    with pytest.raises(InvalidArgument, match=text):
        check_bridge_options({"com.docker.network.advertise_addr_nmsgs": value}, is_internal=False)
