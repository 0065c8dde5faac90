"""When a service that has moved counts as working."""

from __future__ import annotations

import pytest

from shoal.core.migrate.readiness import is_ready
from tests.unit.fleet.test_migrate import member


def history(*slots: str) -> list[dict]:
    """Each slot's states, oldest first. A task with `new-` hasn't worked for long enough."""
    return [
        {
            "ID": f"{word}-{slot}-{age}",
            "Slot": slot,
            "NodeID": "" if word == "pending" else "a",
            "CreatedAt": str(age),
            "DesiredState": "running" if word in ("running", "new-running", "starting", "pending") else "shutdown",
            "Status": {"State": word.removeprefix("new-")},
        }
        for slot, words in enumerate(slots, 1)
        for age, word in enumerate(words.split())
    ]


def ready(condition: str, count_before: int, tasks: list[dict]) -> bool:
    service = member("app", on="a" * count_before)
    service.spec["TaskTemplate"]["RestartPolicy"] = {"Condition": condition}
    return is_ready(service, tasks, {task["ID"] for task in tasks if not task["ID"].startswith("new-")})


@pytest.mark.parametrize("condition", ["any", "on-failure", "none"])
@pytest.mark.parametrize(
    ("count_before", "slots", "expected"),
    [
        (0, [], True),
        (1, [], False),
        (1, ["failed running"], True),
        (1, ["failed new-running"], False),
        (1, ["running", "failed"], True),
        (2, ["running", "failed"], False),
        (2, ["running", "pending"], False),
        (2, ["complete complete"], False),
        (1, ["complete failed"], False),
        (1, ["complete starting"], False),
        (1, ["complete new-running"], False),
        (1, ["complete shutdown"], False),
        (1, ["complete", "failed new-running"], False),
        (1, ["new-complete"], False),
    ],
)
def test_only_current_tasks_that_last_count(condition: str, count_before: int, slots: list, expected: bool) -> None:
    assert ready(condition, count_before, history(*slots)) == expected


@pytest.mark.parametrize(
    ("count_before", "slots"),
    [
        (1, ["failed complete"]),
        (2, ["complete", "running"]),
        (1, ["complete", "shutdown"]),
        (1, ["complete", "pending"]),
    ],
)
def test_a_task_may_end_well_unless_its_service_would_replace_it(count_before: int, slots: list) -> None:
    assert ready("on-failure", count_before, history(*slots))
    assert not ready("any", count_before, history(*slots))


def test_the_task_of_a_removed_slot_counts_for_nothing() -> None:
    assert not ready("none", 1, [{**task, "DesiredState": "remove"} for task in history("complete")])
