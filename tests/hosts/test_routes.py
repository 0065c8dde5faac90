"""Routes on real machines, with the distribution's HAProxy and behind its firewalls."""

from __future__ import annotations

import pytest

from tests.hosts.machine import Machine

pytestmark = [pytest.mark.root, pytest.mark.hosts]

# another host, whose packets pass the firewall like those from the internet
CLIENT = """
ip netns add far; ip link add far0 up type veth peer name in0 netns far; ip -n far link set in0 up
ip address add 198.51.100.1/24 dev far0; ip -n far address add 198.51.100.9/24 dev in0
ip address add 2001:db8::1/64 dev far0 nodad; ip -n far address add 2001:db8::9/64 dev in0 nodad
"""
CURL = "ip netns exec far curl -fsSL --max-time 20 --cacert /root/root.pem"
ASK = " && ".join(f"{CURL} --connect-to '::{each}:' http://shop.test" for each in ("198.51.100.1", "[2001:db8::1]"))


@pytest.fixture(autouse=True, scope="module")
def _swarm(host: Machine) -> None:
    host.run(CLIENT)
    host.run("docker swarm init --advertise-addr eth0")


@pytest.fixture(autouse=True)
def _route(host: Machine) -> None:
    labels = "--label shoal.https=shop.test --label shoal.https.allow=198.51.100.9,2001:db8::9"
    if not host.run("docker service ls -q"):
        host.run(f"docker service create -d --no-resolve-image --name web {labels} box serve")
    host.wait_for("shoal route authority > /root/root.pem", "the authority exists")
    host.wait_for(ASK, "the route answers over both versions of IP")


def test_a_route_answers_behind_ufw(host: Machine) -> None:
    assert "Status: active" in host.run("ufw status")
    assert host.run("ps -o user= -p $(pgrep -f '[h]aproxy -db')").split() == ["haproxy"]
    host.run("ufw reload")
    host.wait_for(ASK, "the route answers after a reload of the firewall")


def test_it_outlives_the_daemons_unit(host: Machine) -> None:
    pid = host.run("pgrep -f '[h]aproxy -db'")
    host.run(f"set -e; systemctl stop shoald; {ASK}; systemctl start shoald; {ASK}")
    assert host.run("pgrep -f '[h]aproxy -db'") == pid


def test_it_answers_behind_firewalld(host: Machine) -> None:
    host.run("ufw --force disable; systemctl start firewalld; firewall-cmd --state")
    host.wait_for(ASK, "the route answers")
    host.run("systemctl stop firewalld; ufw --force enable")


def test_the_package_has_the_acme_client(host: Machine) -> None:
    host.run("shoal swarm update --acme-directory https://127.0.0.1:9/dir")
    host.wait_for("shoal route ls | grep 'no ACME server answers'", "the order fails for want of a server")
    host.wait_for(ASK, "the name keeps its certificate")
    host.run("shoal swarm update --acme-directory=")


def test_the_firewall_is_closed_again_without_routes(host: Machine) -> None:
    host.run("docker service rm web")
    host.wait_for("! ss -Hlnt 'sport = 443' | grep .", "the port is free")
    host.run("busybox httpd -p 80 -h /etc; curl -fs 127.0.0.1/hostname")
    host.run("ip netns exec far curl -fsS --max-time 5 198.51.100.1/hostname", fails=True)
    host.run("pkill -xf 'busybox httpd -p 80 -h /etc'")
