"""What the dashboard's pages make of a swarm's state, in a real browser. The state is canned."""

from __future__ import annotations

import math
import os
import re
import time
from collections.abc import Iterator
from typing import Any

import pytest

from shoal.model.status.kinds import KINDS
from tests.system.dashboard.browser import Page, open_browser, running_dashboard
from tests.system.dashboard.canned_swarm import ago, canned_swarm, node, service, task

pytestmark = pytest.mark.root

MARKUP = "<img src=x onerror=alert(1)>"
OF_SHOP = {"com.docker.stack.namespace": "shop"}
WITHOUT_DATA = "started without the data of volume data: the data is on node n2"
PAGES = (
    "stacks",
    "stack/shop",
    "overview",
    "services",
    "nodes",
    "volumes",
    "routes",
    "history",
    "service/web",
    "logs/web",
    "node/n1",
    "volume/data",
)
# the colours of the texts, borders, backgrounds and curves of some elements
COLOURS = """
return [...document.querySelectorAll(arguments[0])].flatMap((each) => {
    const style = getComputedStyle(each);
    return [style.color, style.borderLeftColor, style.backgroundColor, style.stroke];
});
"""


def alert(kind: str, subject: str) -> dict[str, str]:
    return {"Kind": kind, "Subject": subject, "Text": f"cause of {kind} {MARKUP}", "Remedy": f"run `mend {kind}`"}


def entry(action: str, seconds: int, kind: str = "service", name: str = "web", **about: str) -> dict[str, Any]:
    return {"Time": ago(seconds), "Type": kind, "ID": name, "Action": action, "Attributes": {"name": name, **about}}


def usage() -> dict[str, Any]:
    """An hour, of which a quarter wasn't measured."""
    now = int(time.time()) // 30 * 30
    point = {"CPU": 0.25, "Memory": 2 * 10**9, "Requests": 12, "Errors": 0}
    past = [point | {"Time": now - 30 * back} for back in range(119, -1, -1) if not 30 <= back < 60]
    return {"Now": point | {"Time": now + 10}, "Period": 30, "Past": past}


def of_docker() -> dict[str, Any]:
    data = [{"Type": "volume", "Source": "data", "Target": "/data"}]
    web = service(
        "web",
        labels=OF_SHOP,
        Env=["PASSWORD=hunter2"],
        Mounts=data,
        Secrets=[{"SecretName": "key", "File": {"Name": "key"}}],
    )
    web["Spec"]["TaskTemplate"]["Resources"] = {"Limits": {"MemoryBytes": 256 << 20}}
    web["Spec"]["TaskTemplate"]["ContainerSpec"]["Healthcheck"] = {"Test": ["CMD", "true"], "Interval": 10**10}
    return {
        "/nodes": [node("n1"), node("n2", "down")],
        "/services": [
            web,
            service("done", None, labels=OF_SHOP),
            service("sleeper", 0, labels={"shoal.autoscale": "0-3"}),
            service("off", 0),
            service("starter"),
            service("updater", update="updating"),
            service("crasher"),
            service("nowhere"),
            service("empty"),
        ],
        "/tasks": [
            task("web", "running"),
            task("web", "pending", "shutdown", "", "will never run"),
            task("done", "complete", "complete"),
            task("starter", "starting"),
            task("updater", "ready", "ready"),
            task("crasher", "failed", "shutdown", error="out of luck"),
            task("nowhere", "pending", node_id="", error="no suitable node"),
            task("empty", "running", error=WITHOUT_DATA),
        ],
    }


