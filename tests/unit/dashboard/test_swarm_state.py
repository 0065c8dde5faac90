from __future__ import annotations

import re
from importlib import resources

import pytest

from shoal.dashboard.actions import ACTIONS, fill
from shoal.dashboard.log_stream import parse_line
from shoal.dashboard.security import refusal
from shoal.dashboard.swarm_state import is_shown, quorum, service_row, task_row, task_row_of_event
from shoal.errors import InvalidArgument

NOW_MS = 1_700_000_000_000


@pytest.mark.parametrize(
    ("state", "desired_state", "expected"),
    [
        ("running", "running", True),
        ("running", "shutdown", True),
        ("pending", "running", True),
        ("pending", "ready", True),
        ("failed", "shutdown", True),
        ("complete", "complete", True),
        ("shutdown", "shutdown", False),
        *((state, desired, False) for state in ("new", "pending") for desired in ("shutdown", "remove")),
    ],
)
def test_which_tasks_are_shown(state: str, desired_state: str, expected: bool) -> None:
    assert is_shown(["s", "n", 1, state, desired_state, NOW_MS, ""]) is expected
    assert not is_shown(["", "n", 1, state, desired_state, NOW_MS, ""])


def test_a_task_looks_the_same_from_its_json_and_its_event() -> None:
    seen = {
        "ID": "t",
        "ServiceID": "s",
        "NodeID": "n",
        "Slot": 3,
        "DesiredState": "running",
        "Status": {"State": "failed", "Timestamp": "2023-11-14T22:13:20.5Z", "Message": "started", "Err": "exit 1"},
    }
    attributes = {
        "service": "s", "node": "n", "slot": "3", "state": "failed", "desiredstate": "running",
        "timestamp": "1700000000500000000", "message": "started", "error": "exit 1",
    }  # fmt: skip
    assert task_row(seen) == task_row_of_event(attributes) == ["s", "n", 3, "failed", "running", NOW_MS + 500, "exit 1"]


def test_a_service_row_works_for_every_mode() -> None:
    spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "nginx"}, "Networks": [{"Target": "abc"}]}}
    replicated = service_row({"Spec": spec | {"Mode": {"Replicated": {"Replicas": 0}}}}, {"abc": "front"})
    assert (replicated["replicas"], replicated["networks"], replicated["canRollBack"]) == (0, ["front"], False)
    assert service_row({"Spec": spec | {"Mode": {"Global": {}}}}, {})["replicas"] is None


@pytest.mark.parametrize(("reachable", "total", "spare"), [(3, 3, 1), (2, 3, 0), (1, 3, -1), (1, 1, 0), (2, 2, 0)])
def test_how_many_managers_may_fail(reachable: int, total: int, spare: int) -> None:
    managers = [
        {"role": "manager", "reachability": "reachable" if number < reachable else "unreachable"}
        for number in range(total)
    ]
    assert quorum([*managers, {"role": "worker", "reachability": ""}])["spare"] == spare


def test_commands_are_filled_in() -> None:
    assert fill(ACTIONS["scale"], {"service": "web", "replicas": "5"}) == ["service", "scale", "--detach", "web=5"]
    assert fill(ACTIONS["image"], {"service": "web", "image": "--x"}) == [
        "service",
        "update",
        "--detach",
        "--image=--x",
        "web",
    ]
    with pytest.raises(InvalidArgument, match="replicas: enter a value"):
        fill(ACTIONS["scale"], {"service": "web", "replicas": " "})
    with pytest.raises(InvalidArgument, match="looks like a flag"):
        fill(ACTIONS["remove-service"], {"service": "--force"})


OWN = {"Host": "127.0.0.1:8000"}


@pytest.mark.parametrize(
    ("headers", "is_refused"),
    [
        (OWN, False),
        ({"Host": "localhost:8000", "Origin": "http://localhost:8000", "Sec-Fetch-Site": "same-origin"}, False),
        ({"Host": "swarm.example:8000"}, True),
        ({"Host": "127.0.0.1:9000"}, True),
        ({}, True),
        (OWN | {"Origin": "http://evil.example"}, True),
        (OWN | {"Origin": "null"}, True),
        (OWN | {"Sec-Fetch-Site": "cross-site"}, True),
        # another server on this machine
        (OWN | {"Sec-Fetch-Site": "same-site"}, True),
    ],
)
def test_other_pages_are_refused(headers: dict[str, str], is_refused: bool) -> None:
    assert bool(refusal(headers, 8000)) is is_refused


def test_whatever_changes_a_service_or_its_data_asks_first() -> None:
    at_once = {name for name, action in ACTIONS.items() if not action.asks}
    assert at_once == {"activate", "pause", "promote-node", "cancel-move", "renew", "accept"}


def test_every_text_of_the_page_exists_in_both_languages() -> None:
    folder = resources.files("shoal.dashboard") / "page"
    entries = re.findall(r'^  "?([\w-]+)"?: \["(.+)", "(.+)"\],$', (folder / "texts.js").read_text(), re.MULTILINE)
    for key, english, chinese in entries:
        assert set(re.findall(r"{\w+}", english)) == set(re.findall(r"{\w+}", chinese)), key
    used = {key for file in folder.iterdir() for key in re.findall(r'\btext\("([\w-]+)"', file.read_text())}
    assert len(used) > 100
    assert used <= {key for key, _, _ in entries}


def test_a_line_of_a_log() -> None:
    payload = b"2026-01-02T03:04:05.6Z com.docker.swarm.node.id=n,com.docker.swarm.task.id=t two  words <b>\n"
    assert parse_line(2, payload) == {
        "at": "2026-01-02T03:04:05.6Z", "task": "t", "node": "n", "stream": 2, "text": "two  words <b>",
        "slot": "", "isOpen": False,
    }  # fmt: skip
