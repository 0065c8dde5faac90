"""A writable file of the project holds up no failover as long as no task has changed it."""

from __future__ import annotations

import msgspec
import pytest

from shoal.core.data.standby.failover import data_without_copy
from shoal.core.data.standby.findings import protection_of
from shoal.core.data.standby.pooling import pool_of, yet_to_enter_pool
from shoal.core.data.standby.waiting_services import waiting_services
from shoal.core.data.volumes.moves.requests import plan_new_move
from shoal.model.base import replace
from shoal.model.containers.project_files import LABEL_PREFIX, SentFiles
from shoal.model.specs import Placement, ServiceSpec
from shoal.model.states import NodeState
from tests.sim.standby.swarm import StandbySwarm, in_stack
from tests.unit.volumes.swarm import mount, spec_of

ENV = "/srv/shop/.env"
LABELS = {"home": "n1", "own-folders": "all"}


def with_file(name: str, *others: str, is_sent: bool = True, **template: object) -> ServiceSpec:
    spec = spec_of(name, ENV, *others, labels=LABELS, **template)
    sent = {LABEL_PREFIX + mount(ENV).target: msgspec.json.encode(SentFiles(name=".env", content="1")).decode()}
    container = replace(spec.task_template.container_spec, labels=sent if is_sent else {})
    return in_stack("shop", replace(spec, task_template=replace(spec.task_template, container_spec=container)))


def shop(*specs: ServiceSpec, is_unchanged: bool = True) -> StandbySwarm:
    swarm = StandbySwarm(*specs)
    stacks = {source: stack for source, stack in pool_of(swarm.view, "n1").stacks.items() if source != ENV}
    swarm.set_pool("n1", stacks=stacks, unchanged_files=(ENV,) * is_unchanged, move_errors={ENV: "a single file"})
    swarm.settle_standbys()
    swarm.copy()
    return swarm


def fail_over(swarm: StandbySwarm) -> list[str]:
    """Return the obstacles."""
    swarm.set_state("n1", NodeState.DOWN)
    swarm.settle()
    failovers = swarm.failovers()
    for move in (each.move for each in failovers if each.move is not None):
        swarm.apply(*plan_new_move(swarm.view, move))
        swarm.carry_out(move)
    return [each.plan.obstacle for each in failovers if each.plan.obstacle]


@pytest.mark.parametrize("others", [("uploads",), ()], ids=["beside data", "alone"])
def test_an_unchanged_file_needs_no_copy(others):
    swarm = shop(with_file("web", *others), with_file("worker"))
    assert ENV not in yet_to_enter_pool(swarm.view, "n1")
    assert (swarm.findings(), data_without_copy(swarm.view, "n1")) == ({}, [])
    assert waiting_services(swarm.view, swarm.view.services()) == {}
    target = protection_of(swarm.view, ENV, "n1", swarm.now_ns).standby
    assert fail_over(swarm) == []
    assert swarm.places("web") == swarm.places("worker") == [target]
    assert swarm.failovers() == []


@pytest.mark.parametrize(("is_unchanged", "is_sent"), [(False, True), (True, False)], ids=["changed", "no longer sent"])
def test_any_other_file_keeps_its_service_on_its_host(is_unchanged, is_sent):
    swarm = shop(with_file("web", "uploads", is_sent=is_sent), is_unchanged=is_unchanged)
    assert ENV in swarm.findings()["no-standby"]
    assert ENV in fail_over(swarm)[0]
    assert swarm.places("web") == ["n1"]


def test_a_plan_names_a_file_that_a_task_has_changed():
    swarm = shop(with_file("web", "uploads"), is_unchanged=False)
    assert ENV in waiting_services(swarm.view, swarm.view.services())["web"]


def test_a_service_without_data_still_needs_a_node_that_may_run_it():
    swarm = shop(with_file("web", placement=Placement(constraints=("node.hostname==n1",))))
    assert protection_of(swarm.view, ENV, "n1", swarm.now_ns) is None
    assert "can't run service web" in fail_over(swarm)[0]


def test_no_file_is_resent_without_standby_copies():
    swarm = shop(with_file("web"))
    swarm.set_labels()
    assert fail_over(swarm) == []
    assert swarm.places("web") == ["n1"]
