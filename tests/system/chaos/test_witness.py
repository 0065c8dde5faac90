"""Each of the witness's rules holds and breaks where it should. These tests need no lab."""

import io
import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.system.chaos import witness
from tests.system.chaos.witness.evidence import (
    Claim,
    Command,
    Evidence,
    Excuse,
    ListedOutage,
    Listing,
    Period,
    ReleaseClaim,
    Request,
    StatusCheck,
    Survival,
    Symptom,
    Timeline,
    Wait,
)
from tests.system.chaos.witness.restores import restore_violations
from tests.system.chaos.witness.rules import RULES, judge
from tests.system.chaos.witness.visitor import read_news
from tests.system.daemon import REPOSITORY

pytestmark = pytest.mark.ci

PAGE = Request(number=1, node="m1", scheme="https", is_order=False, began=10, ended=11, status=200, answer="old")
ORDER = replace(PAGE, is_order=True)
FAILED_PAGE, FAILED_ORDER = replace(PAGE, status=0), replace(ORDER, status=503)
DONE, REFUSED = Command("deploy", 0), Command("deploy", 1)
ALWAYS = [Excuse(0)]


def pages(*numbers: int) -> list[Request]:
    return [replace(PAGE, number=number) for number in numbers]


def told(at: float, state: str = "raised", subject: str = "shop_app") -> tuple[float, str, str]:
    return at, "/alerts", json.dumps({"state": state, "kind": "route", "subject": subject, "text": "fails"})


def outage(*calls: tuple[float, str, str], exit_code: int = 1, named: str = "shop_app", at: float = 70) -> Evidence:
    check = StatusCheck(at, Command("status", exit_code, named))
    return Evidence([FAILED_PAGE], ALWAYS, calls=list(calls), checks=[check])


def night(*listed: tuple[float, float]) -> Evidence:
    failed = [replace(FAILED_PAGE, began=at, ended=at) for at in range(100, 200, 5)]
    outages = tuple(ListedOutage("requests", "", began, ended) for began, ended in listed)
    return Evidence([PAGE, *failed], ALWAYS, timeline=Timeline(900, outages))


def test_a_timeline_may_be_wrong_by_half_a_minute() -> None:
    assert not judge(night((125, 220)))


