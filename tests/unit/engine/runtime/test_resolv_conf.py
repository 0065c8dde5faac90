"""Which name servers containers are given."""

import pytest

from shoal.engine.runtime.host import read_host
from shoal.engine.runtime.root import rootfs
from shoal.engine.runtime.root.resolv_conf import HostFiles, resolv_conf_of
from shoal.model.base import replace
from shoal.model.containers.container import HOST_NETWORK, RESOLVER_ADDRESS, ContainerConfig
from shoal.model.containers.spec import DNSConfig

STUB = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch .\n"
MIXED = "# made by hand\nnameserver 127.0.0.53\nnameserver 10.9.9.9\nsearch example.org\noptions timeout:2\n"
CONFIG = ContainerConfig(name="n", image="i", network_namespace="/run/netns/x")
SERVED = replace(CONFIG, resolver_address=RESOLVER_ADDRESS)
ON_HOST = replace(CONFIG, network_namespace=HOST_NETWORK)
PUBLIC = "nameserver 8.8.8.8\nnameserver 8.8.4.4\n"


@pytest.mark.parametrize(
    ("own", "uplink", "expected"),
    [
        (MIXED, "", "nameserver 10.9.9.9\nsearch example.org\noptions timeout:2\n"),
        # systemd-resolved, as on Ubuntu and Fedora
        (STUB, "nameserver 10.0.2.3\nsearch lan\n", "nameserver 10.0.2.3\nsearch lan\n"),
        (STUB, "# No DNS servers known.\nsearch .\n", PUBLIC),
        # a dnsmasq of the host's own, which containers do not reach
        ("nameserver 127.0.0.1\nsearch home\n", "", PUBLIC + "search home\n"),
        # the containers' way out is IPv4
        ("nameserver fe80::1%eth0\nnameserver 2001:db8::1\nnameserver 10.1.1.1\n", "", "nameserver 10.1.1.1\n"),
        ("nameserver\tnone\nnameserver\nsearch a b\ndomain c\n", "", PUBLIC + "search c\n"),
        ("", "", PUBLIC),
    ],
)
def test_a_container_asks_servers_that_it_reaches(own, uplink, expected):
    assert resolv_conf_of(CONFIG, HostFiles(own=own, uplink=uplink)) == expected


def test_on_the_hosts_network_it_asks_what_the_host_asks():
    host = HostFiles(own=STUB, uplink="nameserver 10.0.2.3\n")
    assert resolv_conf_of(ON_HOST, host) == "nameserver 127.0.0.53\noptions edns0 trust-ad\n"


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        (
            replace(CONFIG, dns_nameservers=("10.1.1.1",)),
            "nameserver 10.1.1.1\nsearch example.org\noptions timeout:2\n",
        ),
        (SERVED, "nameserver 127.0.0.11\nsearch example.org\noptions timeout:2 ndots:0\n"),
        (
            replace(SERVED, dns_nameservers=("10.1.1.1",), dns_search=("a.b", "c"), dns_options=("timeout:3",)),
            "nameserver 127.0.0.11\nsearch a.b c\noptions timeout:3 ndots:0\n",
        ),
        (
            replace(SERVED, dns_search=(".",), dns_options=("ndots:5", "rotate")),
            "nameserver 127.0.0.11\noptions ndots:5 rotate\n",
        ),
    ],
)
def test_what_is_asked_for_comes_first(config, expected):
    assert resolv_conf_of(config, HostFiles(own=MIXED)) == expected


def test_the_daemons_settings_come_between():
    defaults = DNSConfig(nameservers=("10.5.5.5",), search=("corp",), options=("rotate",))
    host = HostFiles(own=MIXED)
    assert resolv_conf_of(CONFIG, host, defaults) == "nameserver 10.5.5.5\nsearch corp\noptions rotate\n"
    asked = replace(CONFIG, dns_nameservers=("10.1.1.1",), dns_search=("own",), dns_options=("timeout:1",))
    assert resolv_conf_of(asked, host, defaults) == "nameserver 10.1.1.1\nsearch own\noptions timeout:1\n"


def test_a_changed_host_is_followed_and_a_containers_own_edit_is_left_alone(tmp_path, monkeypatch):
    layout = rootfs.ContainerLayout(tmp_path / "data", tmp_path / "exec", tmp_path / "layers", "daemon", read_host())
    path = layout.bundle("c") / "resolv.conf"
    path.parent.mkdir(parents=True)

    def host_has(server):
        monkeypatch.setattr(rootfs, "read_host_files", lambda: HostFiles(own=f"nameserver {server}\n"))

    host_has("10.0.0.1")
    rootfs.write_etc_files(layout, "c", CONFIG)
    assert not rootfs.rewrite_resolv_conf(layout, "c", CONFIG)
    inode = path.stat().st_ino
    host_has("10.0.0.2")
    assert rootfs.rewrite_resolv_conf(layout, "c", CONFIG)
    # the same file: the container has it bound
    assert (path.read_text(), path.stat().st_ino) == ("nameserver 10.0.0.2\n", inode)
    path.write_text("nameserver 10.7.7.7\n")
    host_has("10.0.0.3")
    assert not rootfs.rewrite_resolv_conf(layout, "c", CONFIG)
    assert path.read_text() == "nameserver 10.7.7.7\n"
