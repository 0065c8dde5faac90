"""The how-tos about a swarm's later years, run as printed on three hosts, with the failures that they mention."""

from __future__ import annotations

import contextlib
import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from shoal.lab.image import busybox_archive
from tests.system.daemon import write_shoal_program
from tests.system.fleet.hosts import Host, Hosts, routed, running_hosts
from tests.system.fleet.test_fleet import PRIVATE, SERVE, answering, serve_everywhere
from tests.system.releases import PREVIOUS, source_of
from tests.system.test_docs import DOCS
from tests.waiting import wait_for

pytestmark = pytest.mark.root

WAIT_SECONDS = 240
CREATE = "shoal service create -q --no-resolve-image --stop-signal KILL --update-monitor 1s"
# A host is down from its shutdown until `fleet reboot` says that it serves again.
ASK_WHILE_UP = """
note=/var/opt/shoal/reboot
is_up() { [ ! -e /run/stopping ] && { [ ! -e $note ] || grep -qsf /proc/sys/kernel/random/boot_id $note; }; }
while sleep 0.3; [ ! -e /run/enough ]; do
  is_up || continue
  status=$(curl -s -m 20 -o /dev/null -w '%{http_code}' 127.0.0.1:8082)
  ! is_up || echo $status
done
"""
STEP = re.compile(r"^\$ (.*)\n((?:(?!\$ |```).*\n)*)", re.MULTILINE)


def follow(page: str, run: Callable[[str], str], here: dict[str, object] | None = None) -> None:
    """Run a page's commands, and compare what they say. Only `shoal status` may take its time."""
    text = (DOCS / "how-to" / page).read_text()
    for theirs, ours in (here or {}).items():
        text = text.replace(theirs, str(ours))
    exports = ""
    for command, shown in STEP.findall(text):
        pattern = re.compile(".*".join(re.escape(part.strip()) for part in shown.split("…")), re.DOTALL)
        if command.startswith("export "):
            exports += f"{command}; "
        elif command == "shoal status":
            script = f"{exports}{command} || true"
            wait_for(lambda pattern=pattern, script=script: pattern.search(run(script)), shown, WAIT_SECONDS)
        else:
            assert pattern.search(said := run(exports + command)), said


def on_laptop(hosts: Hosts, script: str) -> str:
    laptop = hosts.laptop
    done = subprocess.run(
        ["sh", "-ec", f"exec 2>&1; {script}"],
        env=laptop.environment,
        cwd=laptop.directory,
        capture_output=True,
        text=True,
        check=False,
    )
    print(f"$ {script}\n{done.stdout}", flush=True)
    assert not done.returncode or laptop._sees_other_tests(done.stdout), done.stdout
    return done.stdout


def create_database(manager: Host, node: Host) -> None:
    flags = f"--name db --constraint node.hostname=={node.name} --mount src=rows,dst=/rows -p 8081:80"
    manager.run(f"{CREATE} {flags} busybox httpd -f -h /rows")
    node.run(f"echo one >{node.root}/data/volumes/rows/_data/index.html")


def wait_for_rows(host: Host) -> None:
    wait_for(lambda: host.run("curl -s -m 2 127.0.0.1:8081 || true") == "one\n", "db serves its rows", WAIT_SECONDS)


@pytest.fixture(scope="module")
def hosts() -> Iterator[Hosts]:
    with routed(PRIVATE) as namespaces, running_hosts(namespaces) as hosts:
        write_shoal_program(hosts.laptop.directory)
        for host in hosts.hosts.values():
            host.allow_reboots()
        hosts.laptop.shoal("fleet", "up", "--manager", "a", "--manager", "b", "--manager", "c", *hosts.package())
        hosts.laptop.environment["SHOAL_HOST"] = "ssh://a,ssh://b,ssh://c"
        serve_everywhere(hosts, "--stop-signal KILL")
        create_database(hosts["a"], hosts["b"])
        yield hosts


