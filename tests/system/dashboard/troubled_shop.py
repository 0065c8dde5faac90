"""The example shop with backups and customers, and what can go wrong, for tests and pictures of the dashboard."""

from __future__ import annotations

import contextlib
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from shoal.lab.lab import Lab
from tests.system.debian_images import import_stand_in
from tests.system.lab import running_lab
from tests.system.services.test_shop import SETTLE_SECONDS, Shop
from tests.system.status.test_notifications import ROOMY
from tests.system.swarm import get
from tests.waiting import wait_for

IMAGES = ("nginx:1.28", "python:3.13", "postgres:17")
ORDER_APART_SECONDS = 0.5
DISK_BYTES = 64 << 20


class TroubledShop(Shop):
    """Has one manager and two workers. `cleanup` undoes what is done to the host."""

    def __init__(self, lab: Lab, directory: Path, cleanup: contextlib.ExitStack) -> None:
        self._cleanup, self._repository = cleanup, directory / "backups"
        self._repository.mkdir()
        m1 = lab.node("m1")
        for image in IMAGES:
            import_stand_in(m1, image)
        lines = f"RESTIC_REPOSITORY={self._repository}\nRESTIC_PASSWORD=a long phrase\n"
        m1.docker("secret", "create", "backups", "-", input=lines)
        super().__init__(lab, directory / "shop")
        wait_for(lambda: self.answers_by_https(m1), "the route answers", SETTLE_SECONDS)

    def find_home(self) -> None:
        # clients reach a single replica before it is healthy
        self.home = self.node_of(wait_for(lambda: self.tasks("db"), "the database runs", SETTLE_SECONDS)[0])

    def deploy(self, check: bool = True) -> subprocess.CompletedProcess[str]:
        files = ("-c", str(self.file), "-c", str(self.directory / "compose.backup.yaml"))
        return self.manager.shoal("stack", "deploy", *files, "--wait", "shop", check=check, timeout=SETTLE_SECONDS)

    def order(self, number: int) -> bool:
        """Place an order through the route; return whether it was taken."""
        words = ("-fs", "-m", "5", "--noproxy", "*", "--cacert", str(self.directory / "shoal-root.crt"), "-X", "PUT")
        return not self.manager.execute(
            "curl", *words, f"https://shop.localhost/orders/{number}", check=False
        ).returncode

    def let_customers_in(self) -> None:
        has_closed = threading.Event()

        def keep_ordering() -> None:
            number = 1000
            while not has_closed.wait(ORDER_APART_SECONDS):
                self.order(number := number + 1)

        customers = threading.Thread(target=keep_ordering)
        customers.start()
        self._cleanup.callback(customers.join)
        self._cleanup.callback(has_closed.set)

    def fill_disk(self) -> str:
        """Give the volumes of a node without the database a disk that is nearly full; return the node's name."""
        node = next(each for each in reversed(self.lab.nodes) if each.name != self.home.name)
        volumes = node.data_root / "volumes"
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "small", volumes], check=True)
        self._cleanup.callback(subprocess.run, ["umount", "--lazy", volumes], check=True)
        (volumes / "filling").write_bytes(bytes(int(DISK_BYTES * 0.995)))
        return node.name

    def fail_backup(self) -> None:
        """Let the repository lose its key, which needs a backup that has succeeded."""
        for key in (self._repository / "keys").iterdir():
            key.unlink()
        assert self.manager.shoal("volume", "backup", "shop_data", check=False, timeout=SETTLE_SECONDS).returncode

    def wait_for_alerts(self, *kinds: str) -> None:
        def found() -> set[str]:
            return {each["Kind"] for each in get(self.manager, "/shoal/status")["Alerts"]}

        wait_for(lambda: found() >= set(kinds), f"there are alerts about {kinds}", SETTLE_SECONDS)


@contextlib.contextmanager
def running_shop(directory: Path) -> Iterator[TroubledShop]:
    """Run the shop on a lab of its own."""
    with running_lab(managers=1, workers=2, flags=[ROOMY]) as lab, contextlib.ExitStack() as cleanup:
        yield TroubledShop(lab, directory, cleanup)
