"""The dashboard in a real browser, on a lab."""

from __future__ import annotations

import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from selenium.webdriver.common.keys import Keys

from shoal.lab.lab import Lab
from tests.system.browser import Page, open_browser, running_dashboard
from tests.system.daemon import wait_for
from tests.system.lab import running_lab
from tests.system.swarm import get

pytestmark = pytest.mark.root

QUICK = ("--detach", "--no-resolve-image", "--stop-grace-period", "0s", "--update-monitor", "100ms")
MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running_lab(managers=3, workers=1) as lab:
        yield lab


def environment(lab: Lab) -> dict[str, str]:
    return os.environ | {"DOCKER_HOST": lab.node("m1").host, "SHOAL_LAB": lab.name}


@pytest.fixture
def page(lab: Lab) -> Iterator[Page]:
    with running_dashboard(environment(lab)) as address, open_browser() as driver:
        driver.get(address)
        page = Page(driver)
        assert "token" not in driver.current_url
        page.find(".node h2", "w1")
        yield page
        assert page.errors() == []


@pytest.fixture
def web(lab: Lab) -> Iterator[str]:
    m1 = lab.node("m1")
    m1.docker("service", "create", *QUICK, "--name", "web", "--replicas", "4", "busybox", "sleep", "1000")
    yield "web"
    m2 = lab.node("m2")
    if any(each["Spec"]["Name"] == "web" for each in get(m2, "/services")):
        m2.docker("service", "rm", "web")


def submit(page: Page, action: str, value: str = "") -> None:
    form = f"form[data-action={action}]"
    if value:
        page.fill(f"{form} input", value)
    page.click(f"{form} button")


def submit_until_asked(page: Page, action: str) -> None:
    """Submit an action that has to be confirmed. The panel may move while the pointer is on its way to the button."""

    def is_asked() -> bool:
        submit(page, action)
        return bool(page.all("dialog[open]"))

    page.wait(is_asked, action)


def spec(lab: Lab, name: str) -> dict:
    return get(lab.node("m2"), f"/services/{name}")["Spec"]


def test_the_page_follows_updates_and_failing_nodes(lab: Lab, page: Page, web: str) -> None:
    page.wait(lambda: len(page.all(".task.running")) == 4, "four tasks run")
    before = page.wait(lambda: {each.get_attribute("id") for each in page.all(".task.running")}, "their ids")
    lab.node("m1").docker("service", "update", "--detach", "--no-resolve-image", "--force", web)
    page.wait(lambda: not before & {each.get_attribute("id") for each in page.all(".task")}, "all tasks are replaced")
    page.wait(lambda: len(page.all(".task.running")) == 4, "four new tasks run")

    # the dashboard was opened through m1: it goes on with another manager
    lab.node("m1").kill()
    page.find(".node.down", "m1")
    page.wait(lambda: len(page.all(".node:not(.down) .task.running")) == 4, "its tasks run elsewhere")
    page.click("nav button", "Managers")
    page.find("main p", "One more failure stops all changes.")
    # power it on from the page
    page.click("main a", "m1")
    submit(page, "lab-start")
    page.find("main p", "One more manager may fail.")
    page.wait(lambda: not page.driver.find_element("id", "problem").is_displayed(), "no problem is shown")


def test_the_page_carries_on_when_the_daemons_are_back(lab: Lab, page: Page, web: str) -> None:
    page.wait(lambda: len(page.all(".task.running")) == 4, "four tasks run")
    managers = [lab.node(name) for name in ("m1", "m2", "m3")]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda manager: manager.stop(), managers))
        page.find("#problem", "Connection lost")
        assert len(page.all(".task.running")) == 4, "what was known is still shown"
        list(pool.map(lambda manager: manager.start(), managers))
    page.wait(lambda: not page.driver.find_element("id", "problem").is_displayed(), "no problem is shown")
    lab.node("m2").docker("service", "scale", "--detach", f"{web}=5")
    page.wait(lambda: len(page.all(".task.running")) == 5, "the page follows changes again")


