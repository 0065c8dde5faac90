"""When a service that has moved counts as working."""

from __future__ import annotations

import pytest

from shoal.core.migrate.readiness import stable_slot_count, with_sightings


def task_at(second: int, slot: int, life: str, is_global: bool) -> dict:
    """`life`: a character for each second. A letter names the task that runs, and a dot is one that has ended well."""
    state = "complete" if life[second] == "." else "running"
    place = {"NodeID": f"node-{slot}"} if is_global else {"NodeID": "a", "Slot": slot}
    return {"ID": f"{slot}{life[second]}", "DesiredState": "running", "Status": {"State": state}, **place}


@pytest.mark.parametrize("is_global", [False, True])
@pytest.mark.parametrize(
    ("lives", "expected"),
    [
        (["aaaaaa"], 1),
        (["aaaaa."], 0),
        (["............"], 0),
        (["aaabbbcccddd"], 0),
        (["aaaaaabbbbbb"], 1),
        (["aaaaaabbbbbb", "aaabbbcccddd"], 1),
        (["aaaaaa......", "......aaaaaa"], 2),
    ],
)
def test_a_slot_counts_once_one_of_its_tasks_has_lasted(lives: list[str], expected: int, is_global: bool) -> None:
    sightings = {}
    for second in range(len(lives[0])):
        tasks = [task_at(second, slot, life, is_global) for slot, life in enumerate(lives, 1)]
        sightings = with_sightings(sightings, tasks, second)
    assert stable_slot_count(sightings, 5) == expected
