"""A host that has more on it than Shoal: a Docker Engine, another firewall, a second daemon by mistake."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.hosts.machine import OUTSIDE, OUTSIDE_SAYS, Machine

pytestmark = [pytest.mark.root, pytest.mark.hosts]

ENGINE = "docker -H unix:///run/docker.sock"


@pytest.fixture(autouse=True, scope="module")
def _service(host: Machine) -> None:
    host.run(
        """
        docker swarm init
        docker service create --detach --no-resolve-image --name web --replicas 2 -p 8888:80 box serve
        """
    )
    assert host.ask_from_outside(8888)


def test_a_second_daemon_changes_nothing(host: Machine) -> None:
    assert "another shoald uses /var/lib/shoal" in host.run("shoald", fails=True)
    assert "another shoald uses /run/shoal" in host.run("shoald --data-root /tmp/other", fails=True)
    assert host.ask_from_outside(8888)


def test_a_docker_engine_and_shoal_share_a_host(host: Machine) -> None:
    # its chain FORWARD drops what nobody accepts
    host.run("systemctl start docker; iptables -S FORWARD | grep -q 'P FORWARD DROP'")
    assert host.ask_from_outside(8888)
    host.run(f"tar -C /tmp/image -c . | {ENGINE} import - box:latest")
    host.run(f"{ENGINE} run -d --name theirs -p 9999:80 box serve")
    assert host.ask_from_outside(9999)
    host.run("systemctl restart docker")
    assert host.ask_from_outside(8888)
    assert OUTSIDE_SAYS in host.run(f"docker run --rm box wget -qO- http://{OUTSIDE}")
    # two clients' views: each lists its own containers
    assert "theirs" not in host.run("docker ps -a")
    assert "web" not in host.run(f"{ENGINE} ps -a")
    # a container that asks for Docker's socket gets that of the daemon that runs it, also after a restart
    host.run("docker run -d --name proxy -v /var/run/docker.sock:/docker.sock:ro box sleep 1000")
    host.run("systemctl restart shoald")
    assert "Shoal" in host.run(
        "docker -H unix:///proc/$(docker inspect -f {{.State.Pid}} proxy)/root/docker.sock version"
    )
    host.run("docker rm -f proxy")
    host.run("systemctl stop docker docker.socket")
    assert host.ask_from_outside(8888)


def test_firewalld_lets_services_through(host: Machine) -> None:
    host.run("ufw --force disable; systemctl start firewalld; firewall-cmd --state")
    assert host.ask_from_outside(8888)
    host.run("firewall-cmd --reload")
    assert host.ask_from_outside(8888)
    host.wait_for(f"docker run --rm box timeout 10 wget -qO- http://{OUTSIDE}", "containers reach the outside")
    host.run("systemctl stop firewalld; ufw --force enable")
    assert host.ask_from_outside(8888)


# another host in a namespace, which has a route to the networks and serves its own name
NEIGHBOUR = """
ip netns add far; ip link add far0 up type veth peer name in0 netns far; ip address add 198.51.100.1/24 dev far0
ip -n far address add 198.51.100.9/24 dev in0; ip -n far link set in0 up; ip -n far route add default via 198.51.100.1
"""


def test_direct_routing_behind_each_firewall(host: Machine) -> None:
    host.run(NEIGHBOUR)
    option = "-o com.docker.network.bridge"
    for number, name in ((71, ""), (72, f"{option}.name=chosen0")):
        host.run(
            f"""
            docker network create --subnet 10.{number}.0.0/24 {option}.trusted_host_interfaces=far0 {name} n{number}
            docker run -d --name n{number} --network n{number} -p 80{number}:80 box sh -c 'httpd -p 81 -h /etc; serve'
            """
        )

    def check(number: int) -> None:
        ask = f"ip netns exec far curl -fsS --max-time 5 10.{number}.0.2"
        host.wait_for(ask, "the published port answers at the container's address")
        host.run(f"{ask}:81/passwd", fails=True)
        host.wait_for(f"docker exec n{number} timeout 10 wget -qO- http://{OUTSIDE}", "it reaches the outside")

    check(71)
    check(72)
    host.run("ufw --force disable; systemctl start firewalld; firewall-cmd --state")
    check(71)
    host.run("firewall-cmd --zone shoal --add-interface chosen0")
    check(72)
    host.run("systemctl stop firewalld; ufw --force enable; docker rm -f n71 n72; docker network prune -f")


def test_the_package_is_upgraded_removed_and_purged(host: Machine, package: Path) -> None:
    running = host.run("docker ps -q --no-trunc | sort")
    assert len(running.split()) == 2
    host.run("apt-get install -y --reinstall /root/shoal.deb")
    assert host.run("docker ps -q --no-trunc | sort") == running
    host.run("apt-get remove -y shoal")
    # its web servers have ended with it
    assert "httpd" not in host.run("ps -eo comm")
    assert host.run("ls /var/lib/shoal/FORMAT")
    host.run("apt-get install -y /root/shoal.deb")
    assert host.ask_from_outside(8888)
    host.run("apt-get purge -y shoal; [ ! -e /var/lib/shoal ]; [ ! -e /etc/shoal ]; ! nft list tables | grep -q shoal")
