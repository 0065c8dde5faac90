"""Folders of a host in its pool: who sees their files, and what a failover makes of them."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.agent.standby.pooling import MAX_ADMITTED_BYTES
from shoal.lab.node import LabNode
from tests.system.lab import running_lab
from tests.system.standby.copies import findings, home_of, needs_btrfs, wait_for_copy, wait_until_down
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_btrfs]
SERVER = "restart: always, stop_signal: SIGKILL, command: sleep 9999"
QUICK = "update_config: {monitor: 100ms}"
BTRFS = "9123683e"


def deploy(
    node: LabNode, project: Path, services: dict[str, list[str]], more: str = "", image: str = "busybox"
) -> None:
    """Deploy from this machine, as from a laptop."""
    settings = f"image: '{image}', {SERVER}, deploy: {{{QUICK}, {more}}}"
    lines = [f"  {name}: {{{settings}, volumes: {mounts}}}" for name, mounts in services.items()]
    project.mkdir(exist_ok=True)
    (project / "compose.yaml").write_text("\n".join(["volumes: {static: }", "services:", *lines]))
    command = [sys.executable, "-m", "shoal.cli.start", "-H", node.host, "deploy", "--resolve-image=never"]
    done = subprocess.run(command, cwd=project, input="", capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def inside(node: LabNode, service: str, script: str) -> str:
    return node.shoal("exec", service, "sh", "-c", script).stdout


@pytest.mark.parametrize("first_home", ["m3", "m1"], ids=["to a new host", "to an earlier host"])
def test_a_projects_folder_and_its_unchanged_files_fail_over_beside_a_backup_agent(
    tmp_path: Path, first_home: str
) -> None:
    shop = tmp_path / "shop"
    (shop / "uploads").mkdir(parents=True)
    for name in ("uploads/logo", ".env", "aliases", "counter"):
        (shop / name).write_text("SENT=1\n")
    services = {
        "web": ["./uploads:/uploads", "./.env:/settings"],
        "mail": ["./aliases:/settings"],
        "stats": ["./counter:/counter"],
    }
    with running_lab(3, 0, private_folders=[tmp_path]) as lab:
        home, manager = lab.node("m3"), lab.node("m1")
        manager.shoal("swarm", "update", "--standby")
        # so that m1 is the only standby node
        manager.docker("node", "update", "--availability", "drain", "m2")
        (other,) = {"m1", "m3"} - {first_home}
        manager.docker("node", "update", "--availability", "pause", other)
        deploy(home, shop, services)
        manager.docker("node", "update", "--availability", "active", other)
        for name in ("uploads", "aliases", "counter") if first_home != home.name else ():
            manager.shoal("volume", "move", str(shop / name), home.name)
        assert {home_of(lab, manager, f"shop_{name}").name for name in services} == {home.name}
        deploy(manager, tmp_path / "saver", {"agent": [f"{tmp_path}:/source:ro"]}, "mode: global")
        inside(manager, "shop_stats", "echo 2 >>/counter")
        inside(manager, "shop_web", "echo precious >/uploads/photo")
        wait_for_copy(manager, home, time.time_ns())
        wait_for(lambda: "/counter" in findings(manager).get("no-standby", ""), "the changed file is a risk", 60)
        assert findings(manager).keys() == {"no-standby", "pooled-folders"}
        assert f"{shop}/uploads" in findings(manager)["pooled-folders"]
        assert not (shop / "uploads/photo").exists()

        home.kill()
        wait_until_down(manager, home)
        said = manager.shoal("node", "failover", "--accept-losses", home.name, check=False)
        assert said.stderr.count("has no standby copy") == 1, said.stdout + said.stderr
        assert f"{shop}/counter has no standby copy" in said.stderr
        standby = home_of(lab, manager, "shop_web")
        assert home_of(lab, manager, "shop_mail").name == standby.name == "m1"
        assert inside(manager, "shop_web", "cat /uploads/photo /uploads/logo /settings") == "precious\nSENT=1\nSENT=1\n"
        assert inside(manager, "shop_mail", "cat /settings") == "SENT=1\n"
        agent = standby.docker("ps", "-q", "--filter", "name=saver_agent").stdout.strip()
        assert standby.docker("exec", agent, "cat", "/source/shop/uploads/photo").stdout == "precious\n"

        # the next release finds the files where they are now
        home.start()
        for name in ("uploads/logo", ".env"):
            (shop / name).write_text("SENT=2\n")
        deploy(manager, shop, services)
        assert inside(manager, "shop_web", "cat /uploads/photo /uploads/logo /settings") == "precious\nSENT=2\nSENT=2\n"
        assert inside(manager, "shop_stats", "cat /counter") == "SENT=1\n2\n"


@pytest.fixture(params=["private", "shared"])
def srv(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """Under systemd, a host's mounts are shared, and so reach the containers that ask for that."""
    (path := tmp_path / "srv").mkdir()
    subprocess.run(["mount", "--bind", f"--make-{request.param}", path, path], check=True)
    yield path
    subprocess.run(["umount", "--recursive", "--lazy", path], check=True)


