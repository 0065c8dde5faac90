import json

import pytest

from shoal.core.standalone.own_bridge import on_interface
from shoal.daemon.host.bridge_subnet import candidates, recall, remember
from shoal.daemon.settings.networks import LocalNetworkSettings, parse_options, parse_pool, pop_network_flags
from shoal.daemon.settings.values import Settings, read_file
from shoal.errors import InvalidArgument, ShoalError
from shoal.model.netstate import GatewayNetwork
from shoal.model.network_defaults import AddressPool


def read(path, **content):
    path.write_text(json.dumps({key.replace("_", "-"): value for key, value in content.items()}))
    return read_file(path, Settings()).networks


def test_a_file_of_dockerd_means_the_same(tmp_path):
    networks = read(
        tmp_path / "daemon.json",
        bip="172.26.0.1/16",
        fixed_cidr="172.26.1.0/24",
        mtu=1400,
        ip="127.0.0.1",
        icc=False,
        default_address_pools=[{"base": "172.30.0.0/16", "size": 24}],
        default_network_opts={"bridge": {"com.docker.network.driver.mtu": "1400"}},
        userland_proxy=False,
        ipv6=False,
        ip_forward=True,
    )
    assert (networks.icc, networks.ip_forward) == (False, True)
    defaults = networks.defaults()
    assert defaults.bridge == GatewayNetwork(
        subnet="172.26.0.0/16", address_range="172.26.1.0/24", gateway="172.26.0.1", mtu_bytes=1400
    )
    assert defaults.pools == (AddressPool(base="172.30.0.0/16", size=24),)
    assert defaults.options == {"bridge": {"com.docker.network.driver.mtu": "1400"}}
    assert (defaults.publish_at, defaults.has_bridge) == ("127.0.0.1", True)


@pytest.mark.parametrize(
    ("content", "texts"),
    [
        ({"ipv6": True, "fixed_cidr_v6": "10.0.0.0/8"}, ("fixed-cidr-v6", "2001:db8::/64")),
        ({"ipv6": True, "bip6": "fd00::/64", "fixed_cidr_v6": "fd01::/64"}, ("fixed-cidr-v6", "not within")),
        ({"bip6": "::1/x"}, ("bip6", "with a mask")),
        ({"default_gateway": "192.0.2.1"}, ("default-gateway", "set bip")),
        ({"bip": "10.1.0.1/24", "default_gateway_v6": "10.1.0.9"}, ("default-gateway-v6", "IPv6 subnet")),
        ({"icc": "no"}, ("icc", "bool")),
        ({"bridge": "br0", "bip": "10.1.0.1/24"}, ("bip", "bridge", "give one")),
        ({"bip": "172.26.0.0/16"}, ("bip", "use 172.26.0.1")),
        ({"bip": "here"}, ("bip", "with a mask")),
        ({"bip": "10.1.0.1/24", "fixed_cidr": "10.2.0.0/24"}, ("fixed-cidr", "not within")),
        ({"mtu": 20}, ("mtu", "576")),
        ({"ip": "::1"}, ("ip", "IPv4")),
        ({"default_address_pools": [{"base": "10.0.0.0/16", "size": 8}]}, ("default-address-pools", "use 16 to 30")),
        ({"default_network_opts": {"bridge": {"com.docker.network.bridge.name": "a b"}}}, ("bridge.name", "spaces")),
    ],
)
def test_what_has_no_effect_is_refused_with_a_remedy(tmp_path, content, texts):
    with pytest.raises(ShoalError) as caught:
        read(tmp_path / "daemon.json", **content).defaults()
    assert all(text in caught.value.message for text in texts), caught.value.message


def test_flags():
    flags = {
        "bip": "10.1.0.1/24",
        "icc": None,
        "default_address_pools": ("base=10.2.0.0/16,size=24",),
        "default_network_opts": ("bridge=a=b=c", "bridge=d=e"),
        "host": "stays",
    }
    assert pop_network_flags(flags) == {
        "bip": "10.1.0.1/24",
        "default_address_pools": (AddressPool(base="10.2.0.0/16", size=24),),
        "default_network_opts": {"bridge": {"a": "b=c", "d": "e"}},
    }
    assert flags == {"host": "stays"}
    for parse, text in ((parse_pool, "10.2.0.0/16"), (parse_pool, "base=10.2.0.0/16,size=x"), (parse_options, ["a=b"])):
        with pytest.raises(InvalidArgument, match="--default-"):
            parse(text)
    assert LocalNetworkSettings().defaults().bridge == GatewayNetwork()


def test_the_bridge_keeps_its_subnet(tmp_path):
    path = tmp_path / "networks" / "bridge-subnet"
    assert recall(path) == ""
    remember(path, "10.9.0.0/24")
    assert recall(path) == "10.9.0.0/24"
    path.write_text("nonsense")
    assert recall(path) == ""
    assert candidates((AddressPool(base="10.9.0.0/23", size=24),)) == ("10.9.0.0/24", "10.9.1.0/24")


def test_the_bridge_is_a_network_of_its_own_if_it_needs_more(tmp_path):
    path = tmp_path / "daemon.json"
    assert read(path, bip="10.1.0.1/24").defaults().own_bridge is None
    made = read(path, bip="10.1.0.1/24", ipv6=True, bip6="fd00::9/64", fixed_cidr_v6="fd00::/80", icc=False).defaults()
    assert (made.has_bridge, made.own_bridge.enable_ipv6) == (False, True)
    assert [(pool.subnet, pool.gateway, pool.ip_range) for pool in made.own_bridge.ipam.config] == [
        ("10.1.0.0/24", "10.1.0.1", ""),
        ("fd00::/64", "fd00::9", "fd00::/80"),
    ]
    assert made.own_bridge.options == {"com.docker.network.bridge.enable_icc": "false"}
    spec = read(path, bridge="br0", fixed_cidr="10.2.0.0/25").defaults().own_bridge
    (pool,) = on_interface(spec, ("fe80::1/64", "10.9.0.1/24", "10.2.0.7/24")).ipam.config
    assert (pool.subnet, pool.gateway, pool.ip_range) == ("10.2.0.0/24", "10.2.0.7", "10.2.0.0/25")
    assert on_interface(spec, ()) == spec
    with pytest.raises(InvalidArgument, match="not within the subnet of the bridge"):
        on_interface(spec, ("10.3.0.1/24",))
    spec = read(path, bridge="br0", ipv6=True).defaults().own_bridge
    pools = on_interface(spec, ("10.2.0.7/24", "fe80::1/64", "fd00:2::7/64")).ipam.config
    assert [(pool.subnet, pool.gateway) for pool in pools] == [
        ("10.2.0.0/24", "10.2.0.7"),
        ("fd00:2::/64", "fd00:2::7"),
    ]
    assert read(path, bridge="none", ipv6=True).defaults().own_bridge is None


@pytest.mark.parametrize(("settings", "is_on"), [({}, False), ({"ipv6": True}, True), ({"ip_forward": True}, True)])
def test_ipv6_is_forwarded_if_containers_need_it(settings, is_on):
    assert LocalNetworkSettings(**settings).forwards_ipv6 is is_on
    assert not LocalNetworkSettings(ipv6=True, ip_forward=False).forwards_ipv6