def of_shoal() -> dict[str, Any]:
    spec = of_docker()["/services"][0]["Spec"]
    earlier = service("web", 2, labels=OF_SHOP, Env=["PASSWORD=earlier"])["Spec"]
    volume = {"Name": "data", "NodeID": "n1", "Node": "n1", "Size": 41 * 10**6, "Services": ["web"], "Note": ""}
    certificate = {"Source": "acme", "Issuer": "An Authority", "NotAfter": "2099-03-04T12:00:00Z"}
    route = {"Address": "shop.example", "Host": "shop.example", "ServiceID": "web", "Service": "web", "Tasks": [{}]}
    alerts = [alert("crashes", "crasher"), alert("replicas", "nowhere"), alert("disk", "n2"), alert("new", "swarm")]
    alerts.append(alert("data", "empty") | {"Text": f"task empty.1 {WITHOUT_DATA}"})
    deployments = [
        {
            "Number": number,
            "CreatedAt": ago(600),
            "Outcome": outcome,
            "WasLive": outcome == "live",
            "Commit": str(number) * 40,
            "CommitSubject": MARKUP,
        }
        for number, outcome in ((3, "undone"), (2, "live"), (1, "live"))
    ]
    data = [{"Name": "data", "Node": "n1", "NeedsBackup": True, "LastBackup": ago(3 * 3600)}]
    return {
        "/shoal/role": {"Role": "admin"},
        "/shoal/applications": [
            {"Name": "shop", "Addresses": ["https://shop.example"], "Deployments": deployments, "Data": data}
            | {"Health": "healthy", "Live": 2}
        ],
        "/shoal/stacks/shop/deployments": deployments,
        "/shoal/moves": [],
        "/shoal/volumes/data/targets": {"Move": {"n1": []}, "Restore": ["n1"]},
        "/shoal/volumes/data/plans/restore": {"Lines": [f"Would stop {MARKUP}."]},
        "/shoal/services/done/runs": {
            "Next": ago(-3.5 * 86400),
            "Runs": [{"Outcome": "succeeded", "Began": ago(72), "Ended": ago(60), "TaskID": "t"}],
        },
        "/shoal/status": {"Alerts": alerts, "Notifies": True},
        "/shoal/audit": [
            {
                "Time": ago(9),
                "Actor": "token:ci@192.0.2.7",
                "Action": "refused",
                "Subject": MARKUP,
                "Fields": ["Mounts.Source"],
            }
        ],
        "/shoal/history": [
            entry("moved", 60, "volume", "data", services="web", to="n1", **{"from": "n2"}),
            entry("down", 120, "node", "n2", text=MARKUP),
            entry("released", 1800, revision="2", image="web:2"),
            entry("released", 3 * 86400, revision="1", image="web:1"),
        ],
        "/shoal/services/web/history": [
            {"Revision": number, "CreatedAt": ago(1800), "Current": number == 2, "Spec": each}
            for number, each in ((2, spec), (1, earlier))
        ],
        "/shoal/services/web/usage": usage() | {"Missing": ["n2"]},
        "/shoal/nodes/usage": {"n1": usage() | {"Disks": [{"Path": "/var", "Used": 3 * 10**9, "Free": 10**9}]}},
        "/shoal/volumes": [volume | {"LastBackup": "2020-03-04T12:00:00Z", "Outdated": False, "KeptUntil": None}],
        "/shoal/backups": {"web/1": {"Error": "", "Doing": "", "Warning": ""}},
        "/shoal/snapshots": [{"ID": "0123456789abcdef", "Time": ago(7200), "Kind": "files"}],
        "/shoal/routes": [route | {"Certificate": certificate, "Errors": [], "Allow": [], "Authentication": False}],
    }


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Page, str, dict[str, Any]]]:
    answers = of_docker()
    with (
        canned_swarm(tmp_path_factory.mktemp("canned") / "s", answers) as host,
        running_dashboard(os.environ | {"DOCKER_HOST": host}) as address,
        open_browser() as driver,
    ):
        yield Page(driver), address, answers


@pytest.fixture
def answers(served: tuple[Page, str, dict[str, Any]]) -> dict[str, Any]:
    served[2].update(of_shoal())
    return served[2]


@pytest.fixture
def page(served: tuple[Page, str, dict[str, Any]], answers: dict[str, Any]) -> Iterator[Page]:
    page, address, _ = served
    page.resize(1300, 900)
    page.driver.get(f"{address}#overview")
    page.wait_until_loaded()
    yield page
    assert page.errors() == []


def show(page: Page, address: str) -> str:
    page.open(address)
    page.wait_until_loaded()
    return page.find("main").text


def has_red(page: Page, selector: str) -> bool:
    found = (re.match(r"rgb\((\d+), (\d+), (\d+)", each) for each in page.driver.execute_script(COLOURS, selector))
    return any(int(each[1]) > max(int(each[2]), int(each[3])) + 50 for each in found if each)


