"""What the page says is what happens, also if that is slow or fails. In a real browser, on a lab."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from tests.system.dashboard.browser import Page, environment, open_browser, running_dashboard
from tests.system.lab import node_id, running_lab
from tests.system.status.test_notifications import ROOMY
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root

QUICK = ("--detach", "--no-resolve-image", "--stop-grace-period", "0s")
# `sleep` as process 1 ignores the request to stop
SLOW_TO_STOP = ("--stop-grace-period", "10m")
# restic retries a missing file for a minute
WAIT_SECONDS = 150
SITE = """
services:
  web:
    image: busybox
    command: [sh, -c, "{command}"]
    stop_grace_period: 0s
    deploy:
      labels: {{shoal.https: site.localhost, shoal.https.port: "80"}}
      update_config: {{monitor: 1s}}
  nightly:
    image: busybox
    command: ["false"]
    deploy:
      labels: {{shoal.schedule: "0 3 29 2 *"}}
"""
SERVER = "echo {} > /tmp/index.html; exec httpd -f -h /tmp"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running_lab(managers=1, workers=2, flags=[ROOMY]) as lab:
        lab.node("m1").shoal("swarm", "update", "--failover-delay", "0s")
        yield lab


@pytest.fixture(scope="module")
def browser(lab: Lab) -> Iterator[tuple[Page, str]]:
    with running_dashboard(environment(lab)) as address, open_browser() as driver:
        yield Page(driver, WAIT_SECONDS), address


@pytest.fixture
def page(lab: Lab, browser: tuple[Page, str]) -> Iterator[Page]:
    page, address = browser
    page.driver.get(address)
    page.find(".node h3", "w1")
    yield page
    for service in get(lab.node("m1"), "/services"):
        lab.node("m1").request("DELETE", f"/services/{service['ID']}")
    assert page.errors() == []


def open_service(lab: Lab, page: Page, name: str) -> None:
    page.open(f"service/{get(lab.node('m1'), f'/services/{name}')['ID']}")


def running_on(lab: Lab, name: str) -> list[str]:
    """Return the workers that really have a container of a service."""
    return [each for each in ("w1", "w2") if lab.node(each).docker("ps", "-qf", f"name={name}.").stdout]


def kill_task(lab: Lab, node: str, name: str) -> None:
    lab.node(node).docker("kill", lab.node(node).docker("ps", "-qf", f"name={name}.").stdout.strip())


def database(lab: Lab, name: str, *flags: str) -> tuple[str, str]:
    """Run a service with a volume of its name; return its node, and the other worker."""
    words = ("--name", name, "--constraint", "node.role==worker", "--mount", f"source={name},target=/data", *flags)
    lab.node("m1").shoal(
        "service", "create", *QUICK, *words, "busybox", "sh", "-c", "date >>/data/rows; exec sleep 9999"
    )
    (home,) = wait_for(lambda: running_on(lab, name), "it runs", WAIT_SECONDS)
    return home, "w2" if home == "w1" else "w1"


def backed_up_database(lab: Lab, name: str, repository: Path) -> tuple[str, str]:
    lab.node("m1").docker("secret", "create", name, "-", input=f"RESTIC_REPOSITORY={repository}\nRESTIC_PASSWORD=p\n")
    nodes = database(lab, name, "--backup-repository", name)
    lab.node("m1").shoal("volume", "backup", name, timeout=WAIT_SECONDS)
    return nodes


@pytest.mark.parametrize(
    ("replicas", "action", "value", "stays"),
    [
        (1, "remove-service", "", True),
        (1, "scale", "0", True),
        (2, "remove-service", "", False),
        (2, "scale", "0", None),
    ],
)
def test_the_fate_of_an_anonymous_volume(
    lab: Lab, page: Page, replicas: int, action: str, value: str, stays: bool | None
) -> None:
    def files() -> set[Path]:
        return set((lab.node("w1").data_root / "volumes").glob(f"*/_data/{name}"))

    name = f"queue{replicas}{action}"
    words = ("--name", name, f"--replicas={replicas}", "--constraint", "node.hostname==w1", "--mount", "target=/queue")
    lab.node("m1").shoal("service", "create", *QUICK, *words, "busybox", "sh", "-c", f"date >/queue/{name}; sleep 999")
    wait_for(lambda: len(files()) == replicas, "each task has written", WAIT_SECONDS)
    open_service(lab, page, name)
    page.wait(lambda: page.texts(".present .badge") == ["running"] * replicas, "the tasks run")
    asked = page.ask(action, value)
    page.confirm()
    wait_for(lambda: not lab.node("w1").docker("ps", "-aqf", f"name={name}").stdout, "they are gone", WAIT_SECONDS)
    print(asked, files())
    assert ("Would keep the files" in asked) != ("Would delete the files at /queue" in asked)
    assert stays in (None, "Would keep the files" in asked)
    wait_for(lambda: len(files()) == replicas * ("Would keep the files" in asked), "the question was right")


def test_an_answer_does_not_count_for_a_service_that_has_changed_since(lab: Lab, page: Page) -> None:
    m1 = lab.node("m1")
    words = ("--name", "twice", "--update-monitor", "1s", "--env", "RELEASE=good", "busybox", "sleep", "999")
    m1.shoal("service", "create", *QUICK[1:], *words)
    m1.shoal("service", "update", "--env-add", "RELEASE=bad", "twice")
    open_service(lab, page, "twice")
    page.ask("rollback")
    m1.shoal("service", "rollback", "twice")
    page.click("dialog .primary")
    page.find(".outcome.failed", "twice has changed since the question")
    assert get(m1, "/services/twice")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] == ["RELEASE=good"]


def test_a_slow_drain_and_one_that_stops_a_database(lab: Lab, page: Page) -> None:
    home, other = database(lab, "slow", *SLOW_TO_STOP)
    page.open(f"node/{node_id(lab.node(home))}")
    page.find(".present .badge", "running")
    assert f"Would copy slow to a node such as {other}" in page.ask("drain")
    page.click("dialog .primary")
    page.find(".outcome.started", "Started")
    page.find(".drain [data-operation=running]", "stopping")
    assert (page.find(".heading .badge").text, running_on(lab, "slow")) == ("draining", [home])
    kill_task(lab, home, "slow")
    page.find(".drain [data-operation=succeeded]")
    page.find(".heading .badge", "drained")
    assert running_on(lab, "slow") == [other]

    page.open(f"node/{node_id(lab.node(other))}")
    assert "Would stop slow.1, which then stays down" in page.ask("drain")
    page.confirm()
    kill_task(lab, other, "slow")
    page.find(".drain", "Stopped until the node is active again: slow.1")
    lab.node("m1").shoal("service", "rm", "slow")
    for name in (home, other):
        lab.node("m1").docker("node", "update", "--availability=active", name)


# before any host loses power: for a minute after that, failed tasks aren't blamed on their revision
def test_what_is_live_and_how_it_is_doing(lab: Lab, page: Page, tmp_path: Path) -> None:
    def deploy(command: str, check: bool = True) -> None:
        (tmp_path / "compose.yaml").write_text(SITE.format(command=command))
        words = ("deploy", "-c", str(tmp_path / "compose.yaml"), "--resolve-image", "never", "site")
        m1.shoal(*words, check=check, timeout=2 * WAIT_SECONDS)

    def shows(selector: str, text: str) -> None:
        page.open("stack/site")
        page.find(selector, text)

    m1 = lab.node("m1")
    deploy(SERVER.format("one"))
    deploy(SERVER.format("two"))
    deploy("echo it crashes; exit 3", check=False)
    shows(".deployments li", "Log of site_web")
    assert "web: changed settings (command)" in page.find(".deployments li").text
    page.wait(lambda: page.texts(".deployments .badge") == ["undone", "live", "was live"], "2 is live")
    page.click(".deployments li:last-child [data-action=return-to] button")
    page.find("dialog[open] .primary:enabled")
    page.confirm()
    page.wait(lambda: page.texts(".deployments .badge") == ["live", "undone", "was live", "was live"], "4 is live")
    assert len(page.all("[data-action=return-to]")) == 2
    page.find(".heading .badge.good", "healthy")

    open_service(lab, page, "site_nightly")
    page.find(".heading .badge", "no run yet")
    assert "The job would run again" in page.ask("restart")
    page.confirm()
    page.find("[data-entry=run-started]")
    assert not page.all("[data-entry=scaled], [data-entry=released]")
    shows(".heading .badge.warn", "needs attention")
    assert "by hand" not in page.find("main > * > .card").text
    m1.shoal("finding", "accept", "job", "site_nightly")

    open_service(lab, page, "site_web")
    page.find(".revisions .badge.warn", "had failing tasks")
    page.ask("rollback")
    page.confirm()
    shows(".badge", "changed by hand: site_web")
    open_service(lab, page, "site_web")
    assert "Removes https://site.localhost" in page.ask("scale", "0")
    page.confirm()
    shows(".heading .badge.bad", "failing")
    open_service(lab, page, "site_web")
    page.ask("scale", "1")
    page.confirm()
    assert "Removes https://site.localhost" in page.ask("remove-service")
    page.confirm()
    shows(".badge", "removed by hand: site_web")
    page.find(".heading .badge.warn", "incomplete")
    m1.shoal("stack", "rm", "--accept-losses", "site")


def test_a_move_to_a_host_that_loses_power(lab: Lab, page: Page) -> None:
    home, other = database(lab, "moved", *SLOW_TO_STOP)
    page.open("volume/moved")
    (lab.node(home).data_root / "volumes/moved/_data/more").write_bytes(b"x" * 5_000_000)
    page.find(".copies", "5.0 MB")
    assert page.texts("[data-action=move] option") == [other], "the manager would be refused"
    assert "(5.0" in page.ask("move")
    page.confirm()
    page.find("[data-operation=running]", "Cancel the move")
    lab.node(other).kill()
    kill_task(lab, home, "moved")
    page.find("[data-operation=failed]")
    page.find("[data-alert=move]", f"volume moved was not moved to {other}")
    assert "was not moved" in lab.node("m1").shoal("status", check=False).stdout
    page.click("[data-alert=move] [data-action=accept] button")
    page.wait(lambda: not page.all(".alert[data-alert=move]"), "the alarm is accepted")
    lab.node(other).start()
    page.open("overview")
    page.find(".node.ready", other)


def test_a_restore_that_fails_and_the_snapshots_of_a_removed_service(lab: Lab, page: Page, tmp_path: Path) -> None:
    backed_up_database(lab, "broken", tmp_path)
    lab.node("m1").shoal("service", "rm", "broken")
    page.open("volume/broken")
    page.click("[data-alert=backup-ended] [data-action=accept] button")
    page.succeeded("shoal finding accept backup-ended")
    assert "not backed up" not in page.find("main").text
    shutil.rmtree(tmp_path / "data")
    page.ask("restore")
    page.click("dialog .primary")
    page.find(".outcome.started", "Started")
    page.find("[data-operation=failed]", "restore on")
    page.find("[data-alert=move]", "volume broken was not restored")


def test_a_volume_whose_host_is_down_is_restored_on_another(lab: Lab, page: Page, tmp_path: Path) -> None:
    home, other = backed_up_database(lab, "lost", tmp_path)
    page.open("volume/lost")
    page.find("[data-action=back-up]")
    lab.node(home).kill()
    page.wait(lambda: page.texts("[data-action=restore] option") == [other], "only the other worker is offered")
    assert not page.all("[data-action=back-up], [data-action=move]")
    assert f"Would give lost on {other}" in page.ask("restore")
    page.confirm()
    page.find("[data-operation=succeeded]", f"restore on {other}")
    assert len((lab.node(other).data_root / "volumes/lost/_data/rows").read_text().splitlines()) >= 1
    lab.node(home).start()
    page.open("overview")
    page.find(".node.ready", home)
