"""Large requests are refused, or cost in proportion to their size."""

from __future__ import annotations

import ipaddress
import itertools
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.core.allocate.subnets import free_subnet, overlapping
from shoal.core.orchestrate import jobs, replicated
from shoal.core.orchestrate.plan import MAX_NEW_SLOTS
from shoal.core.services.defaults import MAX_REPLICAS
from shoal.core.validation.service import check_replicas
from shoal.errors import InvalidArgument
from shoal.language.golang_json import decode_body
from shoal.model.base import replace
from shoal.model.objects import Cluster, JobStatus, Network, Revision, Service
from shoal.model.specs import NetworkSpec, ReplicatedJob, ReplicatedService, ServiceMode, ServiceSpec
from shoal.model.states import TaskState
from tests.caps import capped

CLUSTER = Cluster(id="c", default_address_pool=("10.0.0.0/8",), subnet_size=24)


def network(subnet: str) -> Network:
    return Network(id=subnet, spec=NetworkSpec(name=subnet), subnets=(subnet,))


def service(count: int, is_job: bool = False) -> Service:
    job = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=count, total_completions=count))
    mode = job if is_job else ServiceMode(replicated=ReplicatedService(replicas=count))
    return Service(id="s", spec=ServiceSpec(name="web", mode=mode), job_status=JobStatus() if is_job else None)


def test_a_subnet_is_found_among_many() -> None:
    networks = [network(f"10.{n >> 8}.{n & 255}.0/24") for n in reversed(range(10_000))]
    with capped(cpu_seconds=3):
        assert free_subnet(networks, CLUSTER) == "10.39.16.0/24"


@given(st.lists(st.tuples(st.integers(0, 4095), st.integers(21, 28)), max_size=12))
def test_the_free_subnet_is_the_first_that_overlaps_none(parts: list[tuple[int, int]]) -> None:
    taken = [ipaddress.IPv4Network(((10 << 24) + offset, length), strict=False) for offset, length in parts]
    candidates = ipaddress.IPv4Network("10.0.0.0/8").subnets(new_prefix=24)
    first = str(next(each for each in candidates if not any(map(each.overlaps, taken))))
    networks = [*(network(str(each)) for each in taken), network("::/64")]
    assert free_subnet(networks, CLUSTER) == first
    assert overlapping(first, networks) is None
    assert all(overlapping(str(each), networks) for each in taken)


@pytest.mark.parametrize("is_job", [False, True])
def test_too_many_replicas_are_refused_unless_they_are_stored(is_job: bool) -> None:
    check_replicas(service(MAX_REPLICAS, is_job).spec, None)
    large = service(MAX_REPLICAS + 1, is_job)
    check_replicas(large.spec, large)
    for stored in (None, service(1, is_job), large):
        with pytest.raises(InvalidArgument, match=r"at most 50000; lower --"):
            check_replicas(service(MAX_REPLICAS + 2, is_job).spec, stored)


@pytest.mark.parametrize("is_job", [False, True])
def test_slots_are_filled_in_pieces(is_job: bool) -> None:
    wanted, ids, tasks, sizes = service(MAX_NEW_SLOTS + 5, is_job), map(str, itertools.count()), [], []
    revision = Revision(id="r", service_id="s", spec_version=wanted.spec_version, spec=wanted.spec)
    for _ in range(3):
        plan = (jobs if is_job else replicated).plan(wanted, tasks, {}, lambda _: revision, 1, ids.__next__)
        tasks += [action.object for action in plan.actions]
        sizes.append(len(plan.actions))
    assert sizes == [MAX_NEW_SLOTS, 5, 0]
    assert len({task.slot for task in tasks}) == len(tasks)


def test_scaling_down_many_running_tasks_is_quick_and_even() -> None:
    small, ids = service(10), map(str, itertools.count())
    revision = Revision(id="r", service_id="s", spec_version=small.spec_version, spec=small.spec)
    new = replicated.plan(small, (), {}, lambda _: revision, 1, ids.__next__).actions[0].object
    running = replace(new, status=replace(new.status, state=TaskState.RUNNING))
    tasks = [replace(running, id=str(n), slot=n + 1, node_id=f"n{n // 2000}") for n in range(10_000)]
    with capped(cpu_seconds=5):
        plan = replicated.plan(small, tasks, {}, lambda _: revision, 1, ids.__next__)
    removed = {action.id for action in plan.actions if getattr(action, "desired_state", None) == TaskState.REMOVE}
    assert [int(task.id) % 2000 for task in tasks if task.id not in removed] == [0, 1] * 5


@pytest.mark.parametrize(
    ("mounts", "reason"),
    [([{}] * 1_000_000, "Mounts has more than"), ([{"Other": [0] * 50_000}] * 20, "the body has more than")],
    ids=["elements", "values"],
)
def test_a_body_with_too_many_values_is_refused(mounts: list[object], reason: str) -> None:
    body = json.dumps({"TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}}).encode()
    with capped(), pytest.raises(InvalidArgument, match=reason):
        decode_body(body, ServiceSpec)
