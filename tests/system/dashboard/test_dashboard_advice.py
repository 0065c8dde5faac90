"""The page offers the step that keeps the data, and says nothing untrue. In a real browser; the state is canned."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.system.dashboard.browser import Page, open_browser, running_dashboard
from tests.system.dashboard.canned_swarm import ago, canned_swarm, node, service, task
from tests.system.dashboard.test_dashboard_pages import MARKUP, OF_SHOP, entry, of_docker, of_shoal, show

pytestmark = pytest.mark.root

WAITS = "waits for node n2, which has its volume data but is down; to start elsewhere without that data: stateful=false"
COPY = {"Stack": "shop", "NodeID": "n2", "Node": "n2", "Standby": "n1", "Volumes": ["data"], "AgeSeconds": 16}
MOVE = {"ID": "m", "Volumes": ["data"], "Source": "n2", "Target": "n1", "Snapshots": {}, "Warnings": [], "Progress": {}}
Served = tuple[Page, str, dict[str, Any], str]


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    answers = of_docker()
    answers["/nodes"].append(node("n3") | {"Spec": {"Role": "worker", "Availability": "drain"}})
    answers["/services"].append(service("api", labels=OF_SHOP))
    answers["/tasks"] += [task("off", "pending", node_id="", error=WAITS), task("api", "running", node_id="n3")]
    with (
        canned_swarm(tmp_path_factory.mktemp("canned") / "s", answers) as host,
        running_dashboard(os.environ | {"DOCKER_HOST": host}) as address,
        open_browser() as driver,
    ):
        yield Page(driver), address, answers, host


@pytest.fixture
def answers(served: Served) -> dict[str, Any]:
    served[2].update(of_shoal() | {"/shoal/standby": {"Copies": []}, "warning of /shoal/snapshots": ""})
    return served[2]


@pytest.fixture
def page(served: Served, answers: dict[str, Any]) -> Iterator[Page]:
    page = served[0]
    page.resize(1300, 900)
    page.driver.get(f"{served[1]}#overview")
    page.wait_until_loaded()
    yield page
    assert page.errors() == []


def test_an_application_shows_its_paths_and_the_log_of_its_site(page: Page, answers: dict[str, Any], tmp_path) -> None:
    slowdown = {"Release": "deployment 2", "P95MillisecondsBefore": 12}
    path = {"Service": "web", "Path": f"/search/{MARKUP}", "Requests": 40, "Errors": 0, "Share": 0.97}
    path |= {"MedianMilliseconds": 905, "P95Milliseconds": 1800, "P95MillisecondsBefore": 12, "SlowSince": slowdown}
    services = [{"Name": "api", "HasRoutes": False}, {"Name": "web", "HasRoutes": True}]
    answers["/shoal/top"] = {"Services": services, "Paths": [path], "Missing": ["n2"]}
    show(page, "stack/shop")
    shown = " ".join(page.find(".paths").text.split())
    assert f"/search/{MARKUP} slower since deployment 2 40 0 905 ms 1.8 s 12 ms 97 %" in shown
    assert "(n2)" in shown
    page.wait(lambda: page.find(".log select").get_attribute("value") == "web", "the site's log comes first")
    page.driver.save_screenshot(str(tmp_path / "paths.png"))
    page.resize(360, 700)
    assert page.driver.execute_script("return document.documentElement.scrollWidth") <= 360


def test_data_on_a_dead_host_is_failed_over_or_restored(page: Page, answers: dict[str, Any]) -> None:
    assert "stateful=false" not in page.find(".node.waiting", "Move or restore data").text
    answers["/shoal/standby"] = {"Copies": [COPY]}
    page.find(".node.waiting [data-action=failover]", "Fail n2 over")
    assert "The standby copy on n1 is probably newer than any backup" in show(page, "volume/data")
    assert "node failover --detach n2" in page.ask("failover")
    page.click("dialog button", "Cancel")
    answers["/shoal/moves"] = [
        MOVE | {"FailedOver": True, "Snapshots": {"data": "s"}, "Phase": "done", "StartedAt": ago(5)}
    ]
    page.find("[data-operation]", "failover from n2 to n1")


def test_a_volume_says_why_it_cannot_move_and_finds_its_repository_again(page: Page, answers: dict[str, Any]) -> None:
    answers["/shoal/volumes/data/targets"] |= {"MoveObstacles": {"n1": "node n2 is down"}}
    answers["warning of /shoal/snapshots"] = "the repository is missing"
    shown = show(page, "volume/data")
    assert "It can't be moved from n1: node n2 is down" in shown
    assert "the repository is missing" in shown
    answers["warning of /shoal/snapshots"] = ""
    page.wait(lambda: "the repository is missing" not in page.find("main").text, "the snapshots are listed again")


def test_a_restore_raises_no_alarm_and_its_progress_gets_the_focus(page: Page, answers: dict[str, Any]) -> None:
    answers["/shoal/volumes/data/plans/restore"] = {
        "Lines": ["Would give it the data of 2020-03-04 12:00:00 +0000 UTC."]
    }
    answers["/shoal/volumes/data/restore"] = {"ID": "m", "Warnings": []}
    page.resize(360, 400)
    show(page, "volume/data")
    asked = page.ask("restore")
    assert "Mar 4, 2020" in asked
    assert "UTC" not in asked
    page.click("dialog .primary")
    page.find(".outcome.started")
    answers["/shoal/moves"] = [MOVE | {"Snapshots": {"data": "0"}, "Phase": "stopping", "StartedAt": ago(5)}]
    page.wait(lambda: page.driver.switch_to.active_element.text == "Moves and restores", "the progress has the focus")
    stopped = {"Kind": "replicas", "Subject": "web", "Services": ["web"], "Text": "it runs no task", "Remedy": ""}
    earlier = stopped | {"Kind": "route", "Text": "it has failed before", "Since": ago(60)}
    answers["/shoal/status"] = {"Alerts": [stopped | {"Since": ago(1)}, earlier], "Notifies": True}
    page.open("overview")
    page.wait(lambda: page.texts(".alert > p") == ["it has failed before"], "only the earlier failure is an alarm")


def test_a_cancelled_drain_is_an_alarm_and_can_be_tried_again(page: Page, answers: dict[str, Any]) -> None:
    move = MOVE | {"Source": "n3", "Phase": "failed", "Cancelled": True, "StartedAt": ago(5)}
    answers["/shoal/moves"] = [move]
    answers["/shoal/nodes/n3/drain"] = {"Tasks": ["api.1"], "Waiting": [], "Volumes": ["data"], "Moves": [move]}
    page.open("node/n3")
    page.find(".heading .badge.bad", "drain stands still")
    page.find("[data-action=drain]", "Try the drain again")


def test_a_double_click_runs_one_command(page: Page, answers: dict[str, Any]) -> None:
    answers["/shoal/moves"] = [MOVE | {"Phase": "copying", "StartedAt": ago(5)}]
    show(page, "volume/data")
    button = page.find("[data-action=cancel-move] button")
    page.driver.execute_script("arguments[0].click(); arguments[0].click()", button)
    page.find(".outcome:not(.running)")
    assert len(page.all(".outcome")) == 1


def test_an_answer_does_not_count_for_a_stack_that_was_deployed_since(page: Page, answers: dict[str, Any]) -> None:
    show(page, "stack/shop")
    page.ask("remove-stack")
    answers["/shoal/stacks/shop/deployments"] = [{"Number": 4, "CreatedAt": ago(0), "Outcome": "live"}]
    page.click("dialog .primary")
    page.find(".outcome.failed", "shop has changed since the question")


def test_a_failed_deployment_leads_to_its_own_time_and_can_be_accepted(page: Page, answers: dict[str, Any]) -> None:
    times = {"CreatedAt": "2027-01-01T00:00:00Z", "EndedAt": "2027-01-01T00:01:00Z"}
    failed = {"Number": 3, "Outcome": "undone", "Failure": {"Service": "web", "TaskID": "forgotten"}}
    answers["/shoal/stacks/shop/deployments"] = [failed | times]
    step = {"Text": "deploy a fix, or accept the earlier release with", "Command": "shoal rollback shop"}
    alert = {"Kind": "release", "Subject": "web", "Text": "rolled back", "Remedy": "", "Steps": [step]}
    answers["/shoal/status"] = {"Alerts": [alert], "Notifies": True}
    page.open("stack/shop")
    address = page.find(".deployments a", "Log of web").get_attribute("href")
    assert address.endswith("#logs/web?time=range&since=1798761600&until=1798761660")
    assert "shoal stack rollback --detach shop" in page.ask("accept-deployment")


def test_filters_and_the_history_say_what_is_so(page: Page, answers: dict[str, Any]) -> None:
    answers["/shoal/history"] = [
        entry("released", 60, revision="3", fields="ForceUpdate"),
        entry("task-failed", 600, revision="2", node="n1"),
        entry("failure", 700, "incident", "n1", finding="host-crash", end=ago(610)),
        entry("task-failed", 9000, revision="1", node="n1"),
    ]
    show(page, "volumes")
    page.fill("#filter", "nothing")
    page.find("main", "Nothing matches the filter.")
    show(page, "services")
    page.fill("#filter", "shop.example")
    page.wait(lambda: page.texts("tbody th") == ["web"], "a route finds its service")
    page.open("service/web")
    page.find("[data-entry=released]", "was restarted")
    page.find(".revisions li:last-child", "had failing tasks")
    assert "had failing tasks" not in page.find(".revisions li").text


def test_a_tab_says_in_view_that_its_dashboard_has_ended_or_is_another(page: Page, served: Served) -> None:
    environment = os.environ | {"DOCKER_HOST": served[3]}
    with running_dashboard(environment, "--port", "0") as address:
        page.driver.get(f"{address}#service/web")
        page.wait_until_loaded()
        page.resize(1300, 400)
        page.driver.execute_script("scrollTo(0, 600)")
    page.find("#problem", "Trying again")
    assert page.driver.execute_script("return scrollY") > 0
    assert 0 < page.driver.execute_script("return document.getElementById('problem').getBoundingClientRect().top") < 99
    with running_dashboard(environment, "--port", str(urlsplit(address).port)):
        page.find("#problem", "Open the address that")