def test_what_needs_attention_comes_first_with_cause_and_next_step(page: Page) -> None:
    assert page.texts("main h2")[0].startswith("Needs attention")
    for kind in ("crashes", "replicas", "disk", "new"):
        page.find(f"[data-alert={kind}]", f"cause of {kind} {MARKUP}")
        page.find(f"[data-alert={kind}] .remedy code", f"mend {kind}")
    page.find("[data-alert=crashes] .failure", "out of luck")
    page.find("[data-alert=data]", f"empty.1 {WITHOUT_DATA}")
    assert (page.driver.title, page.all("main img")) == ("(5) Shoal", [])
    page.click("[data-alert=disk] a")
    page.find(".node-page [data-alert=disk]")


def test_only_tasks_that_may_still_run_are_waiting(page: Page) -> None:
    assert page.texts(".waiting .task, .waiting .note") == ["nowhere.1", "no suitable node"]
    assert "will never run" not in show(page, "service/web")


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_only_failures_have_their_colour(page: Page, scheme: str) -> None:
    page.use_scheme(scheme)
    assert not has_red(page, ".task")
    hues = "import('/page/formats.js').then(({hue}) => arguments[0]([...Array(999).keys()].map((n) => hue(`s${n}`))))"
    assert all(90 < each < 300 for each in page.driver.execute_async_script(hues))
    show(page, "services")
    assert dict(zip(page.texts("tbody th"), page.texts("tbody .badge"), strict=True)) == {
        "crasher": "crashing",
        "done": "completed",
        "empty": "without its data",
        "nowhere": "lacks tasks",
        "off": "scaled to zero",
        "sleeper": "asleep",
        "starter": "starting",
        "updater": "updating",
        "web": "running",
    }
    red = [name for name in page.texts("tbody th") if has_red(page, f"tr:has([href='#service/{name}']) *")]
    assert red == ["crasher", "empty", "nowhere"]
    show(page, "service/web")
    assert not has_red(page, "main *:not(button)")


def test_a_service_shows_all_that_it_is(page: Page) -> None:
    shown = show(page, "service/web")
    for part, words in {
        ".routes": ("shop.example", "An Authority", "2099"),
        ".volumes": ("data", "n1", "41 MB", "2020"),
        ".payloads": ("key",),
        ".variables": ("PASSWORD",),
        ".limits": ("limits.memory", "256MiB"),
        ".health": ("CMD true", "10s"),
        ".revisions": ("deploy.replicas: 2 → 1", "environment.PASSWORD: changed", "volumes: nothing → data:/data"),
        ".past": ("data was moved from n2 to n1", "revision 1, web:1"),
        ".usage": ("25", "2.0 GB", "12/s", "0/s", "not included: 1 (n2)"),
    }.items():
        assert all(word in page.find(part).text for word in words), page.find(part).text
    assert "went down" not in shown
    assert all(re.search(r"[A-Z][a-z]{2} \d+, ", each) for each in page.texts("time")), "times have dates"
    # two stretches that were measured, and the release of half an hour ago
    for field in ("CPU", "Memory", "Requests", "Errors"):
        (mark,) = page.all(f"[data-graph={field}] .mark")
        assert (len(page.all(f"[data-graph={field}] .curve")), round(float(mark.get_attribute("x1")), -2)) == (2, 500)


def test_a_week_shows_releases_incidents_and_gaps(page: Page, answers: dict[str, Any], tmp_path) -> None:
    now = int(time.time()) // 300 * 300

    def point(back: int) -> dict[str, Any]:
        load = 1.2 + math.sin(back / 46)
        measured = {
            "CPU": load / 4,
            "Memory": 10**8,
            "PeakMemory": 10**8 + (2016 - back) % 700 * 10**5,
            "Requests": 9 * load,
        }
        trouble = {"Errors": 3 * (back == 300), "ResponseSeconds": 1.2 if back == 300 else load / 10}
        return measured | trouble | {"Time": now - 300 * back, "Incomplete": 600 <= back < 800}

    past = [point(back) for back in range(2015, -1, -1) if not 1200 <= back < 1300]
    answers["/shoal/services/web/usage"] = {
        "Now": point(0),
        "Period": 300,
        "Past": past,
        "Missing": [],
        "HasRoutes": True,
    }
    about = {"name": "shop.example", "services": "web", "text": "<b>24</b> failed", "end": ago(89_930)}
    answers["/shoal/history"].append(
        {"Time": ago(90_000), "Type": "incident", "ID": "a", "Action": "failure", "Attributes": about}
    )
    show(page, "nodes")
    show(page, "service/web")
    page.click(".spans button", "Week")
    page.wait(lambda: len(page.all(".graph .incident")) == 5, "each graph has the incident")
    page.driver.save_screenshot(str(tmp_path / "week.png"))
    drawn = [len(page.all(f"[data-graph=ResponseSeconds] {part}")) for part in (".area", ".incomplete", ".mark")]
    assert drawn == [3, 1, 2]
    assert round(float(page.all(".graph .incident")[0].get_attribute("x")), -1) == 850
    assert "peak 3.0/s" in page.find("[data-graph=Errors]").text
    page.find(".past", "<b>24</b> failed")
    page.click(".spans button", "Hour")