def move_all(hosts: Hosts) -> None:
    """Give each host another address while its daemon is off. That of c is on another interface, too."""
    for host in hosts.hosts.values():
        host.run("systemctl disable shoald; systemctl reboot")
    for name, host in hosts.hosts.items():
        link = "ens3" if name == "c" else "eth0"
        host.run(f"""
            while [ -e /run/stopping ]; do sleep 0.5; done
            ip address flush eth0; ip link set eth0 down; ip link set eth0 name {link}; ip link set {link} up
            ip address add {PRIVATE[name]}.22/24 dev {link}; ip route add default via {PRIVATE[name]}.1
        """)
    for host in hosts.hosts.values():
        host.run("systemctl enable shoald")
    for host in hosts.hosts.values():
        host.run("until curl -s --unix-socket /run/shoal/shoal.sock http://shoal/_ping; do sleep 0.5; done")


def test_maintaining_hosts(hosts: Hosts) -> None:
    (dist := hosts.laptop.directory / "dist").mkdir()
    shutil.copy(hosts.package("2")[1], dist)
    hosts["b"].run("touch /run/reboot-required")
    node_ids = hosts["a"].run("shoal node ls -q")

    def run(script: str) -> str:
        # longer than three heartbeats
        (hosts["c"].root / "before-start").write_text("sleep 25" if script.endswith("fleet upgrade") else "")
        if "fleet up " in script:
            move_all(hosts)
            assert "shoal fleet up" in hosts["a"].run("shoal doctor || true")
        return on_laptop(hosts, script)

    follow("maintain-hosts.md", run)
    assert {host.run("dpkg-query") for host in hosts.hosts.values()} == {"installed 1\n"}
    assert hosts["a"].run("shoal node ls -q") == node_ids
    wait_for_rows(hosts["c"])
    wait_for(lambda: answering(hosts["a"]) == set("abc"), "every node's task answers", WAIT_SECONDS)


def test_reboots_fail_no_request_at_a_host_that_is_up(hosts: Hosts) -> None:
    hosts["a"].run(f"{CREATE} --name pair --replicas 2 -p 8082:80 busybox {SERVE}")
    commands = ([*host.enter, "sh", "-c", ASK_WHILE_UP] for host in hosts.hosts.values())
    askers = [subprocess.Popen(command, stdout=subprocess.PIPE, text=True) for command in commands]
    try:
        assert hosts.laptop.shoal("fleet", "reboot", *"abc").count("serves again") == 3
    finally:
        for host in hosts.hosts.values():
            host.run("touch /run/enough")
        statuses = Counter(status for asker in askers for status in asker.communicate()[0].split())
    print(statuses)
    assert set(statuses) == {"200"}


def test_a_reboot_stops_at_a_host_that_stays_away_and_continues_later(hosts: Hosts) -> None:
    (reboots := hosts.directory / "reboots").write_text("")
    hosts["a"].run("shoal swarm update --autolock")
    for host in hosts.hosts.values():
        host.run("systemctl disable shoald")
    said = hosts.laptop.shoal("fleet", "reboot", "--timeout", "30s", *"abc", fails=True)
    (first,) = reboots.read_text().split()
    assert f"The reboot stopped at {first}. Not rebooted: " in said
    others = ",".join(f"ssh://{name}" for name in "abc" if name != first)
    assert "using ssh://" in hosts.laptop.shoal("-H", f"ssh://{first},{others}", "node", "update", "--label-add=x", "a")
    for host in hosts.hosts.values():
        (host.root / "disabled").unlink()
    hosts[first].run("systemctl enable shoald; until shoal info; do sleep 1; done")
    assert "Continuing" in hosts.laptop.shoal("fleet", "reboot", *"abc")
    assert sorted(reboots.read_text().split()) == list("abc")
    assert hosts["a"].run("curl -s 127.0.0.1:8081") == "one\n"
    hosts["a"].run("shoal swarm update --autolock=false")


def test_moving_to_a_bigger_disk(hosts: Hosts) -> None:
    host = hosts["b"]
    host.run(f"truncate -s 200G {host.root}/disk")

    def run(script: str) -> str:
        if script.startswith("mount "):
            host.run("restart-shoald TERM; timeout 120 tail --pid $(cat /run/pid) -f /dev/null")
            assert "data lacks this node's data: mount its disk" in (host.root / "shoald.log").read_text()
            assert not list((host.root / "data").iterdir())
        return host.run(f"{script}\nwhile [ -e /run/stopping ]; do sleep 0.5; done")

    here = {"/var/lib/shoal": host.root / "data", "/dev/sdb": host.root / "disk", "/etc/fstab": "/run/fstab"}
    # the pool has a third of this machine's free space, which needn't be written out
    here["cp -a "] = "cp -a --sparse=always "
    follow("move-to-a-bigger-disk.md", run, here)
    wait_for_rows(hosts["a"])


