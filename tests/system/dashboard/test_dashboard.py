"""The dashboard in a real browser, on a lab."""

from __future__ import annotations

import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from selenium.webdriver.common.keys import Keys

from shoal.lab.lab import Lab
from tests.system.dashboard.browser import Page, environment, open_browser, running_dashboard
from tests.system.lab import node_id, running_lab
from tests.system.swarm import get

pytestmark = pytest.mark.root

QUICK = ("--detach", "--no-resolve-image", "--stop-grace-period", "0s", "--update-monitor", "100ms")
MISSING = "127.0.0.1:1/missing:1"
MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running_lab(managers=3, workers=1) as lab:
        yield lab


@pytest.fixture(scope="module")
def browser(lab: Lab) -> Iterator[tuple[Page, str]]:
    with running_dashboard(environment(lab)) as address, open_browser() as driver:
        yield Page(driver), address


@pytest.fixture
def page(browser: tuple[Page, str]) -> Iterator[Page]:
    page, address = browser
    page.use_language("en-US")
    page.driver.get(address)
    assert "token" not in page.driver.current_url
    page.find(".node h3", "w1")
    yield page
    assert page.errors() == []


def create(lab: Lab, name: str, *words: str) -> str:
    return lab.node("m2").docker("service", "create", *QUICK, "--name", name, *words).stdout.strip()


@pytest.fixture(autouse=True)
def without_services(lab: Lab) -> Iterator[None]:
    yield
    for service in get(lab.node("m2"), "/services"):
        lab.node("m2").request("DELETE", f"/services/{service['ID']}")


@pytest.fixture
def web(lab: Lab) -> str:
    create(lab, "web", "--replicas", "4", "busybox", "sleep", "1000")
    return "web"


def spec(lab: Lab, name: str) -> dict:
    return get(lab.node("m2"), f"/services/{name}")["Spec"]


def open_service(page: Page, name: str) -> None:
    page.click("nav a", "Services")
    page.click(".services-page a", name)
    page.find("h1", name)


def test_the_page_follows_updates_and_failing_nodes(lab: Lab, page: Page, web: str) -> None:
    page.wait(lambda: len(page.all(".task.running")) == 4, "four tasks run")
    before = page.wait(lambda: {each.get_attribute("id") for each in page.all(".task.running")}, "their ids")
    lab.node("m1").docker("service", "update", "--detach", "--no-resolve-image", "--force", web)
    page.wait(lambda: not before & {each.get_attribute("id") for each in page.all(".task")}, "all tasks are replaced")
    page.wait(lambda: len(page.all(".task.running")) == 4, "four new tasks run")

    lab.node("m1").shoal("swarm", "update", "--failover-delay", "0s")
    # the dashboard was opened through m1: it goes on with another manager, which has the history too
    lab.node("m1").kill()
    page.find(".node.down", "m1")
    page.find("[data-entry=down]", "m1")
    page.find("[data-entry=released]", web)
    page.wait(lambda: len(page.all(".node:not(.down) .task.running")) == 4, "its tasks run elsewhere")
    page.click("[data-alert=node] a", "m1")
    page.click("nav a", "Nodes")
    page.find(".quorum", "One more failure stops all changes.")
    # power it on from the page
    page.click("main a", "m1")
    page.click("[data-action=lab-start] button")
    page.succeeded("shoal lab start m1")
    page.click("nav a", "Nodes")
    page.find(".quorum", "One more manager may fail.")
    page.wait(lambda: len(page.all(".meter")) == 3 * len(lab.nodes), "all nodes show CPU, memory and disk")
    assert not page.driver.find_element("id", "problem").is_displayed()
    page.fill("#filter", "leader")
    page.wait(lambda: len(page.all("a[data-kind=node]")) == 1, "only the leader is listed")