def test_values_of_variables_reach_the_page_only_on_request(page: Page) -> None:
    show(page, "service/web")
    sent = "fetch('/data/services/web').then((response) => response.text()).then(arguments[0])"
    assert not re.search("hunter2|earlier", page.driver.execute_async_script(sent) + page.driver.page_source)
    page.click(".variables button", "Show values")
    page.find(".variables", "hunter2")
    page.find(".revisions", "environment.PASSWORD: earlier → hunter2")
    show(page, "services")
    assert "hunter2" not in show(page, "service/web")


def test_nodes_volumes_routes_and_history(page: Page) -> None:
    assert re.search(r"6\s% of 4 CPU\s+2.0 GB of 8.0 GB\s+75\s%, 1.0 GB free", show(page, "nodes"))
    assert "/var" in show(page, "node/n1")
    assert "doesn't say what it uses" in show(page, "node/n2")
    assert re.search(r"shop.example\s+serving\s+web\s+1\s+everybody\s+An Authority", show(page, "routes"))
    assert re.search(r"data\s+n1\s+in use\s+41 MB\s+web", show(page, "volumes"))
    page.click("main a", "data")
    asked = page.ask("restore")
    assert f"Would stop {MARKUP}." in asked
    assert "shoal volume restore --detach --node=n1 --snapshot=01234567 data" in asked
    page.click("dialog button", "Cancel")
    history = show(page, "history")
    assert history.count(MARKUP) == 2
    assert "token:ci@192.0.2.7" in history
    page.fill("#filter", "moved")
    page.wait(lambda: len(page.all(".timeline li")) == 1, "one entry is left")


def test_every_page_fits_a_phone_and_has_names_for_a_screen_reader(page: Page) -> None:
    too_wide = """
        return [...document.querySelectorAll("body *:not(#skip, thead *)")]
            .filter((each) => each.getBoundingClientRect().right > innerWidth + 1).map((each) => each.outerHTML);
    """
    page.resize(360, 740)
    for address in PAGES:
        show(page, address)
        assert page.driver.execute_script(too_wide) == [], address
        assert all(each.size["width"] > 250 for each in page.all("td:not(:empty)")[:8]), address
        tree = page.driver.execute_cdp_cmd("Accessibility.getFullAXTree", {})["nodes"]
        controls = ("link", "button", "textbox", "searchbox", "combobox", "spinbutton", "image", "heading")
        named = [each for each in tree if not each["ignored"] and each["role"]["value"] in controls]
        assert named
        assert all(each["name"]["value"] for each in named), address
        assert len(page.all("h1")) == 1


def test_every_kind_of_finding_is_shown_in_its_section(page: Page, answers: dict[str, Any]) -> None:
    findings = [alert(kind, "x") | {"Since": "2026-01-01T00:00:00Z", "Log": ["last words"]} for kind in KINDS]
    others = {"Unknown": findings, "Risks": findings, "Silenced": [each | {"Accepted": True} for each in findings]}
    answers["/shoal/status"] = {"Alerts": findings, **others}
    page.driver.refresh()
    page.click("#attention > button")
    for place in ("#attention .alert", *(f"[data-section={name}] li" for name in others)):
        page.wait(lambda place=place: len(page.all(place)) == len(KINDS), f"{place} has every kind")
    page.find("[data-alert=job] pre", "last words")
    page.find("[data-section=Silenced] [data-alert=job]", "(accepted)")
    answers["/shoal/status"] = {"Alerts": [], "Unknown": findings}
    page.driver.refresh()
    page.find("[data-section=Unknown]")
    assert not page.all(".calm")


