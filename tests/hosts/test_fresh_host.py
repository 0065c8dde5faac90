"""What a person does first on a rented host: install, make a swarm, publish a service. And what the host does to it."""

from __future__ import annotations

import pytest

from tests.hosts.machine import OUTSIDE, OUTSIDE_SAYS, Machine

pytestmark = [pytest.mark.root, pytest.mark.hosts]


def test_the_package_gives_a_running_daemon(host: Machine) -> None:
    # started by the package; `systemctl start` has returned when the API answers
    assert host.run("systemctl is-active shoald; systemctl is-enabled shoald").split() == ["active", "enabled"]
    assert "Shoal" in host.run("docker version")
    assert host.run("journalctl -u shoald -p warning --no-pager -q").strip() == ""


@pytest.fixture(scope="module")
def _web(host: Machine) -> None:
    host.run(
        """
        docker swarm init
        docker network create -d overlay --opt encrypted inner
        docker service create --detach --no-resolve-image --name web --network inner --replicas 3 -p 8888:80 box serve
        """
    )
    host.wait_for(
        "[ $(docker service ps web --filter desired-state=running | grep -c 'Running [0-9AL]') = 3 ]",
        "three replicas run",
    )


@pytest.mark.usefixtures("_web")
def test_a_published_port_answers_behind_the_hosts_firewall(host: Machine) -> None:
    host.replicas_from_outside(8888, count=3)
    assert "Status: active" in host.run("ufw status")


@pytest.mark.usefixtures("_web")
def test_containers_find_names_and_the_way_out(host: Machine) -> None:
    # the host's own servers, as systemd-resolved knows them; 127.0.0.53 is no answer for a container
    host.run("resolvectl dns eth0 192.0.2.53; resolvectl domain eth0 example.org")
    said = host.run(f"docker run --rm box sh -c 'cat /etc/resolv.conf; wget -qO- http://{OUTSIDE}'")
    assert "nameserver 192.0.2.53" in said
    assert "search example.org" in said
    assert OUTSIDE_SAYS in said
    task = "$(docker ps -q --filter name=web | head -1)"
    assert host.run(f"docker exec {task} nslookup web 127.0.0.11").count("10.0.") == 1
    host.run(f"docker exec {task} wget -qO- http://{OUTSIDE}")
    assert "127.0.0.53" in host.run("docker run --rm --network host box cat /etc/resolv.conf")


@pytest.mark.parametrize("driver", ["macvlan", "ipvlan"])
def test_containers_have_links_on_the_hosts_own_interface(host: Machine, driver: str) -> None:
    # inside, their name is that of the host's interface
    host.run(f"docker network create -d {driver} --subnet 192.0.2.0/24 -o parent=eth0 lan")
    try:
        said = host.run("docker run --rm --network lan --ip 192.0.2.9 box ip address show eth0")
        assert "192.0.2.9/24" in said
    finally:
        host.run("docker network rm lan")


@pytest.mark.usefixtures("_web")
def test_a_restarted_firewall_closes_nothing(host: Machine) -> None:
    # Debian's /etc/nftables.conf begins with `flush ruleset`
    host.run("systemctl restart nftables")
    assert host.ask_from_outside(8888)
    host.run("ufw reload")
    assert host.ask_from_outside(8888)
    host.wait_for(f"docker run --rm box timeout 10 wget -qO- http://{OUTSIDE}", "containers reach the outside")


@pytest.mark.usefixtures("_web")
def test_containers_come_back_after_a_reboot(host: Machine) -> None:
    host.run(
        """
        docker run -d --name kept --restart unless-stopped --stop-timeout 60 box \
          sh -c 'trap "sleep 2; echo done >/goodbye; exit" TERM; while :; do sleep 1; done'
        docker run -d --name ended --restart unless-stopped box sleep 1000
        docker stop -t 0 ended
        """
    )
    host.reboot()
    host.wait_for("systemctl is-active shoald", "the daemon runs")
    # it was told to end, and was given the time it needed
    assert host.run("docker cp kept:/goodbye - | tar -xO") == "done\n"
    assert host.run("docker ps --format '{{.Names}}' | grep -c '^kept$\\|^ended$'").strip() == "1"
    assert host.ask_from_outside(8888)
    assert "pending" not in host.run("docker node ls").lower()
