"""Measure one round of the scheduler's pure functions: all tasks of a service pending and all nodes empty.

Run: python bench/scheduler.py.
"""

from __future__ import annotations

import sys
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "src"))

from shoal.core.placement.nodes import survey
from shoal.core.schedule.plan import plan_placement
from shoal.core.schedule.successors import Successors
from shoal.model.containers.spec import ContainerSpec
from shoal.model.objects import Node, NodeDescription, NodeStatus, Revision, Service, Task, TaskStatus, revision_id
from shoal.model.specs import NodeSpec, Placement, Platform, Resources, ServiceSpec, TaskSpec
from shoal.model.states import Availability, NodeState, Role, TaskState
from tables import print_table, spread

NODES = 1000
TASKS = (10_000, 100_000)
RUNS = 3
NOW_NS = 1_700_000_000_000_000_000


def make_nodes() -> list[Node]:
    return [
        Node(
            id=f"node{number:04}",
            number=number + 1,
            spec=NodeSpec(
                role=Role.WORKER,
                availability=Availability.ACTIVE,
                labels={"zone": f"z{number % 10}", "disk": "ssd" if number % 2 else "hdd"},
            ),
            status=NodeStatus(state=NodeState.READY),
            description=NodeDescription(
                platform=Platform(architecture="x86_64", os="linux"),
                resources=Resources(nano_cpus=64_000_000_000, memory_bytes=1 << 40),
            ),
        )
        for number in range(NODES)
    ]


def run(count: int, constraints: tuple[str, ...], already: int) -> float:
    """Return the seconds that one round takes while `already` other tasks of the service run."""
    spec = ServiceSpec(
        name="web",
        task_template=TaskSpec(
            container_spec=ContainerSpec(image="busybox"), placement=Placement(constraints=constraints)
        ),
    )
    service = Service(id="service", spec=spec, spec_version=1)
    revision = Revision(id=revision_id("service", 1), service_id="service", spec_version=1, spec=spec)
    nodes = make_nodes()
    running: dict[str, list[Task]] = {}
    for number in range(already):
        node_id = nodes[number % NODES].id
        running.setdefault(node_id, []).append(
            Task(
                id=f"old{number}",
                service_id="service",
                spec_version=1,
                slot=number,
                node_id=node_id,
                status=TaskStatus(state=TaskState.RUNNING),
            )
        )
    tasks = [
        Task(
            id=f"task{number:06}",
            service_id="service",
            spec_version=1,
            slot=number,
            status=TaskStatus(state=TaskState.PENDING),
        )
        for number in range(count)
    ]
    view: Any = SimpleNamespace(
        tasks_of_node=lambda node_id: running.get(node_id, ()),
        tasks_of_service=lambda _id: tasks,
        revision_of=lambda _task: revision,
        service=lambda _id: service,
        records=lambda _topic: (),
    )
    begun = time.perf_counter()
    infos = survey(nodes, view, NOW_NS)
    patches = plan_placement(tasks, infos, view, NOW_NS, Successors(tasks, infos, view, NOW_NS))
    taken = time.perf_counter() - begun
    placed = sum(patch.node_id is not None for patch in patches)
    if placed != count:
        raise RuntimeError(f"{placed} of {count} tasks were placed")
    return taken


def main() -> None:
    rows = []
    for count in TASKS:
        for what, constraints, already in (
            ("", (), 0),
            (", with two constraints", ("node.labels.disk==ssd", "node.role==worker"), 0),
            (", with as many running", (), count),
        ):
            taken = [run(count, constraints, already) for _ in range(RUNS)]
            rows.append([f"{count:,} tasks{what}", spread(taken, "s")])
    print_table([f"a round of the scheduler on {NODES:,} nodes", ""], rows)


if __name__ == "__main__":
    main()