def test_the_page_carries_on_when_the_daemons_are_back(lab: Lab, page: Page, web: str) -> None:
    page.wait(lambda: len(page.all(".task.running")) == 4, "four tasks run")
    managers = [lab.node(name) for name in ("m1", "m2", "m3")]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda manager: manager.stop(), managers))
        page.find("#problem", "Connection lost")
        assert len(page.all(".task")) >= 4, "what was known is still shown"
        assert not page.all("#attention.calm")
        list(pool.map(lambda manager: manager.start(), managers))
    page.wait(lambda: not page.driver.find_element("id", "problem").is_displayed(), "no problem is shown")
    lab.node("m2").docker("service", "scale", "--detach", f"{web}=5")
    page.wait(lambda: len(page.all(".task.running")) == 5, "the page follows changes again")
    page.click("nav a", "History")
    page.find("[data-entry=created]", web)
    page.find("[data-entry=scaled]", "web was scaled from 4 to 5")


def test_actions_say_what_they_will_do_and_run_the_command_that_they_show(lab: Lab, page: Page, web: str) -> None:
    page.wait(lambda: len(page.all(".task.running")) == 4, "four tasks run")
    open_service(page, web)
    asked = page.ask("scale", "1")
    assert "deploy.replicas: 4 → 1" in asked
    assert "docker service scale --detach web=1" in asked
    (stopped,) = [line for line in asked.splitlines() if line.startswith("Would stop ")]
    page.click("dialog button", "Cancel")
    assert spec(lab, web)["Mode"]["Replicated"]["Replicas"] == 4
    page.ask("scale", "1")
    page.confirm()
    (left,) = page.wait(lambda: len(names := page.texts(".present tbody th")) == 1 and names, "one task is left")
    assert (stopped.count("web."), left in stopped) == (3, False)

    assert f"Would replace {left}." in page.ask("restart")
    page.confirm()
    assert spec(lab, web)["TaskTemplate"]["ForceUpdate"] == 1
    page.find("[data-entry=completed]")
    assert f"Would replace {left}." in page.ask("rollback")
    page.confirm()
    assert spec(lab, web)["TaskTemplate"]["ForceUpdate"] == 0
    assert f"→ {MISSING}" in page.ask("image", MISSING)
    page.confirm()
    page.find(".revisions li", f"→ {MISSING}")
    assert f"image: {MISSING} → busybox" in page.ask("rollback-to")
    page.confirm()
    assert MISSING not in spec(lab, web)["TaskTemplate"]["ContainerSpec"]["Image"]
    assert "docker service rm web" in page.ask("remove-service")
    page.confirm()
    page.find("h1", "no longer exists")

    page.open(f"node/{node_id(lab.node('w1'))}")
    for action, wanted in (("pause", "paused"), ("activate", "ready")):
        page.click(f"[data-action={action}] button")
        page.succeeded("docker node update")
        page.find(".heading .badge", wanted)
    page.ask("drain")
    page.confirm()
    page.find(".heading .badge", "drained")
    lab.node("m2").docker("node", "update", "--availability=active", "w1")


def test_a_person_accepts_only_the_losses_that_the_page_has_shown(lab: Lab, page: Page) -> None:
    create(lab, "store", "busybox", "sh", "-c", "touch /rows/a /more/a; exec sleep 1000")
    lab.node("m2").docker("service", "update", *QUICK, "--mount-add", "source=rows,target=/rows", "store")
    open_service(page, "store")
    page.find("[data-action=rollback]")
    assert "production would lose the data of store" in page.ask("rollback")
    lab.node("m2").docker("service", "update", *QUICK, "--mount-add", "source=more,target=/more", "store")
    page.click("dialog button[value=yes]")
    page.find(".outcome.failed", "nothing was run")
    assert "/more" in page.ask("rollback")
    page.click("dialog button[value=yes]")
    page.wait(lambda: len(spec(lab, "store")["TaskTemplate"]["ContainerSpec"]["Mounts"]) == 1, "it is rolled back")


def test_a_failure_stays_visible_and_markup_stays_text(lab: Lab, page: Page) -> None:
    words = ("--restart-condition", "none", "--label", f"com.docker.stack.namespace={MARKUP}", "--env", f"A={MARKUP}")
    create(lab, "odd", *words, "busybox", "sh", "-c", 'echo "$A" >&2; exit 7')
    page.click("nav a", "Services")
    page.find("section h2", MARKUP)
    page.click("main a", "odd")
    page.find(".failure .badge", "exit code 7")
    page.find(".failure pre", MARKUP)
    page.find(".lines p", MARKUP)
    page.find(".variables dd", "•••")
    page.click(".variables button")
    page.find(".variables dd", MARKUP)
    assert not page.all("main img")
    page.click("nav a", "Services")
    page.ask("remove-stack")
    page.confirm()
    assert get(lab.node("m2"), "/services") == []


