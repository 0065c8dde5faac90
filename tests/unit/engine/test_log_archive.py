import asyncio
import json
import os
from types import SimpleNamespace

import pytest

from shoal.core.tasks.container_config import SERVICE_ID_LABEL
from shoal.engine.logs.archive import MIN_FILE_BYTES, LogArchive
from shoal.lib.units import SECOND_NS
from shoal.model.containers.container import TASK_ID_LABEL, ContainerDefaults, LogOptions


class Node:
    """It is one minute after the epoch. Each line says the second in which it was written."""

    def __init__(self, folder):
        self.folder, self.limits, self.free_bytes = folder, {}, 1 << 40
        clock = SimpleNamespace(now_ns=lambda: 60 * SECOND_NS)
        self.archive = LogArchive(folder / "archive", clock, lambda: ContainerDefaults(**self.limits))

    def remove_task(self, service, *files):
        for suffix, seconds in zip(("", ".1"), reversed(files), strict=False):
            entries = (
                {"log": f"{each}\n", "stream": "stdout", "time": f"1970-01-01T00:00:{each:02}Z"} for each in seconds
            )
            (self.folder / f"log{suffix}").write_text("".join(json.dumps(each) + "\n" for each in entries))
            os.utime(self.folder / f"log{suffix}", (seconds[-1], seconds[-1]))
        config = SimpleNamespace(labels={SERVICE_ID_LABEL: service, TASK_ID_LABEL: f"t{files[0][0]}"})
        self.archive.add(
            SimpleNamespace(config=config, log_path=self.folder / "log", created_at_ns=files[0][0] * SECOND_NS)
        )

    def read(self, *services, **options):
        async def collect():
            return [each async for batch in self.archive.read(services, LogOptions(**options)) for each in batch]

        self.archive.prune()
        return [int(each.line.data) if each.line else "gap" for each in asyncio.run(collect())]


@pytest.fixture
def node(tmp_path, monkeypatch):
    node = Node(tmp_path)
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(total=1 << 40, free=node.free_bytes))
    node.remove_task("db", [2])
    node.remove_task("web", [1, 4], [7])
    node.remove_task("web", [3, 9])
    return node


def test_tasks_and_rotated_files_are_merged_by_time(node):
    assert node.read("web", "db", "other") == [1, 2, 3, 4, 7, 9]
    assert node.read("web", tail=3) == [4, 7, 9]
    assert node.read("web", since_ns=3 * SECOND_NS, until_ns=7 * SECOND_NS) == [3, 4, 7]


def test_the_largest_service_loses_its_oldest_lines_and_says_so(node):
    node.limits["task_log_max_bytes"] = 4 * MIN_FILE_BYTES - 1
    assert node.read("db", since_ns=1) == [2]
    assert node.read("web", since_ns=1) == ["gap", 3, 7, 9]
    assert node.read("web", since_ns=5 * SECOND_NS) == [7, 9]


def test_old_logs_go_and_on_a_full_disk_all(node):
    node.limits["task_log_max_age_ns"] = 52 * SECOND_NS
    assert node.read("web", "db") == [3, 9]
    node.free_bytes = 0
    assert node.read("web", since_ns=1) == ["gap"]