def test_a_manager_that_has_only_the_api_of_docker(page: Page, answers: dict[str, Any]) -> None:
    for path in of_shoal():
        del answers[path]
    samples = {
        key: {"cpu_usage": {"total_usage": used}} for key, used in (("precpu_stats", 0), ("cpu_stats", 5 * 10**8))
    }
    times = {"preread": "2026-01-01T00:00:00Z", "read": "2026-01-01T00:00:01Z"}
    answers["/containers/webrunningrunning/stats"] = samples | times | {"memory_stats": {"usage": 7 * 10**6}}
    page.driver.refresh()
    page.find("#attention", "doesn't have this command")
    assert not page.all(".calm")
    for address in PAGES:
        shown = show(page, address)
        assert shown.count("Can't be loaded") == shown.count("doesn't have this command"), address
    assert re.search(r"50\s%\s+Memory\s+7.0 MB", show(page, "service/web"))
    assert "doesn't have this command" in page.ask("restart")


def test_ten_tabs_with_logs_leave_room_for_a_question(page: Page) -> None:
    driver, address = page.driver, page.driver.current_url.partition("#")[0]
    first = driver.current_window_handle
    for _ in range(10):
        driver.switch_to.new_window("tab")
        driver.get(f"{address}#service/web")
        page.find(".lines", "No lines")
    assert "service rm web" in page.ask("remove-service")
    for handle in set(driver.window_handles) - {first}:
        driver.switch_to.window(handle)
        driver.close()
    driver.switch_to.window(first)


def test_a_range_of_times_outlasts_a_reload_and_must_make_sense(page: Page) -> None:
    enter = "arguments[0].value = arguments[1]; arguments[0].dispatchEvent(new Event('change', {bubbles: true}))"
    show(page, "logs/web")
    page.choose("[name=time]", "Between")
    for field, year, shown in (("until", 2001, "No lines."), ("since", 1960, "after 1970"), ("since", 2002, "before")):
        page.driver.execute_script(enter, page.find(f"[name={field}]"), f"{year}-01-01T00:00")
        page.find(".lines", shown)
    page.fill("[name=search]", "a/b?c")
    page.wait(lambda: page.driver.current_url.endswith("a%2Fb%3Fc"), "the address has the search")
    page.driver.refresh()
    page.find(".lines", "the range ends before it begins")
    values = [page.find(f"[name={name}]").get_attribute("value") for name in ("time", "since", "search")]
    assert [values[0], values[1][:16], values[2]] == ["range", "2002-01-01T00:00", "a/b?c"]


def test_the_first_page_leads_to_an_application_and_what_a_role_may_do(page: Page, answers: dict[str, Any]) -> None:
    page.click(".brand")
    card = page.find(".applications li", "https://shop.example").text
    assert all(each in card for each in ("healthy", f"2222222 {MARKUP}", "3 hours ago")), card
    page.click(".applications h2 a")
    assert "succeeded 12 s" in page.find(".jobs", "in 3 days").text
    assert page.texts(".deployments .badge") == ["undone", "live", "was live"]
    assert "shoal stack rollback --detach --to=2 shop" in page.ask("return-to")
    assert not page.all("main img")

    answers["/shoal/role"] = {"Role": "view"}
    del answers["/shoal/status"], answers["/shoal/applications"]
    page.driver.refresh()
    page.wait_until_loaded()
    page.find(".heading", "health unknown")
    assert not page.all("[data-action], .lines")


def test_going_back_closes_a_question_and_a_notice_covers_nothing(page: Page) -> None:
    is_free = """
        const { x, y, width, height } = arguments[0].getBoundingClientRect();
        return arguments[0].contains(document.elementFromPoint(x + width / 2, y + height / 2));
    """
    show(page, "stack/shop")
    page.ask("remove-stack")
    page.driver.back()
    page.wait(lambda: not page.all("dialog[open]"), "the question is closed")
    page.resize(360, 740)
    show(page, "stack/shop")
    page.ask("return-to")
    page.click("dialog .primary")
    page.find(".outcome.failed")
    for button in page.all("main button"):
        page.driver.execute_script("arguments[0].focus()", button)
        assert page.driver.execute_script(is_free, button), button.text


def test_filters_unknown_names_and_narrow_tabs(page: Page, answers: dict[str, Any]) -> None:
    answers["/shoal/history"][0]["By"] = "ann@laptop"
    answers["/shoal/snapshots"] = []
    assert "No node has such a volume" in show(page, "volume/nosuch")
    show(page, "history")
    page.fill("#filter", "ann@")
    page.wait(lambda: len(page.all(".timeline li")) == 1, "the author's entry is left")
    page.use_language("zh-CN")
    page.resize(360, 740)
    page.driver.refresh()
    page.find("nav a", "节点")
    page.use_language("en-US")
    assert all(each.size["width"] >= 44 for each in page.all("nav a"))


