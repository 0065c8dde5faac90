"""`shoal fleet` over a real sshd, on hosts in namespaces."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from shoal.lab.image import busybox_archive
from tests.system.fleet.hosts import Host, Hosts, routed, running_hosts
from tests.system.releases import PREVIOUS, source_of
from tests.system.standby.copies import needs_btrfs
from tests.waiting import wait_for

pytestmark = pytest.mark.root

PRIVATE = {"a": "10.77.1", "b": "10.77.2", "c": "10.77.3"}
# b is behind a cloud's one-to-one NAT, c behind a router that admits nothing
ANYWHERE = {"a": "198.51.100", "b": "192.168.10", "c": "192.168.20"}
NAT = """table ip router {
  chain in { type nat hook prerouting priority -100; ip daddr 203.0.113.2 dnat to 192.168.10.2; }
  chain out { type nat hook postrouting priority 100
    ip saddr 192.168.10.2 snat to 203.0.113.2; ip saddr 192.168.20.2 snat to 203.0.113.3 random; }
  chain through { type filter hook forward priority 0
    ct state established,related accept; ct status dnat accept; ip daddr 192.168.0.0/16 drop; }
}"""
CLOSE = (
    "nft 'add table ip wall; add chain ip wall in { type filter hook input priority 0; }; add rule ip wall in %s drop'"
)
SERVE = "sh -c 'hostname >/tmp/index.html; exec httpd -f -p 80 -h /tmp'"


def serve_everywhere(hosts: Hosts, flags: str = "") -> None:
    for host in hosts.hosts.values():
        host.run("shoal image import - busybox:latest", busybox_archive())
    words = "--detach --no-resolve-image --name web --mode global --hostname '{{.Node.Hostname}}' -p 8080:80"
    hosts["a"].run(f"shoal service create {words} {flags} busybox {SERVE}")
    wait_for(lambda: answering(hosts["a"]) == set(hosts.hosts), "every node's task answers", 90)


def answering(host: Host) -> set[str]:
    return set(host.run("for _ in 1 2 3 4 5 6; do curl -s -m 1 127.0.0.1:8080 || true; done").split())


def test_hosts_are_checked_first_and_a_second_run_changes_nothing() -> None:
    with routed({"a": PRIVATE["a"], "b": PRIVATE["b"]}) as namespaces, running_hosts(namespaces) as hosts:
        up = ("fleet", "up", "--manager", "a", "--worker", "root@b", *hosts.package())
        hosts["a"].run(CLOSE % "tcp dport 2377 reject with tcp reset; add rule ip wall in tcp dport 2377")
        assert "a: port 2377/tcp at 10.77.1.2 isn't reached from root@b" in hosts.laptop.shoal(*up, fails=True)
        assert not list(hosts.directory.glob("*/installed"))
        hosts["a"].run("nft delete table ip wall")
        assert "not encrypted: the nodes talk over private addresses" in hosts.laptop.shoal(*up)
        nodes = hosts["a"].client.get("/nodes")
        assert {(node["Description"]["Hostname"], node["Spec"]["Role"], node["Status"]["State"]) for node in nodes} == {
            ("a", "manager", "ready"),
            ("b", "worker", "ready"),
        }
        (context,) = hosts.laptop.directory.glob("docker/contexts/meta/*/meta.json")
        assert json.loads(context.read_text())["Endpoints"]["docker"]["Host"].startswith("ssh://a")
        hosts.laptop.leave_linux()
        assert hosts.laptop.shoal(*up).count("nothing to do") == 2
        (hosts.laptop.directory / "compose.yaml").write_text("services: {web: {image: box, deploy: {replicas: 0}}}")
        hosts.laptop.shoal("-H", "ssh://a", "stack", "deploy", "--detach", "--resolve-image=never", "site")
        assert "site_web" in hosts.laptop.shoal("-H", "ssh://a", "service", "ls")
        assert "aren't encrypted: ingress" in hosts["a"].run("! shoal swarm update --encrypt-networks 2>&1")


@needs_btrfs
@pytest.mark.parametrize("case", ["default", "declined", "no pool", "one host first"])
def test_only_a_new_swarm_of_several_hosts_gets_standby_copies(case: str) -> None:
    with routed({"a": PRIVATE["a"], "b": PRIVATE["b"]}) as namespaces, running_hosts(namespaces) as hosts:
        up = ("fleet", "up", "--manager", "a", *hosts.package())
        if case == "no pool":
            hosts["b"].run("mount --bind /dev/null $(command -v mkfs.btrfs)")
        elif case == "one host first":
            hosts.laptop.shoal(*up)
        said = hosts.laptop.shoal(*up, "--worker", "b", *["--standby=false"] * (case == "declined"))
        assert hosts["a"].client.get("/shoal/standby")["IsOn"] == (case == "default")
        assert ("twice as long" in said) == (case in ("default", "no pool"))
        assert ("has no standby copies: " in said and "btrfs-progs" in said) == (case == "no pool")
        if case == "default":
            assert (hosts["b"].root / "data/pool/pool.img").exists()
        wait_for(lambda: "Nothing needs a person" in hosts["a"].run("shoal status || true"), "all is well", 60)


def test_nodes_behind_nat_get_encrypted_networks_and_stay_reachable() -> None:
    with routed(ANYWHERE, NAT) as namespaces, running_hosts(namespaces, {"b": "203.0.113.2"}) as hosts:
        up = ("fleet", "up", "--manager", "a", "--worker", "b", *hosts.package())
        assert "encrypted: the nodes talk over public addresses" in hosts.laptop.shoal(*up)
        assert "behind NAT" in hosts.laptop.shoal(*up, "--worker", "c")
        hosts["a"].run("shoal network create -d overlay --opt encrypted=false inner")
        for name in ("ingress", "inner"):
            assert hosts["a"].client.get(f"/networks/{name}")["Options"]["encrypted"] == ""
        serve_everywhere(hosts, "--network inner")

        def peers(host: Host) -> list[list[str]]:
            dump = host.run("for each in /run/shoal/netns/*; do nsenter --net=$each wg show all dump || true; done")
            return [fields for line in dump.splitlines() if len(fields := line.split("\t")) == 9]

        assert {peer[-1] for peer in peers(hosts["c"])} == {"25"}
        assert {peer[-1] for peer in peers(hosts["a"])} == {"off"}
        endpoints = {peer[3] for peer in peers(hosts["a"])}
        assert "203.0.113.3:51820" not in endpoints
        # c says nothing meanwhile, so its port can't be learned again
        hosts["c"].run("nft 'add table ip wall; add chain ip wall out { type filter hook output priority 0; }'")
        hosts["c"].run("nft add rule ip wall out udp sport 51820 drop")
        hosts["a"].run("restart-shoald TERM; until shoal node ls; do sleep 0.1; done 2>&1")
        assert {peer[3] for peer in peers(hosts["a"])} == endpoints
        hosts["c"].run("nft delete table ip wall")
        wait_for(lambda: answering(hosts["a"]) == set("abc"), "every node's task answers", 60)


def test_an_upgrade_stops_at_a_failure_and_then_ends_without_a_failed_request(tmp_path: Path) -> None:
    with routed(PRIVATE) as namespaces, running_hosts(namespaces) as hosts:
        previous = hosts.package("1", source_of(PREVIOUS, tmp_path))
        up = ("fleet", "up", "--manager", "a", "--worker", "b", "--worker", "c", *previous)
        hosts.laptop.shoal(*up)
        hosts.laptop.shoal("fleet", "up", "--manager", "a", "--manager", "b", "--manager", "c")
        serve_everywhere(hosts)
        tasks = hosts["a"].run("shoal service ps -q web")
        asking = "while [ ! -e /run/enough ]; do curl -sS -m 20 10.77.1.2:8080 10.77.2.2:8080 2>&1; sleep 0.1; done"
        with subprocess.Popen([*hosts["c"].enter, "sh", "-c", asking], stdout=subprocess.PIPE, text=True) as asker:
            try:
                upgrade = ("fleet", "upgrade", "a", "b", "c")
                assert "node c isn't among the hosts" in hosts.laptop.shoal(
                    *upgrade[:-1], *hosts.package("2"), fails=True
                )
                said = hosts.laptop.shoal(*upgrade, *hosts.package("2", tmp_path / "broken"), fails=True)
                assert "The upgrade stopped at b. Not upgraded: c, a." in said
                hosts.laptop.shoal(*upgrade, *hosts.package("2"), "--backup", "before")
            finally:
                hosts["c"].run("touch /run/enough")
            assert set(asker.communicate()[0].splitlines()) == set("abc")
        assert hosts["a"].run("shoal service ps -q web") == tasks
        assert {host.run("dpkg-query") for host in hosts.hosts.values()} == {"installed 2\n"}
        assert "already" in hosts.laptop.shoal(*upgrade, *hosts.package("2"))
        backup = hosts.laptop.directory / "before"
        for name in "cba":
            hosts[name].run("shoal swarm leave --force")
        hosts["a"].run(f"shoal swarm restore --passphrase-file {backup}.passphrase {backup}; shoal service ps web")


def test_an_upgrade_waits_for_a_node_that_is_only_listed_as_ready() -> None:
    with routed(PRIVATE) as namespaces, running_hosts(namespaces) as hosts:
        hosts.laptop.shoal("fleet", "up", "--manager", "a", "--worker", "b", "--worker", "c", *hosts.package())
        rule = "type filter hook output priority 0; tcp dport 2377 tcp flags syn reject;"
        hosts["b"].run(f"nft 'table inet wall {{ chain out {{ {rule} }}; }}'")
        with hosts.laptop.start("fleet", "upgrade", "a", "b", "c", *hosts.package("2")) as upgrade:
            try:
                wait_for(lambda: hosts["b"].run("dpkg-query").split()[1] == "2", "b has the new version", 120)
                # longer than three heartbeats
                with pytest.raises(subprocess.TimeoutExpired):
                    upgrade.wait(25)
                assert "Down" not in hosts["a"].run("shoal node ls")
                assert [host.run("dpkg-query").split()[1] for host in hosts.hosts.values()] == ["1", "2", "1"]
            finally:
                hosts["b"].run("nft delete table inet wall")
            assert "Every node is upgraded" in upgrade.communicate()[0]


def test_a_user_with_sudo_will_do_and_one_without_is_told() -> None:
    accounts = """
        (cat /etc/passwd; echo me:*:4242:4242::/:/bin/sh) >/run/passwd; mount --bind /run/passwd /etc/passwd
        echo 'Defaults !pam_acct_mgmt,!pam_session' >/run/sudoers; mount --bind /run/sudoers /etc/sudoers
    """
    with routed({"a": PRIVATE["a"]}) as namespaces, running_hosts(namespaces, more={"a": accounts}) as hosts:
        hosts.directory.chmod(0o755)
        up = ("fleet", "up", "--manager", "me@a", *hosts.package())
        assert "allow sudo without a password" in hosts.laptop.shoal(*up, fails=True)
        hosts["a"].run('printf "Defaults secure_path=$PATH\\nme ALL=NOPASSWD: ALL\\n" >>/run/sudoers')
        # the stand-in for the package makes no group
        assert "only root may use shoald" in hosts.laptop.shoal(*up)
        assert hosts["a"].client.get("/info")["Swarm"]["ControlAvailable"]


def test_a_new_host_replaces_a_dead_manager() -> None:
    with routed(PRIVATE | {"d": "10.77.4"}) as namespaces, running_hosts(namespaces) as hosts:
        hosts.laptop.shoal("fleet", "up", "--manager", "a", "--manager", "b", "--manager", "c", *hosts.package())
        hosts["b"].run("shoal image import - busybox:latest", busybox_archive())
        flags = "--no-resolve-image --constraint node.labels.rack==2 --mount src=rows,dst=/rows"
        hosts["a"].run(
            f"shoal node update --label-add rack=2 b; shoal service create --name db {flags} busybox {SERVE}"
        )
        replace = ("-H", "ssh://a", "fleet", "replace", "b", "d", *hosts.package())
        assert "isn't down" in hosts.laptop.shoal(*replace, fails=True)
        hosts["b"].close()
        wait_for(lambda: "Down" in hosts["a"].run("shoal node ls || true"), "b is down", 120)
        assert "rows of db" in hosts.laptop.shoal(*replace, fails=True)
        hosts.laptop.shoal(*replace, "--force")
        specs = {node["Description"]["Hostname"]: node["Spec"] for node in hosts["d"].client.get("/nodes")}
        assert (set(specs), specs["d"]["Role"], specs["d"]["Labels"]) == (set("acd"), "manager", {"rack": "2"})
        assert "joined already" in hosts.laptop.shoal(*replace)


def test_an_upgrade_and_a_replacement_wait_for_the_members_of_a_quorum() -> None:
    with routed(PRIVATE | {"d": "10.77.4"}) as namespaces, running_hosts(namespaces) as hosts:
        hosts.laptop.shoal("fleet", "up", "--manager", "a", "--manager", "b", "--manager", "c", *hosts.package())
        hosts["a"].run("shoal image import - busybox:latest", busybox_archive())
        flags = "--replicas 3 --quorum --ready-cmd 'test ! -e /rows/behind' --mount 'src=rows-{{.Task.Slot}},dst=/rows'"
        hosts["a"].run(f"shoal service create --no-resolve-image --name db {flags} busybox {SERVE}")

        def ready_members() -> int:
            return hosts["a"].client.get("/shoal/members")[0]["Ready"]

        hosts["a"].run("shoal exec $(shoal ps -q) touch /rows/behind")
        wait_for(lambda: ready_members() == 2, "a member lags", 60)
        with hosts.laptop.start("fleet", "upgrade", "a", "b", "c", *hosts.package("2")) as upgrade:
            try:
                assert any("needed for the majority" in line for line in upgrade.stdout), "it says what it waits for"
                assert [hosts[name].run("dpkg-query").split()[1] for name in "bc"] == ["1", "1"]
            finally:
                hosts["a"].run("shoal exec $(shoal ps -q) rm /rows/behind")
            assert "Every node is upgraded" in upgrade.communicate()[0]
        hosts["b"].close()
        wait_for(lambda: "Down" in hosts["a"].run("shoal node ls || true"), "b is down", 120)
        said = hosts.laptop.shoal("-H", "ssh://a", "fleet", "replace", "b", "d", *hosts.package("2"))
        # what the tests beside this one have stopped can end the command before it waits
        if "the problems above" in said:
            wait_for(lambda: ready_members() == 3, "the member is back", 60)
        assert ready_members() == 3
        assert "db." in hosts["d"].run("shoal ps")