def test_containers_above_pooled_data_see_it_with_their_own_access(tmp_path: Path, srv: Path) -> None:
    (link := tmp_path / "link").symlink_to(srv)
    pages = srv / "wiki" / "pages"
    readers = {
        "plain": f"type=bind,src={srv},dst=/srv,ro",
        "slave": f"type=bind,src={srv},dst=/srv,ro,bind-propagation=rslave",
        "flat": f"type=bind,src={link},dst=/srv,ro,bind-recursive=disabled",
        "volume": f"src=srv,dst=/srv,ro,volume-opt=type=none,volume-opt=o=bind,volume-opt=device={srv}",
    }
    mounts = readers | {"writer": f"type=bind,src={link},dst=/srv"}
    with running_lab(1, 0) as lab:
        m1 = lab.node("m1")

        def start_all(age: str) -> set[str]:
            for name, mount in mounts.items():
                m1.docker("run", "-d", "--name", f"{age}-{name}", "--mount", mount, "busybox", "sleep", "9999")
            return {f"{age}-{name}" for name in mounts}

        def able_to(containers: set[str], script: str) -> set[str]:
            return {
                each for each in containers if not m1.docker("exec", each, "sh", "-c", script, check=False).returncode
            }

        def check(containers: set[str], text: str) -> None:
            inside(m1, "wiki_web", f"echo {text} >/pages/page")
            reading = f"grep -x {text} /srv/wiki/pages/page"
            wait_for(lambda: able_to(containers, reading) == containers, f"all find the page that says {text}", 60)
            assert able_to(containers, "touch /srv/wiki/pages/new") == {each for each in containers if "writer" in each}

        def wait_for_filesystem(*, is_pool: bool) -> None:
            wait_for(lambda: is_pooled(m1, "wiki_web", "/pages") == is_pool, "the folder has moved", 120)

        containers = start_all("early")
        deploy(m1, tmp_path / "wiki", {"web": [f"{pages}:/pages"]})
        m1.shoal("swarm", "update", "--standby")
        wait_for_filesystem(is_pool=True)
        containers |= start_all("late")
        check(containers, "pooled")

        m1.restart()
        (tmp_path / "files").mkdir()
        (tmp_path / "files" / "page").write_text("imported")
        wait_for(lambda: m1.request("GET", "/shoal/standby")[0] == 200, "it leads", 60)
        wait_for(lambda: "Ready" in m1.docker("node", "ls").stdout, "its node is connected", 60)
        m1.shoal("volume", "import", str(pages), str(tmp_path / "files"))
        wait_for_filesystem(is_pool=True)
        check(containers, "replaced")

        m1.shoal("swarm", "update", "--standby=false")
        wait_for_filesystem(is_pool=False)
        check(containers, "plain")


def is_pooled(node: LabNode, service: str, target: str) -> bool | None:
    """None while the service has no task."""
    mounted = node.shoal("exec", service, "cat", "/proc/mounts", check=False).stdout
    return f" {target} btrfs " in mounted if f" {target} " in mounted else None


