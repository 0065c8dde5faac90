"""The example with uploads, as its page deploys it, under a customer who orders and uploads.

Its programs are Debian's, so the test's Dockerfile has no `pip`.
"""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import itertools
import json
import os
import re
import shutil
import socket
import ssl
import threading
import time
from pathlib import Path

import pytest

from shoal.lab.node import LabNode
from shoal.network.kernel import namespace
from tests.doubles.buildkit import path_with_buildkitd
from tests.system.daemon import REPOSITORY, write_shoal_program
from tests.system.debian_images import SEARCH_PATH, SETTINGS, root_filesystem
from tests.system.lab import running_lab
from tests.system.test_docs import DOCS, blocks
from tests.system.volumes.test_shop_data import run_block
from tests.waiting import wait_for

pytestmark = pytest.mark.root

PAGE = DOCS / "how-to" / "uploads-and-a-worker.md"
PACKAGES = (
    "dash coreutils grep sed libc-bin gosu tzdata nginx postgresql redis-server "
    "gunicorn python3-django python3-celery python3-psycopg2 python3-redis"
)
# the public image is built without the protected mode
REDIS = ("WORKDIR /data", r'ENTRYPOINT ["sh", "-c", "exec \"$@\" --protected-mode no", "sh"]')
IMAGES = {name: SETTINGS[name] for name in ("nginx:1.28", "python:3.13", "postgres:17")} | {"redis:7": REDIS}
ORDER_PERIOD_SECONDS = 0.2
SETTLE_SECONDS = 180