def test_usage_and_logs_come_from_all_nodes(lab: Lab, page: Page) -> None:
    script = 'echo "out of $SLOT"; echo "error of $SLOT" >&2; sleep 1000'
    create(lab, "talk", "--replicas", "2", "--env", "SLOT={{.Task.Slot}}", "busybox", "sh", "-c", script)
    terminal = create(lab, "terminal", "--tty", "busybox", "sh", "-c", "echo typed; sleep 1000")
    page.wait(lambda: len(page.all(".task.running")) == 3, "the tasks run")
    open_service(page, "talk")
    page.wait(lambda: page.find("[data-graph=Memory] b").text != "0 B", "memory is measured")
    assert "not included" not in page.find(".usage").text

    page.click(".log a", "Fill the window")
    page.wait(lambda: len(page.all(".logs-page [data-stream]")) == 4, "all lines are shown")
    assert page.find(".lines").size["height"] > 0.6 * page.driver.execute_script("return innerHeight")
    colours = {each.value_of_css_property("color") for each in page.all(".lines p span")}
    assert (len(page.all("[data-stream=stderr]")), len(colours)) == (2, 1)
    page.choose("[name=task]", "talk.2")
    page.wait(lambda: sorted(page.texts(".lines p span")) == ["error of 2", "out of 2"], "the lines of one task")
    page.fill("[name=search]", "OUT")
    page.wait(lambda: page.texts(".lines p span") == ["out of 2"], "the line that was searched")
    page.choose("[name=time]", "Between")
    enter = "arguments[0].value = arguments[1]; arguments[0].dispatchEvent(new Event('change', {bubbles: true}))"
    for field, year, shown in (("until", 2001, "No lines"), ("until", 2200, "out of 2"), ("since", 2199, "No lines")):
        page.driver.execute_script(enter, page.find(f"[name={field}]"), f"{year}-01-01T00:00")
        page.find(".lines", shown)
    page.open(f"logs/{terminal}")
    page.wait(lambda: page.texts(".lines p span") == ["typed"], "the line of a terminal")


def test_logs_are_searched_on_their_nodes_and_a_part_says_so(lab: Lab, page: Page) -> None:
    script = "echo an early needle; seq 500; printf %030000d 7; echo; sleep 1000"
    chatty = create(lab, "chatty", "busybox", "sh", "-c", script)
    page.open(f"logs/{chatty}")
    page.find(".part", "there may be earlier ones")
    page.wait(lambda: page.texts(".lines p span")[-1] == "7".zfill(30_000), "the long line is whole")
    page.choose("[name=task]", "chatty.1")
    page.wait(lambda: len(page.all(".lines p span")) == 502, "the task's whole log is shown")
    assert not page.all(".part")

    lab.node("m2").docker("service", "scale", "--detach", "chatty=0")
    page.wait(lambda: not get(lab.node("m2"), "/tasks"), "its task is removed")
    page.wait(lambda: not any("chatty.1" in each for each in page.texts("[name=task] option")), "the page knows")
    page.choose("[name=task]", "All tasks")
    page.fill("[name=search]", "Needle")
    page.wait(lambda: page.texts(".lines p span") == ["an early needle"], "the line of the removed task is found")
    page.choose("[name=time]", "Last hour")
    page.driver.refresh()
    page.wait(lambda: page.texts(".lines p :is(b, span)") == ["chatty.1", "an early needle"], "the filters are kept")


@contextmanager
def faulty(lab: Lab, fault: str) -> Iterator[None]:
    m1 = lab.node("m1")
    m1.freeze() if fault == "frozen" else lab.partition("m1")
    try:
        yield
    finally:
        m1.thaw() if fault == "frozen" else lab.heal()


