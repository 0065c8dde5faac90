"""What the README claims, for the example with uploads on three managers.

`services/test_uploads.py` has the claim that a failed release is undone.
"""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Iterator

import docker as docker_py
import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from shoal.lib.units import parse_time_ns
from tests.doubles.buildkit import path_with_buildkitd
from tests.system.dashboard.browser import Page, environment, open_browser, running_dashboard
from tests.system.lab import running_lab
from tests.system.services.test_uploads import SETTLE_SECONDS, Customer, copy_example, import_images
from tests.system.standby.copies import (
    copy_of,
    fails_over_by_itself,
    home_of,
    needs_btrfs,
    wait_for_copy,
    wait_until_down,
)
from tests.system.swarm import get
from tests.system.volumes.test_shop_data import run_block
from tests.waiting import wait_for

pytestmark = pytest.mark.root

BACKED_UP = {"deploy": {"labels": {"shoal.backup.repository": "backups", "shoal.backup.schedule": "* * * * *"}}}
COUNT_ORDERS = "from shop.models import Order; print(Order.objects.count(), 'orders')"
REPORT = {
    "build": ".",
    "secrets": ["db_password"],
    "command": ["python3", "-m", "django", "shell", "-c", COUNT_ORDERS],
    "deploy": {"labels": {"shoal.schedule": "* * * * *"}},
}
ADDITIONS = {"services": {"web": BACKED_UP, "db": BACKED_UP, "report": REPORT}}
SERVICES = {f"shop_{name}" for name in ("nginx", "web", "worker", "migrate", "db", "redis", "report")}
POOLING_SECONDS = 600


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    folder = tmp_path_factory.mktemp("claims")
    copy_example(project := folder / "shop")
    (project / "db_password").write_text("secret")
    (project / "compose.override.yaml").write_text(json.dumps(ADDITIONS))
    (folder / "repository").mkdir()
    (folder / "backups.env").write_text(f"RESTIC_REPOSITORY={folder}/repository\nRESTIC_PASSWORD=x\n")
    with running_lab(3, 0, environment={"PATH": path_with_buildkitd(folder)}, places_per_node=2) as lab:
        import_images(lab.node("m1"))
        run_block(lab.node("m1"), project, "shoal secret create backups ../backups.env; shoal deploy")
        yield lab


def order_at(node: LabNode) -> None:
    customer = Customer(node)
    assert customer.order(), customer.failures
    customer.check_orders()


def test_every_host_serves_it_with_https(lab: Lab) -> None:
    for node in lab.nodes:
        order_at(node)


def test_labels_back_it_up_and_run_its_job(lab: Lab) -> None:
    manager = lab.node("m1")

    def has_backup(volume: str) -> bool:
        return bool(manager.shoal("volume", "backups", "--format", "{{.ID}}", volume, check=False).stdout)

    wait_for(lambda: has_backup("shop_db") and has_backup("shop_uploads"), "scheduled backups", SETTLE_SECONDS)
    wait_for(lambda: " orders" in manager.shoal("service", "logs", "shop_report").stdout, "a report", SETTLE_SECONDS)


def test_dockers_clients_manage_it(lab: Lab) -> None:
    manager = lab.node("m2")
    assert set(manager.docker("stack", "services", "--format", "{{.Name}}", "shop").stdout.split()) == SERVICES
    manager.docker("service", "scale", "shop_web=2", timeout=SETTLE_SECONDS)
    with contextlib.closing(docker_py.DockerClient(base_url=manager.host)) as client:
        tasks = client.services.get("shop_web").tasks({"desired-state": "running"})
    assert [task["Status"]["State"] for task in tasks] == ["running", "running"]
    order_at(manager)


def test_the_dashboard_shows_it(lab: Lab) -> None:
    with running_dashboard(environment(lab)) as address, open_browser() as driver:
        page = Page(driver)
        driver.get(address)
        page.click("nav a", "Apps")
        page.find(".applications li", "https://shop.localhost")
        page.click(".applications h2 a")
        page.find(".deployments .badge", "live")
        page.find(".jobs", "report")
        page.find("main", "uploads")
        assert page.errors() == []


@needs_btrfs
def test_its_orders_and_uploads_survive_a_dead_host(lab: Lab) -> None:
    first = lab.node("m1")
    first.shoal("swarm", "update", "--standby-failover", "60s")
    wait_for(lambda: get(first, "/shoal/standby/switch").get("Restarts") == [], "the data is in pools", POOLING_SECONDS)
    home = home_of(lab, first, "shop_db")
    manager = next(node for node in lab.nodes if node.name != home.name)
    customer = Customer(manager)
    wait_for(lambda: customer.ask("/orders")[0] == 200, "the site answers", SETTLE_SECONDS)
    wait_for(lambda: fails_over_by_itself(manager), "the host has its lease", SETTLE_SECONDS)
    with customer.ordering():
        wait_for(lambda: customer.files, "an order", SETTLE_SECONDS)
        wait_for_copy(manager, home, time.time_ns(), seconds=SETTLE_SECONDS)
    home.kill()
    died_at_ns = time.time_ns()
    wait_until_down(manager, home)
    copy = wait_for(lambda: copy_of(manager, home), "the last copy is known", SETTLE_SECONDS)
    copied_at_ns = parse_time_ns(copy["Time"])
    print(f"the last copy was {(died_at_ns - copied_at_ns) / 1e9:.1f} s old")

    wait_for(lambda: customer.ask("/orders")[0] == 200, "the site is back", POOLING_SECONDS)
    customer.forget_orders_after(copied_at_ns)
    assert customer.files
    wait_for(customer.order, "a new order", SETTLE_SECONDS)
    customer.check_orders()