def test_every_action_runs_the_command_that_it_shows(lab: Lab, page: Page, web: str) -> None:
    page.click("nav button", "Services")
    page.click("main a", web)
    submit(page, "scale", "2")
    page.find(".outcome code", "docker service scale --detach web=2")
    assert spec(lab, web)["Mode"]["Replicated"]["Replicas"] == 2
    submit(page, "image", "busybox:latest")
    page.find(".outcome code", "docker service update --detach --image=busybox:latest web")
    submit(page, "restart")
    page.find(".outcome code", "docker service update --detach --force web")
    wait_for(lambda: spec(lab, web)["TaskTemplate"].get("ForceUpdate"), "the update is forced")
    submit(page, "rollback")
    page.find(".outcome code", "docker service rollback --detach web")
    # what can't be undone is asked first
    submit_until_asked(page, "remove-service")
    page.find("dialog code", "docker service rm web")
    page.click("dialog button", "Cancel")
    assert spec(lab, web)
    submit_until_asked(page, "remove-service")
    page.click("dialog button", "Run")
    page.wait(lambda: not page.all("aside h2"), "the panel closes with the service")

    page.click("nav button", "Swarm")
    page.click("main a", "w1")
    for action, wanted in (("pause", "pause"), ("activate", "active")):
        submit(page, action)
        page.wait(lambda wanted=wanted: wanted in page.find("aside dl").text, wanted)
    submit_until_asked(page, "drain")
    page.click("dialog button", "Run")
    page.wait(lambda: page.all(".node.drain"), "w1 is drained")
    submit(page, "activate")


def test_markup_stays_text(lab: Lab, page: Page) -> None:
    m1 = lab.node("m1")
    m1.docker(
        "service", "create", *QUICK, "--name", "odd", "--label", f"com.docker.stack.namespace={MARKUP}",
        "busybox", "sh", "-c", f"while echo '{MARKUP}'; do sleep 1; done",
    )  # fmt: skip
    try:
        page.click("nav button", "Stacks")
        page.find("section h2", MARKUP)
        page.click("main a", "odd")
        page.find(".lines p", MARKUP)
        assert not page.all("img")
    finally:
        m1.docker("service", "rm", "odd")


def test_the_keyboard_is_enough(lab: Lab, page: Page, web: str) -> None:
    page.wait(lambda: len(page.all(".task.running")) == 4, "four tasks run")
    page.driver.find_element("css selector", "nav button").click()
    focused = lambda: page.driver.switch_to.active_element  # noqa: E731
    for _ in range(8):
        if focused().get_attribute("data-kind") == "node":
            break
        page.press(Keys.TAB)
    page.press(Keys.ARROW_RIGHT)
    name = page.wait(lambda: focused().text, "a node has the focus")
    page.press(Keys.ENTER)
    page.find("aside h2", name)
    page.wait(lambda: focused().text == name, "the heading has the focus")
    page.press(Keys.ESCAPE)
    page.wait(lambda: not page.all("aside h2"), "the panel is closed")
    page.wait(lambda: focused().text == name, "the focus is back where it was")


def test_read_only_is_enforced_by_the_server(lab: Lab, web: str) -> None:
    with running_dashboard(environment(lab), "--read-only") as address, open_browser("--accept-lang=zh-CN") as driver:
        driver.get(address)
        page = Page(driver)
        page.click("nav button", "服务")
        page.click("main a", web)
        page.find("aside h3", "日志")
        assert page.all("form.action") == []
        script = """
            const done = arguments[0];
            fetch("/commands/scale", {method: "POST", body: '{"service": "web", "replicas": "1"}'})
                .then((response) => done(response.status));
        """
        assert driver.execute_async_script(script) == 403
        assert spec(lab, web)["Mode"]["Replicated"]["Replicas"] == 4