def test_nothing_is_lost_that_is_written_through_a_folder_above(tmp_path: Path) -> None:
    pages = tmp_path / "wiki" / "pages"
    writer = f"n=0; while :; do n=$((n + 1)); echo >/host{pages}/$n && echo $n; usleep 5000; done"
    with running_lab(1, 0) as lab:
        m1 = lab.node("m1")
        deploy(m1, tmp_path / "wiki", {"web": [f"{pages}:/pages"]})
        m1.docker("run", "-d", "--name", "writer", "-v", "/:/host", "busybox", "sh", "-c", writer)
        for flag, is_wanted in (("--standby", True), ("--standby=false", False)):
            m1.shoal("swarm", "update", flag)
            wait_for(lambda: is_pooled(m1, "wiki_web", "/pages") == is_wanted, "the folder has moved", 120)  # noqa: B023
        m1.docker("kill", "writer")
        logs = m1.docker("logs", "writer")
        assert not logs.stderr
        assert logs.stdout
        assert set(logs.stdout.split()) <= {each.name for each in pages.iterdir()}


def test_a_file_that_is_open_through_a_folder_above_keeps_its_data_out_of_the_pool(tmp_path: Path) -> None:
    pages = tmp_path / "wiki" / "pages"
    with running_lab(1, 0) as lab:
        m1 = lab.node("m1")
        deploy(m1, tmp_path / "wiki", {"web": [f"{pages}:/pages"]})
        script = f"exec sleep 9999 >>/host{pages}/log"
        m1.docker("run", "-d", "--name", "logger", "-v", "/:/host", "busybox", "sh", "-c", script)
        wait_for((pages / "log").exists, "the file is open", 30)
        tasks = m1.docker("service", "ps", "-q", "wiki_web").stdout
        m1.shoal("swarm", "update", "--standby")
        reason = f"container logger has {pages}/log open"
        wait_for(lambda: reason in m1.shoal("status", check=False).stdout, "status says why", 60)
        assert m1.docker("service", "ps", "-q", "wiki_web").stdout == tasks


def test_a_pooled_volume_follows_the_files_of_its_image(tmp_path: Path) -> None:
    with running_lab(1, 0) as lab:
        m1 = lab.node("m1")
        m1.shoal("swarm", "update", "--standby")
        for name in ("one", "two"):
            script = f"mkdir /static; echo {name} | tee /static/site.css /static/{name}.js"
            m1.docker("run", "--name", name, "busybox", "sh", "-c", script)
            m1.docker("commit", name, f"shop:{name}")
            deploy(m1, tmp_path / "shop", {"web": ["static:/static"]}, image=f"shop:{name}")
            assert " /static btrfs " in inside(m1, "shop_web", "cat /proc/mounts")
            assert inside(m1, "shop_web", "cat /static/site.css") == f"{name}\n"
        assert inside(m1, "shop_web", "ls -A /static").split() == ["one.js", "site.css", "two.js"]


def test_large_data_enters_the_pool_while_its_first_task_runs() -> None:
    with running_lab(1, 0) as lab:
        m1 = lab.node("m1")
        m1.shoal("swarm", "update", "--standby")
        filling = f"head -c {MAX_ADMITTED_BYTES + 1} /dev/zero >/data/large"
        m1.docker("run", "--rm", "--volume", "data:/data", "busybox", "sh", "-c", filling)
        noting = "stat -f -c %t /data >>/data/starts; exec sleep 9999"
        flags = ("--detach", "--no-resolve-image", "--stop-signal=SIGKILL", "--mount=src=data,dst=/data")
        m1.shoal("service", "create", *flags, "--name=db", "busybox", "sh", "-c", noting)
        starts = m1.data_root / "volumes/data/_data/starts"

        def filesystems() -> list[str]:
            return m1.execute("cat", str(starts), check=False).stdout.split()

        wait_for(lambda: BTRFS in filesystems(), "it runs in the pool", 180)
        assert [each == BTRFS for each in filesystems()] == [False, True]
