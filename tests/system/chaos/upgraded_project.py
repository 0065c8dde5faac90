"""A project that the previous release deploys with `shoal deploy`, and that must outlast an upgrade.

It has built images, mounts that are filled or sent, a migration, a scheduled job, and volumes of a plugin.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from pathlib import Path

from tests.conformance.test_plugins import write_plugin
from tests.waiting import wait_for

# the stand-in for BuildKit has no cache, so it needs a fixed time to build the same image again
BUILT = {"build": {"context": ".", "args": {"SOURCE_DATE_EPOCH": "1700000000"}}, "init": True}
SERVER = {"image": "busybox", "init": True, "restart": "always", "command": ["sleep", "9999999"]}
NOTES_RELEASE = ["sh", "-c", "cat /www/release >>/notes/releases"]
COMPOSE_FILE = {
    "services": {
        "migrate": {**BUILT, "command": NOTES_RELEASE, "volumes": ["migrations:/notes"]},
        "web": {
            **BUILT,
            "command": ["sh", "-c", "grep -v broken /www/release && exec httpd -f -h /www"],
            "volumes": ["./small:/www/small:ro", "./large:/www/large:ro"],
            "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
            "deploy": {"replicas": 2, "labels": {"shoal.https": "wiki.localhost", "shoal.https.port": "80"}},
        },
        "report": {
            **BUILT,
            "command": NOTES_RELEASE,
            "volumes": ["reports:/notes"],
            "deploy": {"labels": {"shoal.schedule": "@every 20s"}},
        },
        "editor": {
            **SERVER,
            "volumes": ["./pages:/data"],
            "deploy": {"labels": {"shoal.backup.repository": "backups"}},
        },
        "counter": {**SERVER, "volumes": ["./count:/data/rows"]},
        "store": {**SERVER, "volumes": ["disk:/data"]},
    },
    "volumes": {name: {"driver": "disks"} for name in ("disk", "migrations", "reports")},
}
WRITERS = ("editor", "counter", "store")


class UpgradedProject:
    def __init__(self, do: Callable[[str], str], directory: Path) -> None:
        self._do, self._directory = do, directory
        self._migrations: list[str] = []

    def _do_inside(self, line: str) -> str:
        """The nodes share this machine's files, and must not see the checkout at its path."""
        return self._do(
            shlex.join(["unshare", "--mount", "bash", "-ec", f"mount --bind checkout wiki; cd wiki; {line}"])
        )

    def _noted_releases(self, volume: str) -> list[str]:
        notes = self._directory / "disks" / "volumes" / f"wiki_{volume}" / "releases"
        return notes.read_text().split() if notes.exists() else []

    def _write_release(self, release: str) -> None:
        self._do_inside(f"echo {release} | tee release small/release large/release")
        self._do_inside(f"git add . && git -c user.name=Ann -c user.email=ann@localhost commit -qm {release}")

    def create(self) -> None:
        """Deploy two releases, and between them one that is undone."""
        write_plugin(self._directory / "plugin")
        self._do("""set -e; mkdir -p disks wiki checkout/{small,large,pages}/empty
            for node in $MANAGERS; do
              on $node docker plugin create disks plugin
              on $node docker plugin set disks state.source=$PWD/disks
              on $node docker plugin enable disks
            done""")
        drivers = "docker node inspect -f '{{.Description.Engine.Plugins}}' $MANAGERS"
        wait_for(lambda: all("disks" in line for line in self._do(drivers).splitlines()), "the swarm knows it", 60)
        self._do_inside(f"""git init -q; echo '{json.dumps(COMPOSE_FILE)}' >compose.yaml
            printf 'FROM busybox\\nCOPY release /www/release\\n' >Dockerfile; echo large >.dockerignore
            head -c 3M /dev/urandom >large/film; echo welcome >pages/start; chmod 600 pages/start; touch count""")
        for release, line in (("first", "shoal deploy"), ("broken", "! shoal deploy"), ("second", "shoal deploy")):
            self._write_release(release)
            self._do_inside(line)
        for service in WRITERS:
            self._do_inside(f"shoal exec {service} sh -c 'echo {service} >>/data/rows'")
        self._do_inside("shoal volume backup $PWD/pages")
        self._migrations = self._noted_releases("migrations")
        assert self._migrations == ["first", "broken", "second"]

    def check(self, release: str = "second") -> None:
        """Visitors and the next scheduled run get this release, all rows are there, and no migration has run again."""
        runs = len(self._noted_releases("reports"))
        for path in ("/release", "/small/release", "/large/release"):
            assert self._do(f"visit wiki.localhost {path}") == release
        for service in WRITERS:
            assert self._do_inside(f"shoal exec {service} cat /data/rows") == service
        assert self._do_inside("shoal exec editor cat /data/start") == "welcome"
        wait_for(lambda: self._noted_releases("reports")[runs:], "a scheduled run", 90)
        assert self._noted_releases("reports")[-1] == release
        assert self._noted_releases("migrations") == self._migrations

    def deploy(self) -> None:
        self._do_inside("shoal deploy")

    def go_back_and_on(self) -> None:
        """Return to a deployment and a backup from before the upgrade, and then deploy a new release."""
        self._do_inside("shoal rollback")
        self.check("first")
        self._do_inside("shoal exec editor sh -c 'echo later >>/data/rows' && shoal volume restore $PWD/pages")
        self._write_release("third")
        self.deploy()
        self._migrations.append("third")
        self.check("third")
