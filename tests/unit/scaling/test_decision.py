"""One decision about four replicas, each of which should use a core and a kibibyte."""

import pytest

from shoal.core.scaling.decision import History, Sample, decide
from shoal.core.scaling.policy import ScalingPolicy
from shoal.model.base import replace
from shoal.model.monitoring import ServiceLoad
from shoal.model.objects import Service, Task, TaskStatus, UpdateStatus
from shoal.model.states import TaskState
from tests.doubles.swarm import service_spec

POLICY = ScalingPolicy(minimum=1, maximum=10, cpu_cores=1, memory_bytes=1024)
SERVICE = Service(id="s", spec=service_spec("web", 4))


def decided(cores, policy=POLICY, service=SERVICE, tasks=(), task_count=4, **load):
    *earlier, latest = (ServiceLoad(service_id="s", task_count=task_count, cpu_cores=each, **load) for each in cores)
    history = History(samples=tuple(Sample(at_ns=0, replicas=4, load=each) for each in earlier))
    return decide(service, policy, tasks, latest, history, 0)


@pytest.mark.parametrize(
    ("cores", "more", "replicas", "reason"),
    [
        ([4.4], {}, 4, "CPU 1.1 per task, target 1"),
        ([4.6], {}, 5, "CPU 1.15 per task, target 1"),
        ([4, 8], {}, 6, "CPU 1.5 per task, target 1"),
        ([3, 1], {}, 2, "CPU 0.5 per task, target 1"),
        ([1], {"task_count": 2}, 3, "CPU 0.5 per task, target 1, 2 not measured"),
        ([1], {"memory_bytes": 8192}, 8, "memory 2KiB per task, target 1KiB"),
        ([4], {"policy": replace(POLICY, maximum=3)}, 3, "the range is 1-3"),
    ],
)
def test_the_scarcest_resource_decides_and_doubt_means_less_change(cores, more, replicas, reason):
    decision = decided(cores, **more)
    assert (decision.replicas, decision.reason) == (replicas, reason)


@pytest.mark.parametrize("state", ["updating", "paused"])
def test_nothing_shrinks_during_an_update(state):
    assert decided([1], service=replace(SERVICE, update_status=UpdateStatus(state=state))).replicas == 4


@pytest.mark.parametrize(("desired", "replicas"), [(TaskState.RUNNING, 4), (TaskState.REMOVE, 8)])
def test_only_a_wanted_task_without_a_node_holds_back_growth(desired, replicas):
    task = Task(
        id="t", service_id="s", spec_version=0, desired_state=desired, status=TaskStatus(state=TaskState.PENDING)
    )
    assert decided([8], tasks=[task]).replicas == replicas
