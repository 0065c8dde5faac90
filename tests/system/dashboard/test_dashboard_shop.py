"""The dashboard with the example shop: an operator looks after its data, and finds out what is wrong."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

import pytest

from tests.system.dashboard.browser import Page, environment, open_browser, running_dashboard
from tests.system.dashboard.troubled_shop import TroubledShop, running_shop
from tests.system.services.shop_witnesses import ask
from tests.system.services.test_shop import SETTLE_SECONDS
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root


@pytest.fixture(scope="class")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TroubledShop]:
    with running_shop(tmp_path_factory.mktemp("shop")) as shop:
        shop.manager.shoal("volume", "backup", "shop_data", timeout=SETTLE_SECONDS)
        yield shop


@pytest.fixture(scope="class")
def page(shop: TroubledShop) -> Iterator[Page]:
    with running_dashboard(environment(shop.lab)) as address, open_browser() as driver:
        driver.get(address)
        page = Page(driver, SETTLE_SECONDS)
        yield page
        assert page.errors() == []


def orders(shop: TroubledShop) -> list[int]:
    return json.loads(wait_for(lambda: ask(shop.manager, "GET", "/orders"), "the shop answers", SETTLE_SECONDS))


class TestTheShop:
    def test_its_data_is_backed_up_moved_and_restored(self, shop: TroubledShop, page: Page) -> None:
        page.find("#attention.calm")
        wait_for(lambda: shop.order(1), "an order is taken", SETTLE_SECONDS)
        page.click("nav a", "Volumes")
        page.click(".volumes-page a", "shop_data")
        assert "Would pause shop_db.1" in page.ask("back-up")
        page.confirm()
        page.wait(lambda: len(page.all("[data-action=restore]")) == 2, "the new snapshot is listed")
        wait_for(lambda: shop.order(2), "an order is taken after the backup", SETTLE_SECONDS)

        source, target = shop.home.name, shop.lab.node("w1" if shop.home.name != "w1" else "w2")
        page.choose("[data-action=move] select", target.name)
        assert f"from {source} to {target.name}" in page.ask("move")
        page.confirm()
        page.find("[data-entry=moved]", f"shop_data was moved from {source} to {target.name}")
        page.wait(lambda: re.search(rf"{target.name}\s+in use", page.find(".copies").text), "it is on the target")
        assert orders(shop) == [1, 2]
        shop.find_home()
        assert shop.home.name == target.name

        assert f"Would stop shop_db.1, and go on running on {target.name}" in page.ask("restore")
        page.confirm()
        page.find("[data-entry=restored]")
        assert orders(shop) == [1]

    def test_a_move_is_cancelled(self, shop: TroubledShop, page: Page) -> None:
        # it takes long enough: the last changes are only copied once the database has stopped
        (task,) = wait_for(lambda: shop.tasks("db"), "the database runs", SETTLE_SECONDS)
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        shop.home.docker("kill", "--signal", "STOP", container)
        page.open("volume/shop_data")
        page.ask("move")
        page.confirm()
        page.click("[data-action=cancel-move] button")
        page.succeeded("shoal volume cancel shop_data")
        page.find("[data-entry=move-failed]", "it was cancelled")
        shop.home.docker("kill", "--signal", "CONT", container, check=False)
        assert orders(shop)

    def test_its_route_has_requests_and_a_certificate_to_renew(self, shop: TroubledShop, page: Page) -> None:
        def valid_from() -> str:
            return str(get(shop.manager, "/shoal/routes")[0]["Certificate"]["NotBefore"])

        before = valid_from()
        page.click("nav a", "Routes")
        page.click("[data-action=renew] button")
        page.succeeded("shoal route renew shop.localhost")
        wait_for(lambda: valid_from() > before, "the certificate is new", SETTLE_SECONDS)
        page.click("main a", "shop_app")
        page.wait(lambda: shop.order(1) and page.find("[data-graph=Requests] b").text != "0/s", "requests are counted")

    @pytest.mark.logs_errors("volumes is full")
    def test_the_first_page_names_the_causes_afterwards(self, shop: TroubledShop, page: Page) -> None:
        first_page = page.driver.current_url.partition("#")[0]
        page.driver.get("about:blank")
        node = shop.fill_disk()
        shop.release_crash()
        shop.fail_backup()
        shop.wait_for_alerts("release", "disk", "backup")
        page.driver.get(first_page)
        page.find("[data-alert=release] pre", "No module named 'payments'")
        page.find("[data-alert=disk]", f"{node}/data/volumes is 100% full")
        page.find("[data-alert=backup]", "wrong password")
        page.click("[data-alert=release] header a")
        page.find(".revisions", "configs: shop_app: new data")
        page.wait(lambda: len(page.all("[data-graph=CPU] .mark")) == 2, "the release and its rollback are marked")
        assert page.all("[data-graph=Memory] .curve")
        # a rollback to the revision that failed would bring back its config
        assert "Would replace shop_app.1, shop_app.2, shop_app.3." in page.ask("rollback-to")