class Customer:
    """`files`: the content of each upload that the shop has acknowledged, by its address."""

    def __init__(self, node) -> None:
        self.node, self.files, self.failures = node, {}, []
        self._numbers = itertools.count(1)
        self._acknowledged_at_ns = {}

    def ask(self, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        with contextlib.ExitStack() as stack:
            stack.callback(os.close, home := namespace.open_current())
            stack.callback(os.close, there := os.open(self.node.namespace, os.O_RDONLY | os.O_CLOEXEC))
            with namespace.entered(there, home):
                plain = stack.enter_context(socket.socket())
            plain.settimeout(60)
            connection = stack.enter_context(contextlib.closing(http.client.HTTPConnection("shop.localhost")))
            try:
                plain.connect((self.node.address, 443))
                trusting = ssl._create_unverified_context()
                connection.sock = trusting.wrap_socket(plain, server_hostname="shop.localhost")
                connection.request(
                    "POST" if body else "GET", path, body, {"Content-Type": "multipart/form-data; boundary=B"}
                )
                response = connection.getresponse()
                return response.status, response.read()
            except (OSError, http.client.HTTPException) as error:
                return 0, repr(error).encode()

    def order(self) -> bool:
        number = next(self._numbers)
        content = f"order {number}\n".encode() * 1000
        head = f'--B\r\nContent-Disposition: form-data; name="file"; filename="order-{number}.txt"\r\n\r\n'
        status, answer = self.ask("/orders", head.encode() + content + b"\r\n--B--\r\n")
        if status == 200:
            address = json.loads(answer)["file"]
            self.files[address] = content
            self._acknowledged_at_ns[address] = time.time_ns()
        else:
            self.failures.append((status, answer[:200]))
        return status == 200

    def forget_orders_after(self, moment_ns: int) -> None:
        self.files = {
            address: content for address, content in self.files.items() if self._acknowledged_at_ns[address] < moment_ns
        }

    @contextlib.contextmanager
    def ordering(self):
        ending = threading.Event()

        def repeat():
            while not ending.wait(ORDER_PERIOD_SECONDS):
                self.order()

        thread = threading.Thread(target=repeat)
        thread.start()
        try:
            yield
            count = len(self.files)
            wait_for(lambda: len(self.files) >= count + 5, "further orders", SETTLE_SECONDS)
        finally:
            ending.set()
            thread.join()

    def check_orders(self) -> None:
        """Each acknowledged order has its row, its file and the worker's receipt."""
        assert self.files.keys() <= set(json.loads(self.ask("/orders")[1])["orders"])
        for address, content in self.files.items():
            assert self.ask(address) == (200, content)
            receipt = (200, hashlib.sha256(content).hexdigest().encode())
            wait_for(lambda address=address, receipt=receipt: self.ask(f"{address}.receipt") == receipt, address, 60)


def copy_example(directory: Path) -> None:
    """The stand-in for BuildKit copies only single files."""
    shutil.copytree(REPOSITORY / "examples" / "uploads", directory, ignore=shutil.ignore_patterns("__pycache__"))
    files = sorted(path.relative_to(directory) for path in (directory / "shop").rglob("*") if path.is_file())
    copies = "".join(f"COPY {path} /app/{path}\n" for path in files)
    text = re.sub(r"RUN pip .*\n", "", (directory / "Dockerfile").read_text())
    (directory / "Dockerfile").write_text(text.replace("COPY shop /app/shop\n", copies))
    (directory / "bin").mkdir()
    write_shoal_program(directory / "bin")


def import_images(node: LabNode) -> None:
    for name, settings in IMAGES.items():
        changes = (word for setting in (SEARCH_PATH, *settings) for word in ("--change", setting))
        node.docker("import", *changes, str(root_filesystem(PACKAGES)), name)


def test_no_order_or_upload_is_lost_and_no_request_fails(tmp_path: Path) -> None:
    project, views = tmp_path / "shop", tmp_path / "shop" / "shop" / "views.py"
    copy_example(project)
    deploying, releasing, backing_up, restoring = blocks(PAGE)
    with running_lab(managers=1, workers=2, environment={"PATH": path_with_buildkitd(tmp_path)}) as lab:
        manager = lab.node("m1")
        import_images(manager)
        customer = Customer(manager)

        def run(block: str) -> None:
            run_block(manager, project, block)

        def containers() -> set[str]:
            return {each for node in lab.nodes for each in node.docker("ps", "-q", "-f", "name=shop_").stdout.split()}

        run(deploying)
        listing = manager.shoal("volume", "ls", "--swarm", "--format", "{{.Name}} {{.Kind}}").stdout
        assert f"```text\n{listing}```" in PAGE.read_text()
        assert customer.ask("/static/shop.css")[0] == 200
        with customer.ordering():
            run(releasing)
            assert b"release 2" in customer.ask("/")[1]
            good = views.read_text()
            views.write_text(good.replace("release {RELEASE}", "release {RELEASE / 0}"))
            run("if shoal deploy; then exit 1; fi")
            assert b"release 2" in customer.ask("/")[1]
            views.write_text(good)
            before = containers()
            (tmp_path / "repository").mkdir()
            (tmp_path / "backups.env").write_text(f"RESTIC_REPOSITORY={tmp_path}/repository\nRESTIC_PASSWORD=x\n")
            run("shoal secret create backups ../backups.env")
            run(backing_up)
            run(restoring)
            assert containers() == before
        assert customer.failures == []
        customer.check_orders()

        homes = manager.shoal("volume", "ls", "--swarm", "--format", "{{.Name}} {{.Node}}").stdout
        home = dict(line.split() for line in homes.splitlines())["shop_uploads"]
        with customer.ordering():
            manager.shoal("node", "drain", "--wait", home, timeout=600)
        assert lab.node(home).docker("ps", "-q", "-f", "name=shop_").stdout == ""
        customer.check_orders()

        run("shoal volume backup shop_db; shoal exec shop_db psql -U postgres -c 'delete from shop_order'")
        run("shoal volume restore shop_db")
        wait_for(lambda: customer.ask("/orders")[0] == 200, "the restored database", SETTLE_SECONDS)
        customer.check_orders()
        print(f"{len(customer.files)} orders; {len(customer.failures)} requests have failed during the drain")
