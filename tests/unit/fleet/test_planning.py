"""What `shoal fleet` decides."""

from __future__ import annotations

import itertools

import pytest

from shoal.core.cluster.neighbours import check_beside_docker
from shoal.core.fleet.forming import ExistingSwarm, FleetPlan, Wish, plan_fleet
from shoal.core.fleet.hosts import Host, Membership, Ports, is_private, parse_package, parse_survey, parse_target
from shoal.core.fleet.upgrading import lost_tasks, plan_upgrade
from shoal.errors import Conflict, InvalidArgument
from shoal.model.base import replace

PACKAGE = parse_package("dist/shoal_0.10.0+1.ab_amd64.deb")
WISH = Wish(managers=("a",), packages=(PACKAGE,))


def host(name: str, *addresses: str, **more) -> Host:
    more = {"installer": "apt-get", **more}
    fresh = Host(name=name, hostname=name, architecture="amd64", python=(3, 11), has_systemd=True, addresses=addresses)
    return replace(fresh, **more)


def member(name: str, address: str = "10.0.0.1", is_manager: bool = False, state: str = "active", **more) -> Host:
    membership = Membership(state=state, node_id=name.upper(), address=address, is_manager=is_manager)
    return host(name, address, **{"has_shoal": True, "package_version": "0.9", "membership": membership, **more})


def plan(*hosts: Host, closed: tuple[str, ...] = (), swarm: ExistingSwarm | None = None, **wish) -> FleetPlan:
    """Plan with every address and port reached, except the `closed` ones."""
    reached = {
        (asker.name, asked.name, address, port)
        for asker, asked in itertools.permutations(hosts, 2)
        for address in asked.addresses
        for port in Ports().named
        if address not in closed and port not in closed
    }
    return plan_fleet(hosts, replace(WISH, **wish), swarm, reached)


@pytest.mark.parametrize("text", ["a", "me@a.example:2222", "root@[fd00::1]"])
def test_hosts_keep_their_names(text: str) -> None:
    assert parse_target(text).name == parse_target(f"ssh://{text}").name == text


@pytest.mark.parametrize("text", ["", "-oProxyCommand=x", "-l@a", "a b", "a;b", "a:0", "a:70000", "$(x)@a", "a\n"])
def test_what_ssh_or_a_shell_could_misread_is_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="user@"):
        parse_target(text)


def test_a_package_is_known_by_its_name() -> None:
    assert (PACKAGE.version, PACKAGE.architecture) == ("0.10.0+1.ab", "amd64")
    with pytest.raises(InvalidArgument, match="scripts/package"):
        parse_package("docker.deb")


@pytest.mark.parametrize("facts", [{"python": (3, 10)}, {"installer": "dnf"}, {"has_bundle": True}])
def test_a_host_that_cannot_take_the_debian_package_gets_the_bundle(facts: dict) -> None:
    bundle = parse_package("shoal_0.3.0+ab_amd64.tar.gz")
    found = plan(host("a", "10.0.0.1"), host("b", "10.0.0.2", **facts), packages=(PACKAGE, bundle))
    assert ([each.package for each in found.hosts], found.obstacles) == ([PACKAGE, bundle], ())


def test_an_older_command_does_not_downgrade_hosts() -> None:
    assert "is newer than 0.10.0" in plan_upgrade([member("a", package_version="0.11.0+1")], [], [PACKAGE]).obstacles[0]


def test_a_survey_is_read_past_greetings() -> None:
    text = "Hi\nhostname a\npython Python 3.13.5\nsystemd\n"
    text += "installer dnf\narchitecture aarch64\naddress ::1\naddress 127.0.0.1\naddress 10.0.0.1\ntcp 0100007F:0949"
    assert parse_survey("a", text) == host(
        "a", "10.0.0.1", architecture="arm64", installer="dnf", python=(3, 13), busy_ports=("2377/tcp",)
    )
    assert is_private("fd00::1")
    assert not is_private("2001:db8::1")


def test_an_address_that_several_hosts_have_is_not_the_one_to_open() -> None:
    hosts = host("a", "10.0.2.15", "203.0.113.1", firewalls=("ufw",)), host("b", "10.0.2.15", "203.0.113.2")
    walled = plan(*hosts, closed=Ports().named, managers=("a", "b"))
    assert [each.address for each in walled.hosts] == ["203.0.113.1", "203.0.113.2"]
    assert "a: port 2377/tcp at 203.0.113.1 isn't reached from b" in walled.obstacles[0]
    assert "(ufw prepend allow from 203.0.113.2 to any port 2377 proto tcp)" in walled.obstacles[0]