def test_a_restore_shows_its_progress(page: Page, answers: dict[str, Any], tmp_path) -> None:
    restore = {"ID": "m", "Volumes": ["data"], "Target": "n1", "Snapshots": {"data": "0123"}, "Phase": "copying"}
    progress = {"Text": "fetching", "Current": 10**7, "Total": 4 * 10**7}
    answers["/shoal/moves"] = [restore | {"StartedAt": ago(5), "Warnings": [], "Progress": progress}]
    show(page, "volume/data")
    assert "Cancel the restore" in page.find("[data-operation=running]", "fetching: 10 MB / 40 MB").text
    assert not page.all("[data-action=restore], [data-action=back-up]")
    page.driver.save_screenshot(str(tmp_path / "restore.png"))


def test_what_is_in_a_pool_does_not_pass_for_a_backup(
    page: Page, answers: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    copy = {"Stack": "shop", "NodeID": "n1", "Node": "n1", "Standby": "n2", "Volumes": ["data"], "AgeSeconds": 3}
    monkeypatch.setitem(answers, "/shoal/standby", {"Copies": [copy]})
    monkeypatch.setitem(answers, "warning of /shoal/snapshots", "only the snapshots in pools are listed: no answer")
    answers["/shoal/snapshots"] = [
        {"ID": letter * 32, "Time": ago(60), "Kind": "files", "Pool": pool}
        for letter, pool in (("a", "before deployment 2, on n1"), ("b", "standby copy, on n2"))
    ]
    assert "only the snapshots in pools are listed" in show(page, "volume/data")
    (row,) = page.texts(".snapshots tbody tr")
    assert "before deployment 2, on n1" in row
    assert "volume restore --detach --snapshot=aaaaaaaa data" in page.ask("restore-from-pool")
    page.click("dialog button", "Cancel")

    # its node was removed, so the copy is all that is left
    answers["/shoal/standby"] = {"Copies": []}
    page.find(".snapshots tr", "standby copy, on n2")


def test_a_node_is_not_drained_while_data_is_copied_from_it(page: Page, answers: dict[str, Any]) -> None:
    move = {"ID": "m", "Volumes": ["data"], "Source": "n3", "Target": "n1", "Snapshots": {}, "Phase": "finishing"}
    move |= {"StartedAt": ago(5), "Warnings": [], "Progress": {}}
    nodes = answers["/nodes"]
    answers["/shoal/moves"] = [move]
    answers["/nodes"] = [*nodes, node("n3") | {"Spec": {"Role": "worker", "Availability": "drain"}}]
    try:
        show(page, "nodes")
        assert "draining" in page.find("tr", "n3").text
        answers["/shoal/moves"] = [move | {"Phase": "done"}]
        page.find("tr", "drained")
    finally:
        answers["/nodes"] = nodes
    page.wait(lambda: "n3" not in page.find("main").text, "the node has gone")


def test_on_a_phone_a_long_label_stays_beside_its_value(page: Page, answers: dict[str, Any], tmp_path) -> None:
    label_width = "return parseFloat(getComputedStyle(arguments[0], '::before').width)"
    answers["/shoal/nodes/links"] = [{"Nodes": ["n1", "n2"], "NodeIDs": [], "State": "good", "Blips": 7}]
    page.resize(360, 900)
    show(page, "nodes")
    cell = page.find("[data-label^=Blips]")
    assert page.driver.execute_script(label_width, cell) < float(cell.value_of_css_property("padding-left")[:-2])
    page.driver.save_screenshot(str(tmp_path / "nodes.png"))


def test_one_cause_is_one_card(page: Page, answers: dict[str, Any]) -> None:
    summary = {"Visitors": "shop.example is down", "Effects": ["web waits"], "Steps": [{"Text": "", "Command": "mend"}]}
    answers["/shoal/status"]["Alerts"] = [
        alert("replicas", "web") | {"ExplainedBy": "node/n2"},
        alert("node", "n2") | {"Key": "node/n2", "Summary": summary},
    ]
    page.driver.refresh()
    for address in ("stacks", "stack/shop", "service/web"):
        show(page, address)
        assert page.texts(".alert :is(h3, .effects, code)") == ["shop.example is down", "web waits", "mend"]
