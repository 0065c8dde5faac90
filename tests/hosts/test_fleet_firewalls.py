"""The rules of `fleet up --firewall` with the real ufw, firewalld and systemd, as the host's neighbour sees them."""

import contextlib

import pytest

from shoal.cli.fleet.firewall import change_firewall
from shoal.cli.fleet.remote import connected
from shoal.cli.fleet.survey import survey
from shoal.core.fleet.firewall import Rules, rules_for
from shoal.core.fleet.hosts import Ports
from shoal.errors import ShoalError
from tests.hosts.conftest import image_or_skip
from tests.hosts.laptop import laptop_for
from tests.hosts.machine import Machine

pytestmark = [pytest.mark.root, pytest.mark.hosts]
NEIGHBOUR = """ip netns add other; ip link add wire type veth peer name eth0 netns other
ip address add 192.0.2.1/24 dev wire; ip link set wire up; ip -n other link set eth0 up
for last in 2 3; do ip -n other address add 192.0.2.$last/24 dev eth0; done; busybox httpd -p 2377 -h /srv"""
ADMITTED = """for last in 2 3; do
! ip netns exec other curl -so /dev/null -m 5 --interface 192.0.2.$last 192.0.2.1:2377 || echo 192.0.2.$last; done"""
# how each is started, with a rule that admits everybody; how it is reloaded; how it is stopped
FIREWALLS = {
    "ufw": ("ufw allow ssh; ufw allow 2000:3000/tcp; ufw --force enable", "ufw reload", "ufw disable"),
    "firewalld public": (
        "systemctl start firewalld; firewall-cmd --zone=trusted --add-source=192.0.2.0/24",
        "firewall-cmd --reload",
        "",
    ),
}
OLD_RULES = """echo 'table inet office { chain input { type filter hook input priority 0; tcp dport 22 drop; }; }' \
>/etc/office.nft; echo 'include "/etc/office.nft"' >>/etc/nftables.conf"""


def test_only_the_present_nodes_are_admitted(tmp_path, monkeypatch):
    with contextlib.closing(Machine(image_or_skip("bookworm"), "a")) as machine:
        machine.boot()
        machine.run(NEIGHBOUR)
        monkeypatch.setenv("PATH", laptop_for(tmp_path, machine).environment["PATH"])
        for name, (start, reload, stop) in FIREWALLS.items():
            machine.run(start)
            with connected(["a"]) as (remote,):
                host, before = survey(remote), Rules()
                assert host.firewalls == (name,)
                with monkeypatch.context() as patch:
                    patch.setattr(remote, "run_in_new_login", lambda *_, remote=remote: remote.run("false"))
                    with pytest.raises(ShoalError, match="has undone that"):
                        change_firewall(remote, before, rules_for(host, ["192.0.2.2"], Ports(), {}))
                assert machine.run(ADMITTED).split() == ["192.0.2.2", "192.0.2.3"]
                for address in ("192.0.2.2", "192.0.2.3"):
                    change_firewall(remote, before, before := rules_for(host, [address], Ports(), {}))
                    assert machine.run(ADMITTED).split() == [address]
            machine.run(reload)
            assert machine.run(ADMITTED).split() == ["192.0.2.3"]
            machine.run(f"nft delete table inet fleet_ports\n{stop}")


def test_a_boot_loads_shoals_rules_and_no_old_ones(tmp_path, monkeypatch):
    with contextlib.closing(Machine(image_or_skip("bookworm"), "a")) as machine:
        machine.boot()
        machine.run(OLD_RULES)
        monkeypatch.setenv("PATH", laptop_for(tmp_path, machine).environment["PATH"])
        with connected(["a"]) as (remote,):
            change_firewall(remote, Rules(), rules_for(survey(remote), ["192.0.2.2"], Ports(), {}))
        machine.reboot()
        machine.run(NEIGHBOUR)
        assert machine.run(ADMITTED).split() == ["192.0.2.2"]

        # as a tool that knows nothing of Shoal's lines would write it
        machine.run("echo flush ruleset >/etc/nftables.conf")
        for action in ("start", "reload", "restart"):
            machine.run(f"systemctl {action} nftables")
            assert machine.run(ADMITTED).split() == ["192.0.2.2"]
        machine.run("systemctl enable nftables")
        machine.reboot()
        machine.run(NEIGHBOUR)
        assert machine.run(ADMITTED).split() == ["192.0.2.2"]
