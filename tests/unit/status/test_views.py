"""All views show the same list. A finding of each kind is added to the survey, and read through the real API.

The dashboard's part is in `tests/system/dashboard/test_dashboard_pages.py`.
"""

from __future__ import annotations

import asyncio
import json
import re

import aiohttp
import pytest

from shoal.core.status import survey
from shoal.core.status.notifications.ledger import UNSENT, plan_notifications
from shoal.manager.status.findings import survey_store
from shoal.model.base import replace
from shoal.model.status.finding import Finding
from shoal.model.status.kinds import KINDS
from tests.doubles.commands import commanded_swarm
from tests.doubles.swarm import SECOND

STACK = "services: {web: {image: busybox}}"


@pytest.fixture
def swarm(tmp_path, capsys, monkeypatch):
    with commanded_swarm(tmp_path, capsys, monkeypatch) as running:
        yield running


def add_findings(monkeypatch, severity: str = "failure", kinds=KINDS, occurrence: int = 0) -> None:
    one = Finding(
        kind="", subject_id="x", subject="x", severity=severity, services=("shop_web",), occurrence=occurrence
    )
    found = [replace(one, kind=kind, text=f"<{kind}>", remedy="mend it") for kind in kinds]
    monkeypatch.setattr(survey, "tag_findings", lambda _view: found)


def marked(text: str) -> set[str]:
    return set(re.findall(r"<([a-z-]+)>", text))


async def scrape(socket: str) -> str:
    async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(socket)) as session:
        return await (await session.get("http://localhost/metrics")).text()


@pytest.mark.parametrize(
    ("severity", "section"), [("failure", "Alerts"), ("risk", "Risks"), ("unknown", "Unknown"), ("failure", "Silenced")]
)
def test_all_views_agree_for_every_kind(swarm, monkeypatch, severity, section) -> None:
    add_findings(monkeypatch, severity)
    for kind in KINDS if section == "Silenced" else ():
        assert swarm.shoal("finding", "accept", kind, "x").code == 0
    every, failing = set(KINDS), set(KINDS) if section == "Alerts" else set()

    deployed = swarm.stack("deploy", STACK, "--wait")
    assert (deployed.code, marked(deployed.err)) == (0, every)

    status = swarm.shoal("status")
    assert (status.code, marked(status.out)) == (bool(failing), every)
    assert ("Nothing needs a person" in status.out) == (section in ("Risks", "Silenced"))
    assert {each["Kind"] for each in json.loads(swarm.shoal("status", "--format", "json").out)[section]} == every

    doctor = json.loads(swarm.shoal("doctor", "--format", "json").out)["Findings"]
    assert marked(str(doctor)) == every
    assert marked(str([each for each in doctor if each["Level"] == "problem"])) == failing

    metrics, silenced = asyncio.run(scrape(swarm.socket)), str(section == "Silenced").lower()
    assert set(re.findall(f'kind="([a-z-]+)",severity="{severity}",silenced="{silenced}"', metrics)) == every
    assert f"shoal_alerts {len(failing)}.0" in metrics

    swarm.apply(*plan_notifications(swarm.view, survey_store(swarm.view, swarm.now_ns), SECOND, swarm.now_ns))
    # no message can say that messages don't arrive
    assert {each.kind for each in UNSENT.all(swarm.view).values()} == failing - {"notify"}


def test_a_silence_ends_and_an_acceptance_covers_one_occurrence(swarm, monkeypatch) -> None:
    add_findings(monkeypatch, kinds=["release"])
    swarm.shoal("finding", "silence", "--for", "2m", "release", "x")
    assert "silenced until" in swarm.shoal("status").out
    swarm.pass_seconds(121)
    assert swarm.shoal("status").code == 1
    for verb, code in (("accept", 0), ("reset", 1), ("accept", 0)):
        swarm.shoal("finding", verb, "release", "x")
        assert swarm.shoal("status").code == code
    assert swarm.shoal("finding", "ls").out.split()[3:] == ["release", "x", "accepted"]
    add_findings(monkeypatch, kinds=["release"], occurrence=1)
    assert swarm.shoal("status").code == 1


def test_mistakes_are_refused(swarm, monkeypatch) -> None:
    add_findings(monkeypatch, kinds=["job"])
    for words, message in (
        ("accept jobs x", "not a kind of finding"),
        ("silence job y", "only about x"),
        ("accept node n1", "there is no finding"),
        ("silence --for 9000h job x", "at most a year"),
        ("reset job x", "shoal finding ls"),
    ):
        assert message in swarm.shoal("finding", *words.split()).err
