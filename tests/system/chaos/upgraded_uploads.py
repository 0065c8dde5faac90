"""The example with uploads, as the previous release deploys it, beside an anonymous volume and a service with a lease.

After the upgrade it gets standby copies, and loses its host.
"""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Callable
from pathlib import Path

from shoal.lab.lab import Lab
from tests.system.debian_images import SEARCH_PATH, root_filesystem
from tests.system.releases import upgrade
from tests.system.services.test_uploads import IMAGES, PACKAGES, copy_example
from tests.system.standby.copies import home_of, wait_for_copy, wait_until_down
from tests.waiting import wait_for

BOX = {"image": "busybox", "init": True, "restart": "always", "command": ["sleep", "9999999"]}
DEPLOY = "cd store && DOMAIN=store.localhost shoal deploy --resolve-image never store"
PATIENCE_SECONDS = 300


class UpgradedUploads:
    def __init__(self, do: Callable[[str], str], directory: Path, lab: Lab) -> None:
        self._do, self._directory, self._lab = do, directory, lab
        self._files: dict[str, str] = {}

    def create(self) -> None:
        project = self._directory / "store"
        copy_example(project)
        (project / "db_password").write_text("secret")
        # the other shop of this swarm has other images of these names
        for name, settings in IMAGES.items():
            changes = shlex.join(f"--change={setting}" for setting in (SEARCH_PATH, *settings))
            self._do(f"docker import {changes} {root_filesystem(PACKAGES)} store-{name}")
            for file in (project / "compose.yaml", project / "Dockerfile"):
                file.write_text(file.read_text().replace(f" {name}\n", f" store-{name}\n"))
        # the stand-in for BuildKit has no cache, so it needs a fixed time to build the same image again
        built = {"build": {"context": ".", "args": {"SOURCE_DATE_EPOCH": "1700000000"}}}
        services = dict.fromkeys(("web", "worker", "migrate"), built) | {"notes": {**BOX, "volumes": ["/data"]}}
        (project / "compose.override.yaml").write_text(json.dumps({"services": services}))
        self.deploy()
        self._do("shoal exec store_notes sh -c 'echo note >/data/rows'")
        flags = "--no-resolve-image --name leased --failover 60s --mount type=bind,src=$PWD/leased,dst=/data"
        self._do(f"mkdir leased; shoal service create -q {flags} busybox sleep 9999999")
        self.check()

    def deploy(self) -> None:
        self._do(f"({DEPLOY})")

    def check(self) -> None:
        """Upload one more file, and find all earlier ones with their rows."""
        content = f"order {len(self._files)}"
        (self._directory / "order.txt").write_text(f"{content}\n")
        answer = self._visit("/orders", "-F file=@order.txt")
        self._files[json.loads(answer)["file"]] = content
        assert self._files.keys() <= set(json.loads(self._visit("/orders"))["orders"])
        for address, content in self._files.items():
            assert self._visit(address) == content
        assert self._do("shoal exec store_notes cat /data/rows") == "note"

    def _visit(self, path: str, flags: str = "") -> str:
        # each of Django's workers imports the application with its first request, which is slow on a busy machine
        return self._do(f"visit store.localhost {path} --max-time {PATIENCE_SECONDS} {flags}")

    def fail_over(self) -> None:
        lab = self._lab
        home = home_of(lab, lab.node("m1"), "store_db")
        other = next(node for node in lab.nodes if node.name != home.name)
        self._do("shoal swarm update --standby")

        def due_restarts() -> list[list[str]] | None:
            return other.request("GET", "/shoal/standby/switch")[1].get("Restarts")

        # this service of the other project writes to a single file, which no pool can hold
        wait_for(lambda: due_restarts() == [["wiki_counter"]], "all other data has entered its pool", 900)
        wait_for(
            lambda: "it is a single file" in self._do("shoal status --format json || true"), "status names that file"
        )
        wait_for_copy(other, home, time.time_ns(), volumes=4, seconds=PATIENCE_SECONDS, stack="store")
        home.kill()
        wait_until_down(other, home)
        # it also names the folders that were on that host before, and have no copy
        answer = other.shoal("node", "failover", "--accept-losses", home.name, check=False, timeout=PATIENCE_SECONDS)
        assert "Restored" in answer.stdout, answer.stderr
        assert home_of(lab, other, "store_db").name != home.name
        # by itself, the lab would start the previous release
        upgrade(lab, home)
        self._do("within 120 all_nodes_are_ready && within 120 visit store.localhost /orders")
        self.check()