def test_private_addresses_are_preferred_if_they_are_reached() -> None:
    hosts = host("b", "203.0.113.2", "10.0.0.2"), host("a", "203.0.113.1", "10.0.0.1")
    near, far = plan(*hosts), plan(*hosts, closed=("10.0.0.1", "10.0.0.2"))
    assert [(each.step, each.address, each.package) for each in near.hosts] == [
        ("init", "10.0.0.1", PACKAGE),
        ("join", "10.0.0.2", PACKAGE),
    ]
    assert [each.address for each in far.hosts] == ["203.0.113.1", "203.0.113.2"]
    assert (near.encrypts, far.encrypts, near.obstacles, far.obstacles) == (False, True, (), ())
    assert plan(*hosts, encrypts=True).encrypts


def test_a_single_public_host_is_ready_for_others() -> None:
    assert plan(host("a", "203.0.113.1")).encrypts


def test_one_worker_may_be_behind_nat_if_networks_are_encrypted() -> None:
    hosts, closed = (host("a", "203.0.113.1"), host("b", "192.168.0.2")), ("192.168.0.2", "192.168.0.3")
    found = plan(*hosts, closed=closed)
    assert (found.hosts[1].address, found.obstacles) == ("", ())
    assert "behind NAT" in plan(*hosts, closed=closed, encrypts=False).obstacles[0]
    assert "nothing reaches b and c" in plan(*hosts, host("c", "192.168.0.3"), closed=closed).obstacles[0]
    assert "b: port 2377/tcp" in plan(*hosts, closed=closed, managers=("a", "b")).obstacles[0]


def test_only_the_ports_in_use_must_be_open() -> None:
    hosts = host("a", "10.0.0.1"), host("b", "10.0.0.2")
    assert not plan(*hosts, closed=("51820/udp",)).obstacles
    assert len(plan(*hosts, closed=("51820/udp",), encrypts=True).obstacles) == 2
    assert "4789/udp at 10.0.0.1 isn't reached from b" in plan(*hosts, closed=("4789/udp",)).obstacles[0]


@pytest.mark.parametrize(
    ("second", "text"),
    [
        (host("b", "10.0.0.2", hostname="a"), "like a"),
        (host("b", "10.0.0.2", installer=""), "pipx"),
        (host("b", "10.0.0.2", architecture="armhf"), "is armhf"),
        (host("b", "10.0.0.2", installer="dnf"), "needs a bundle"),
        (host("b", "10.0.0.2", architecture="arm64"), "--architecture arm64"),
        (host("b", "10.0.0.2", python=(3, 9)), "Python 3.9"),
        (host("b", "10.0.0.2", has_systemd=False), "systemd"),
        (host("b", "10.0.0.2", busy_ports=("4789/udp", "2377/tcp"), has_docker=True), "shoal migrate"),
        (host("b"), "no IPv4"),
        (member("b"), "another swarm"),
        (member("b", state="locked"), "unlock"),
    ],
)
def test_obstacles_name_their_remedy(second: Host, text: str) -> None:
    (obstacle,) = plan(host("a", "10.0.0.1"), second).obstacles
    assert obstacle.startswith("b: ")
    assert text in obstacle


def test_a_swarm_is_enlarged_but_not_in_the_clear_across_the_internet() -> None:
    swarm = ExistingSwarm(node_ids=("A", "B"), is_encrypted=False)
    hosts = member("b", "10.0.0.2"), member("a", is_manager=True), host("c", "203.0.113.3")
    found = plan(*hosts, swarm=swarm, managers=("a", "b"))
    assert [(each.name, each.step) for each in found.hosts] == [("a", "stay"), ("b", "promote"), ("c", "join")]
    assert "doesn't encrypt" in found.obstacles[0]
    assert "two managers" in found.notes[0]
    assert "keeps Shoal 0.9" in found.notes[1]
    assert not plan(*hosts, swarm=swarm, encrypts=False).obstacles


def test_without_python_the_ports_are_probed_later() -> None:
    found = plan_fleet((host("a", "10.0.0.1", python=()), host("b", "10.0.0.2")), WISH, None, None)
    assert not found.obstacles
    assert "after the installation" in found.notes[0]


def node(name: str, state: str = "ready", **manager) -> dict:
    return {"ID": name.upper(), "Description": {"Hostname": name}, "Status": {"State": state}, "ManagerStatus": manager}


def test_workers_are_upgraded_first_and_the_leader_last() -> None:
    hosts = member("a"), member("b"), member("c"), member("d", package_version=PACKAGE.version)
    nodes = node("a", Leader=True), node("b", Reachability="reachable"), node("c"), node("d")
    found = plan_upgrade(hosts, nodes, (PACKAGE,))
    assert (found.hosts, found.obstacles) == (("c", "b", "a"), ())