@pytest.mark.parametrize("fault", ["frozen", "cut off"])
def test_another_host_takes_over_from_one_that_hangs_or_is_cut_off(lab: Lab, page: Page, fault: str) -> None:
    hosts = ",".join(lab.node(name).host for name in ("m1", "m2", "m3"))
    with running_dashboard(os.environ | {"SHOAL_HOST": hosts}) as address:
        page.driver.get(f"{address}#overview")
        page.find(".node.ready", "m1")
        with faulty(lab, fault):
            page.find(".node.down", "m1")
            page.find("[data-alert=node]", "m1")
            assert len(page.all(".node.down")) == 1
            page.wait(lambda: not page.find("#problem").is_displayed(), "the state is current")
        page.find(".node.ready", "m1")


def test_without_another_host_the_page_says_that_its_state_is_stale(lab: Lab, page: Page) -> None:
    with running_dashboard(os.environ | {"SHOAL_HOST": lab.node("m1").host}) as address:
        page.driver.get(f"{address}#overview")
        for fault, reason in (("frozen", "doesn't answer"), ("cut off", "knows no leader")):
            page.find(".node.ready", "m1")
            with faulty(lab, fault):
                assert "This is the state of" in page.find("#problem", reason).text
                assert not page.all(".calm")
            page.wait(lambda: not page.find("#problem").is_displayed(), "the state is current")


def test_the_keyboard_is_enough(page: Page) -> None:
    focused = lambda: page.driver.switch_to.active_element  # noqa: E731
    for _ in range(20):
        if focused().get_attribute("data-kind") == "node":
            break
        page.press(Keys.TAB)
    page.press(Keys.ARROW_RIGHT)
    assert focused().text == "m2"
    page.press(Keys.ENTER)
    page.wait(lambda: (focused().tag_name, focused().text) == ("h1", "m2"), "the heading has the focus")
    page.press(Keys.TAB)
    page.press(Keys.TAB)
    page.press(Keys.ENTER)
    page.wait(lambda: focused().text == "Cancel", "the harmless answer has the focus")
    page.press(Keys.ESCAPE)
    page.wait(lambda: focused().text == "Drain", "the focus is back on the button")
    page.press(Keys.ESCAPE)
    page.wait(lambda: (focused().tag_name, focused().text) == ("a", "m2"), "the focus is back where it was")


def test_read_only_is_enforced_by_the_server(lab: Lab, page: Page, web: str) -> None:
    with running_dashboard(environment(lab), "--read-only") as address:
        page.use_language("zh-CN")
        page.driver.get(address)
        page.click("nav a", "服务")
        page.click(".services-page a", web)
        page.find("main h2", "日志")
        assert page.all("form.action") == []
        script = """
            const done = arguments[0];
            fetch("/commands/scale", {method: "POST", body: '{"service": "web", "replicas": "1"}'})
                .then((response) => done(response.status));
        """
        assert page.driver.execute_async_script(script) == 403
        assert spec(lab, web)["Mode"]["Replicated"]["Replicas"] == 4


def test_canaries_are_promoted(lab: Lab, page: Page) -> None:
    create(lab, "birds", "--replicas", "2", "--label", "shoal.update.canary=1", "busybox", "sleep", "1000")
    page.wait(lambda: len(page.all(".task.running")) == 2, "the tasks run")
    open_service(page, "birds")
    assert "Would wait for promotion after 1 of them." in page.ask("restart")
    page.confirm()
    page.find(".heading .badge", "awaiting promotion")
    assert page.ask("promote").count("birds.") == 1
    page.confirm()
    page.find("[data-entry=completed]")


def test_roles_and_faults_of_a_node(lab: Lab, page: Page) -> None:
    def press(action: str, command: str, state: str) -> None:
        page.click(f"[data-action={action}] button")
        page.succeeded(command)
        page.find(".heading", state)

    page.open(f"node/{node_id(lab.node('w1'))}")
    press("promote-node", "docker node promote w1", "manager")
    page.find(".about dd", "reachable")
    page.ask("demote-node")
    page.confirm()
    page.wait(lambda: "Reachability" not in page.find(".about").text, "it is a worker")
    for fault, state in (
        ("freeze", "down"),
        ("thaw", "ready"),
        ("partition", "down"),
        ("heal", "ready"),
        ("kill", "down"),
    ):
        press(f"lab-{fault}", f"shoal lab {fault} w1", state)
    page.ask("remove-node")
    page.confirm()
    page.find("h1", "no longer exists")
    lab.node("w1").erase()
    Lab.up(name=lab.name)