def test_removing_a_colleague(hosts: Hosts) -> None:
    first, folder = hosts["a"], hosts.laptop.directory
    for host in hosts.hosts.values():
        host.run("echo 'ssh-ed25519 AAAA ann@laptop' >/run/keys")
    first.run(f"""
        cd {folder}; mkdir old new; echo new >new-key.txt; echo old | shoal secret create api_key -
        printf 'RESTIC_REPOSITORY=%s\\nRESTIC_PASSWORD=old\\n' $PWD/old | shoal secret create backups -
        printf 'RESTIC_REPOSITORY=%s\\nRESTIC_PASSWORD=new\\n' $PWD/new >backups.env
        shoal service update -d --no-resolve-image --backup-repository backups --backup-consistency live db
        shoal volume backup rows
        {CREATE} --name site --label shoal.https=shop.test --https-port 80 busybox {SERVE}
        shoal swarm update --api-port 2376; shoal route authority >old.pem
        for name in ann ci; do shoal token create --role admin --base64 $name >$name.token; done
        SHOAL_TOKEN=$(cat ann.token) shoal service ls
    """)
    before = first.client.get("/swarm")["JoinTokens"]
    follow("remove-access.md", lambda script: on_laptop(hosts, script), {"/root/.ssh/authorized_keys": "/run/keys"})
    assert set(first.client.get("/swarm")["JoinTokens"].values()).isdisjoint(before.values())
    assert list(folder.glob("new/snapshots/*"))
    ask = f"curl -s --resolve shop.test:443:127.0.0.1 https://shop.test --cacert {folder}"
    for script in (
        f"{ask}/authority.pem",
        f"! {ask}/old.pem",
        f"! SHOAL_TOKEN=$(cat {folder}/ann.token) shoal service ls",
    ):
        first.run(script)
    first.run("nft 'table inet wall { chain in { type filter hook input priority 0; tcp dport 2376 drop; }; }'")
    hosts["c"].run(f"SHOAL_TOKEN=$(cat {folder}/ci.token) shoal service ls")


def test_a_manager_can_leave_right_after_its_demotion(hosts: Hosts) -> None:
    hosts["a"].client.change("/nodes/c", lambda spec: {**spec, "Role": "worker"})
    hosts["c"].client.post("/swarm/leave")


@contextlib.contextmanager
def one_host_of(revision: str, folder: Path) -> Iterator[Hosts]:
    with routed({"a": PRIVATE["a"]}) as namespaces, running_hosts(namespaces) as hosts:
        hosts.laptop.shoal("fleet", "up", "--manager", "a", *hosts.package("1", source_of(revision, folder)))
        hosts["a"].run("shoal image import - busybox:latest", busybox_archive())
        create_database(hosts["a"], hosts["a"])
        yield hosts


def test_an_upgrade_is_undone(tmp_path: Path) -> None:
    with one_host_of(PREVIOUS, tmp_path) as hosts:
        host, undo = hosts["a"], ("fleet", "upgrade", "--undo", "a")
        spec, tasks = host.client.get("/swarm")["Spec"], host.run("shoal service ps -q db")
        (host.root / "before-start").write_text('[ "$(dpkg-query)" != "installed 2" ] || exit 0')
        hosts.laptop.shoal("fleet", "upgrade", "--timeout", "2s", "a", *hosts.package("2"), fails=True)
        hosts.laptop.shoal(*undo)
        hosts.laptop.shoal("fleet", "upgrade", "a", *hosts.package("3"))
        hosts.laptop.shoal(*undo)
        assert "already" in hosts.laptop.shoal(*undo)
        assert host.run("dpkg-query; shoal service ps -q db") == f"installed 1\n{tasks}"
        assert host.client.get("/swarm")["Spec"] == spec
        wait_for_rows(host)