def test_a_host_that_is_older_than_the_predecessor_stops_the_whole_upgrade() -> None:
    hosts = member("a"), member("b", package_version="0.7.0+1.ab")
    (obstacle,) = plan_upgrade(hosts, (node("a", Leader=True), node("b")), (PACKAGE,)).obstacles
    assert obstacle.startswith("b: it runs Shoal 0.7.0")
    assert "install Shoal 0.9 there first" in obstacle


def test_only_a_whole_and_healthy_swarm_is_upgraded() -> None:
    hosts = member("a", package_version=""), member("x")
    nodes = node("a"), node("b", "down"), node("c", Reachability="unreachable"), node("d")
    obstacles = plan_upgrade(hosts, nodes, (PACKAGE,)).obstacles
    texts = ("from the package", "x: isn't a node", "b is down", "c is unreachable", "d isn't among")
    assert all(text in obstacle for text, obstacle in zip(texts, obstacles, strict=True))


def test_a_task_that_has_completed_is_not_lost() -> None:
    tasks = [
        {"ID": state, "DesiredState": "running", "Status": {"State": state}}
        for state in ("running", "complete", "failed")
    ]
    assert lost_tasks(("running", "complete", "failed", "gone"), tasks) == ["failed", "gone"]


def test_the_ports_of_a_docker_swarm_are_refused_with_free_ones() -> None:
    docker = {("tcp", 7946), ("tcp", 2377), ("tcp", 2378), ("udp", 4789)}
    with pytest.raises(Conflict, match=r"VXLAN ids.*--listen-addr 0.0.0.0:2379 --data-path-port 4790"):
        check_beside_docker(2377, 4789, 0, lambda *port: port in docker)
    with pytest.raises(Conflict, match="--first-vxlan-id 1000000"):
        check_beside_docker(2379, 4789, 4100, lambda *port: port in docker)
    check_beside_docker(2379, 4789, 1_000_000, lambda *port: port in docker)
    check_beside_docker(2379, 4790, 0, lambda *port: port in docker)
    check_beside_docker(2377, 4789, 0, lambda *port: port == ("udp", 4789))


@pytest.mark.parametrize(
    ("facts", "wish", "reached", "texts"),
    [
        ({"firewalls": ("iptables",)}, {}, (), []),
        ({}, {}, None, ["no Python yet"]),
        ({}, {"keeps_firewalls": True}, None, ["gets a firewall", "once the firewalls are set"]),
        ({}, {"keeps_firewalls": True}, (), []),
        ({"has_docker": True, "has_shoal": True}, {}, (), []),
        ({"busy_ports": ("2377/tcp",)}, {}, (), ["stop the program"]),
        ({"busy_ports": ("2377/tcp",), "has_docker": True}, {}, (), ["shoal migrate", "has a Docker Engine"]),
    ],
)
def test_a_plan_only_mentions_what_applies(facts, wish, reached, texts) -> None:
    made = plan_fleet([host("a", "10.0.0.1", **facts)], replace(WISH, **wish), None, reached)
    for text, said in zip(texts, (*made.obstacles, *made.notes), strict=True):
        assert text in said


@pytest.mark.parametrize(("has_moved", "was_private"), list(itertools.product((False, True), repeat=2)))
def test_members_only_need_encryption_when_they_leave_a_private_network(has_moved, was_private) -> None:
    swarm = ExistingSwarm(node_ids=("B",), is_encrypted=False, has_moved=has_moved, was_private=was_private)
    made = plan(member("b", "203.0.113.1", is_manager=True), swarm=swarm)
    assert (made.hosts[0].role, bool(made.obstacles)) == ("manager", has_moved and was_private)


def test_a_single_host_takes_its_first_address_and_several_avoid_those_that_repeat() -> None:
    assert plan(host("a", "203.0.113.1", "10.0.0.1")).hosts[0].address == "203.0.113.1"
    made = plan(host("a", "172.17.0.1", "10.0.0.1"), host("b", "172.17.0.1", "10.0.0.2"), host("c", "10.0.0.3"))
    assert [each.address for each in made.hosts] == ["10.0.0.1", "10.0.0.2", "10.0.0.3"]


def test_only_managers_need_the_node_port() -> None:
    made = plan(host("a", "10.0.0.1"), host("b", "10.0.0.2"), closed=("2377/tcp",))
    assert [each.partition(":")[0] for each in made.obstacles] == ["a"]