BREAKING = {
    "a client that can reach the only task is never refused": [Evidence(reachable=[REFUSED])],
    "a fault of under 10 seconds restarts no job": [Evidence(paused_jobs=[Survival("m1 a", "m2 b")])],
    "the database isn't killed for another's memory": [Evidence(crowded_databases=[Survival("a 0", "a 1")])],
    "the status isn't calm while a host or replica is sick": [
        Evidence(symptoms=[Symptom("m1", Command("status", 0, "m1"))]),
        Evidence(symptoms=[Symptom("m1", Command("status", 1, "m2"))]),
    ],
    "the timeline has every outage, and no other": [
        night(),
        night((140, 200)),
        night((100, 240)),
        night((100, 200), (500, 510)),
    ],
    "what fails for a minute is reported": [
        outage(),
        outage(told(50), exit_code=0),
        outage(told(50), named="shop_db"),
        outage(told(50, subject="shop_db")),
        outage(told(1), told(5, "resolved"), told(80)),
        outage((60, "/heartbeat", "")),
        Evidence(calls=[(0, "/job", "")], checks=[StatusCheck(90, DONE)]),
        Evidence(backups=[(0, True), (5, False), (80, True)], checks=[StatusCheck(70, DONE)]),
    ],
    "planned work alarms nobody": [Evidence(calls=[told(5)], planned=[Period(0, 9)])],
    "no acknowledged row is lost": [
        Evidence([ORDER], listing=Listing(12, (2,))),
        Evidence([ORDER], listing=Listing(12, (1, 1))),
        Evidence([ORDER], listing=Listing(20, ()), given_up=[Period(0, 9), Period(12, 15)]),
    ],
    "no request fails during planned work": [
        Evidence([FAILED_ORDER]),
        Evidence([FAILED_PAGE], [Excuse(0, 9), Excuse(12)]),
        Evidence([FAILED_PAGE], [Excuse(0, only_orders=True)]),
        Evidence([FAILED_PAGE], [Excuse(0, only_node="m2")]),
    ],
    "the site is back without a person": [
        Evidence(waits=[Wait(0, 60, 1)]),
        Evidence([FAILED_PAGE, *pages(0, 2, 3)], ALWAYS, waits=[Wait(0, 60, 3)]),
        Evidence(pages(1, 2, 4), waits=[Wait(0, 60, 3)]),
        Evidence([PAGE], waits=[Wait(20, 80, 1)]),
        Evidence([PAGE], waits=[Wait(0, 5, 1)]),
    ],
    "a command that reports success did what it says": [
        Evidence(claims=[Claim(DONE, Command("check", 0, "2"), "3")]),
        Evidence(claims=[Claim(DONE, Command("check", 1), "")]),
        Evidence([PAGE], releases=[ReleaseClaim(DONE, "new", 9)]),
    ],
}
HARMLESS = {
    "sickness is sat out and reported": Evidence(
        reachable=[DONE],
        paused_jobs=[Survival("a", "a")],
        crowded_databases=[Survival("a", "a")],
        symptoms=[Symptom("m1", Command("status", 1, "m1"))],
    ),
    "an outage is reported": outage(told(50)),
    "the heartbeat stops": outage((9, "/heartbeat", "")),
    "an outage is short": outage(exit_code=0, at=69),
    "earlier trouble ends": Evidence(calls=[told(1), told(5, "resolved")], planned=[Period(2, 9)]),
    "a row is newer than the backup": Evidence([ORDER], listing=Listing(20, ()), given_up=[Period(10.5, 15)]),
    "a row is listed": Evidence([ORDER], listing=Listing(12, (1,))),
    "a row is newer than the list": Evidence([ORDER], listing=Listing(10.5, ())),
    "a row wasn't acknowledged": Evidence([FAILED_ORDER, PAGE], ALWAYS, listing=Listing(12, ())),
    "a fault hits a request under way": Evidence([FAILED_PAGE], [Excuse(10.5)]),
    "the database moves": Evidence([FAILED_ORDER], [Excuse(0, only_orders=True)]),
    "the asked node reboots": Evidence([FAILED_PAGE], [Excuse(0, only_node="m1")]),
    "the site returns": Evidence([FAILED_PAGE, *pages(4, 2, 3)], ALWAYS, waits=[Wait(0, 60, 3)]),
    "a command did it": Evidence(claims=[Claim(DONE, Command("check", 0, "3"), "3")]),
    "a command admits failure": Evidence(
        [PAGE], claims=[Claim(REFUSED, DONE, "3")], releases=[ReleaseClaim(REFUSED, "new", 9)]
    ),
    "the right release answers": Evidence([PAGE], releases=[ReleaseClaim(DONE, "old", 9)]),
    "a release is under way": Evidence(
        [PAGE], releases=[ReleaseClaim(DONE, "older", 0, 10.2), ReleaseClaim(DONE, "new", 10.5)]
    ),
}


@pytest.mark.parametrize("rule", RULES)
def test_each_rule_can_break(rule: str) -> None:
    for evidence in BREAKING[rule]:
        assert list(judge(evidence)) == [rule], evidence


@pytest.mark.parametrize("case", HARMLESS)
def test_no_rule_breaks_when(case: str) -> None:
    assert not judge(HARMLESS[case])


def test_half_a_line_is_left_for_the_next_reading() -> None:
    log, evidence = io.BytesIO(b'{"call": [1, "/job", "done"]}\n{"num'), Evidence()
    read_news(log, evidence)
    assert (evidence.calls, log.read()) == ([(1, "/job", "done")], b'{"num')


@pytest.mark.parametrize("module", sorted(path.stem for path in Path(witness.__file__).parent.glob("[!_]*.py")))
def test_the_witness_imports_nothing_of_shoal(module: str) -> None:
    # without site-packages and PYTHONPATH, there is no Shoal to import, not even through another module of the tests
    subprocess.run([sys.executable, "-ES", "-c", f"import {witness.__name__}.{module}"], cwd=REPOSITORY, check=True)


def test_a_restore_has_exactly_the_rows_of_its_moment() -> None:
    orders = [Request(number, "m1", "http", True, number, number + 0.5, 200, "") for number in (1, 2, 3)]
    counts = [len(restore_violations(orders, rows, 2.2)) for rows in ({1}, {1, 2}, {2}, {1, 3}, {3})]
    assert counts == [0, 0, 1, 1, 2]
