"""A snapshot has only what programs have written, precedes every update, and outlasts a restore of older data."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from shoal.lab.image import busybox_archive
from tests.system.debian_images import DATABASE_PACKAGES, SEARCH_PATH, root_filesystem
from tests.system.lab import running_lab
from tests.system.registry import ImageDirectory, registry
from tests.system.standby.copies import findings, home_of, needs_btrfs, running_tasks, wait_for_copy, wait_until_down
from tests.system.swarm import get
from tests.system.volumes.ledger import create_repository, listed
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_btrfs]
SERVER = {"image": "busybox", "restart": "always", "stop_signal": "SIGKILL", "command": "sleep 1d"}
SERVER["deploy"] = {"update_config": {"monitor": "100ms"}}
APPENDER = """cd /data; line=$$(printf %4095s SET); while rm -f log-?; do
    for round in $$(seq 200); do for log in 1 2 3 4; do echo "$$line" >>log-$$log; done; usleep 2000; done; done"""
REDIS = """redis-server --dir /data --appendonly yes --auto-aof-rewrite-percentage 0 --save '' &
    while sleep 0.1; do redis-cli -r -1 -i 0.002 set key "$$(printf %8000s value)" >/dev/null; done"""
SNAPSHOTS = 25


def deploy(manager, folder, check=True, **services):
    volumes = {mount.partition(":")[0]: {} for each in services.values() for mount in each.get("volumes", ())}
    volumes = {name: {} for name in volumes if not name.startswith((".", "/"))}
    (folder / "compose.yaml").write_text(json.dumps({"name": "shop", "services": services, "volumes": volumes}))
    return manager.shoal("deploy", "--resolve-image", "never", cwd=folder, check=check, timeout=300)


def snapshots(manager, volume="shop_data"):
    """Return the ids of the snapshots from before updates, each with what it is for."""
    status, found = manager.request("GET", f"/shoal/snapshots?volume={volume}")
    if status != 200:
        assert "name the secret" in found["message"], "that is the answer if there are none"
        return []
    return [(each["ID"], each["Pool"].partition(",")[0]) for each in found if each["Pool"].startswith("before")]


def test_no_log_ends_in_zeros_and_nobody_notices_the_pauses(tmp_path):
    with running_lab(1, 0) as lab, ThreadPoolExecutor() as threads:
        m1 = lab.node("m1")
        m1.shoal("swarm", "update", "--standby")
        m1.docker("import", "--change", SEARCH_PATH, str(root_filesystem(DATABASE_PACKAGES)), "databases")
        check = {"test": ["CMD", "redis-cli", "ping"], "interval": "100ms", "retries": 1, "start_period": "60s"}
        redis = {"image": "databases", "command": ["sh", "-c", REDIS], "volumes": ["data:/data"], "healthcheck": check}
        appender = {"command": ["sh", "-c", APPENDER], "volumes": ["logs:/data"]}
        deploy(m1, tmp_path, redis=SERVER | redis, appender=SERVER | appender, web=SERVER)
        (task,), since = running_tasks(m1, "shop_redis"), str(time.time())
        container, is_over = task["Status"]["ContainerStatus"]["ContainerID"], []

        def keep_asking():
            while not is_over:
                assert m1.docker("exec", container, "redis-cli", "ping").stdout == "PONG\n"

        asking = threads.submit(keep_asking)
        try:
            for number in range(1, SNAPSHOTS + 1):
                m1.docker("service", "update", "--detach", "--no-resolve-image", f"--env-add=N={number}", "shop_web")
                wait_for(lambda number=number: len(snapshots(m1)) == number, "the update has its snapshot", 60)
        finally:
            is_over.append(True)
        asking.result()

        taken = list((m1.data_root / "pool/mount/snapshots").glob("own-stack-shop/*"))
        logs = [path for each in taken for name in ("log-?", "*.incr.aof") for path in each.rglob(name)]
        assert sum(path.suffix == ".aof" and path.stat().st_size > 0 for path in logs) == SNAPSHOTS
        assert [path for path in logs if b"\0" in path.read_bytes()] == []
        assert [each["ID"] for each in running_tasks(m1, "shop_redis")] == [task["ID"]]
        events = m1.docker("events", "--since", since, "--until", str(time.time()), "--format", "{{.Action}}").stdout
        assert {"pause", "health_status: unhealthy"}.isdisjoint(events.splitlines())

        # a user's own pause outlasts a snapshot
        paused = running_tasks(m1, "shop_appender")[0]["Status"]["ContainerStatus"]["ContainerID"]
        m1.docker("pause", paused)
        m1.docker("service", "update", "--detach", "--no-resolve-image", "--env-add=N=last", "shop_web")
        wait_for(lambda: len(snapshots(m1)) > SNAPSHOTS, "the update has its snapshot", 60)
        m1.restart()
        assert get(m1, f"/containers/{paused}/json")["State"]["Paused"]
        m1.docker("unpause", paused)


@pytest.mark.ci
def test_each_update_has_a_snapshot_from_before_it_whoever_has_asked(tmp_path):
    def wiki(release, then="sleep 1d"):
        command = ["sh", "-c", f"echo $$RELEASE >/data/pages; {then}"]
        return SERVER | {"command": command, "environment": {"RELEASE": release}, "volumes": ["data:/data"]}

    with running_lab(1, 0) as lab:
        m1 = lab.node("m1")
        m1.shoal("swarm", "update", "--standby")
        deploy(m1, tmp_path, wiki=wiki("first"), web=SERVER)
        m1.shoal("service", "scale", "shop_web=2")
        assert snapshots(m1) == []

        m1.shoal("service", "update", "--no-resolve-image", "--env-add", "RELEASE=by-shoal", "shop_wiki")
        m1.docker("service", "update", "--detach", "--no-resolve-image", "--env-add", "RELEASE=by-docker", "shop_wiki")
        pages = m1.data_root / "volumes/shop_data/_data/pages"
        wait_for(lambda: pages.read_text() == "by-docker\n", "the update has run", 60)
        wait_for(lambda: get(m1, "/services/shop_wiki")["UpdateStatus"]["State"] == "completed", "it is over", 60)
        flags = ("deploy", "--resolve-image", "never", "--accept-losses")
        for release in ("second", "third"):
            deploy_file = tmp_path / "compose.yaml"
            project = json.loads(deploy_file.read_text())
            project["services"] = {"wiki": wiki(release), "web": SERVER | {"environment": {"RELEASE": release}}}
            deploy_file.write_text(json.dumps(project))
            m1.shoal(*flags, cwd=tmp_path)

        def pages_in(snapshot_id):
            name = f"look_{snapshot_id[:8]}"
            m1.shoal("volume", "restore", "--snapshot", snapshot_id, "--to", name, "shop_data")
            return (m1.data_root / "volumes" / name / "_data/pages").read_text().strip()

        assert [(purpose, pages_in(id_)) for id_, purpose in snapshots(m1)] == [
            ("before an update of shop_wiki", "first"),
            ("before an update of shop_wiki", "by-shoal"),
            ("before deployment 2", "by-docker"),
            ("before deployment 3", "second"),
        ]
        assert "missed-snapshot" not in findings(m1)


def test_an_automatic_update_has_a_snapshot_from_before_it(tmp_path):
    with running_lab(1, 0) as lab, registry(tmp_path, netns=lab.node("m1").namespace.name) as address:
        m1, tag, directory = lab.node("m1"), f"{address}/wiki:stable", ImageDirectory(tmp_path / "layout")
        pages = m1.data_root / "volumes/pages/_data/pages"

        def publish(release):
            config = {"Cmd": ["sh", "-c", f"echo {release} >/data/pages; exec sleep 1d"], "StopSignal": "SIGKILL"}
            directory.push(directory.image([(busybox_archive(), "gzip")], config), tag, netns=m1.namespace.name)

        m1.shoal("swarm", "update", "--standby")
        publish("first")
        m1.shoal("service", "create", "--name=wiki", "--auto-update=5s", "--mount=src=pages,dst=/data", tag)
        publish("second")
        wait_for(lambda: pages.read_text() == "second\n", "the new image runs", 60)
        ((snapshot_id, _),) = snapshots(m1, "pages")
        m1.shoal("volume", "restore", "--snapshot", snapshot_id, "--to", "look", "pages")
        assert (m1.data_root / "volumes/look/_data/pages").read_text() == "first\n"


def test_the_copy_of_a_dead_hosts_folder_stays_when_an_older_backup_is_restored(tmp_path):
    (project := tmp_path / "project").mkdir()
    (repository := tmp_path / "repository").mkdir()
    folder = (srv := tmp_path / "srv") / "uploads"
    srv.mkdir()
    with running_lab(1, 1, private_folders=[srv]) as lab:
        m1, w1 = lab.nodes
        create_repository(m1, "backups", repository)
        m1.shoal("swarm", "update", "--standby", "--backup-repository", "backups")
        m1.docker("node", "update", "--availability", "pause", "m1")
        deploy(m1, project, db=SERVER | {"volumes": [f"{folder}:/data"]})
        m1.docker("node", "update", "--availability", "active", "m1")
        m1.shoal("exec", "shop_db", "sh", "-c", "echo old >/data/rows")
        m1.shoal("volume", "backup", str(folder), timeout=300)
        m1.shoal("exec", "shop_db", "sh", "-c", "echo new >>/data/rows")
        wait_for_copy(m1, w1, time.time_ns())
        w1.kill()
        wait_until_down(m1, w1)

        (backup,) = (each for each in get(m1, f"/shoal/snapshots?volume={folder}") if not each["Pool"])
        m1.shoal("volume", "restore", "--snapshot", backup["ID"], "--node", "m1", str(folder), timeout=300)
        assert m1.shoal("exec", "shop_db", "cat", "/data/rows").stdout == "old\n"
        wait_for(lambda: not any("standby" in each["Pool"] for each in get(m1, "/shoal/snapshots")), "no copy", 60)
        seen_by_m1 = Path(f"/proc/{m1.pid}/root{srv}")
        assert [path.read_text() for path in seen_by_m1.glob("uploads.old-*/rows")] == ["old\nnew\n"]


def test_the_copy_of_a_dead_host_stays_when_an_older_backup_is_restored(tmp_path):
    (project := tmp_path / "project").mkdir()
    (repository := tmp_path / "repository").mkdir()
    with running_lab(1, 1) as lab:
        m1, w1 = lab.nodes
        create_repository(m1, "backups", repository)
        m1.shoal("swarm", "update", "--standby", "--backup-repository", "backups")
        m1.docker("node", "update", "--availability", "pause", "m1")
        deploy(m1, project, db=SERVER | {"volumes": ["data:/data"]}, web=SERVER)
        m1.docker("node", "update", "--availability", "active", "m1")
        m1.shoal("exec", "shop_db", "sh", "-c", "echo old >/data/rows")
        m1.shoal("volume", "backup", "shop_data", timeout=300)
        m1.shoal("exec", "shop_db", "sh", "-c", "echo new >>/data/rows")
        wait_for_copy(m1, w1, time.time_ns())
        w1.kill()
        wait_until_down(m1, w1)

        # an update goes on without its snapshot, and that is reported
        m1.shoal("service", "update", "--no-resolve-image", "--env-add", "N=2", "shop_web")
        assert "node w1 is not connected" in findings(m1)["missed-snapshot"]

        (backup,) = (each for each in get(m1, "/shoal/snapshots?volume=shop_data") if not each["Pool"])
        restore = m1.shoal("volume", "restore", "--snapshot", backup["ID"], "--node", "m1", "shop_data", timeout=300)
        assert "it stays on m1 as replaced data" in restore.stdout + restore.stderr
        assert home_of(lab, m1, "shop_db").name == "m1"
        assert m1.shoal("exec", "shop_db", "cat", "/data/rows").stdout == "old\n"

        def replaced_rows():
            return [path.read_text() for path in Path(m1.data_root).glob("volumes/.copies/replaced/*/*/_data/rows")]

        wait_for(lambda: not any("standby" in each["Pool"] for each in get(m1, "/shoal/snapshots")), "no copy", 60)
        assert replaced_rows() == ["old\nnew\n"]
        assert any("replaced" in json.dumps(row) for row in listed(m1, "shop_data"))
        m1.shoal("swarm", "update", "--standby=false")
        wait_for(lambda: not (m1.data_root / "pool").exists(), "the pool is gone", 120)
        assert replaced_rows() == ["old\nnew\n"]
        m1.shoal("volume", "rm", "--replaced", "shop_data")
        assert replaced_rows() == []
