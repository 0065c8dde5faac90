"""A service that can't leave its host only holds up those that share its data, and `status` names a cure."""

from __future__ import annotations

import pytest

from shoal.core.data.standby.copies import sources_to_copy
from shoal.core.data.standby.findings import protection_of, standby_findings
from shoal.core.data.volumes.folders import Folders, PathSurvey, ServiceFolders
from shoal.core.data.volumes.moves.requests import plan_new_move
from shoal.core.placement.nodes import survey
from shoal.model.actions import Remove
from shoal.model.specs import Placement, ServiceSpec
from shoal.model.states import NodeState
from tests.sim.standby.swarm import StandbySwarm, in_stack
from tests.unit.volumes.swarm import mount, spec_of

AT_HOME = {"home": "n1"}
OWNING = {**AT_HOME, "own-folders": "all"}


def shop(web: ServiceSpec, *others: ServiceSpec) -> StandbySwarm:
    swarm = StandbySwarm(*(in_stack("shop", spec) for spec in (spec_of("db", "data", labels=AT_HOME), web, *others)))
    swarm.copy()
    return swarm


def obstacle_of(swarm: StandbySwarm, source: str) -> str:
    return protection_of(swarm.view, source, swarm.home, swarm.now_ns).obstacle


@pytest.mark.parametrize(
    "web",
    [
        spec_of("web", "cache", "/srv/media", labels=AT_HOME),
        spec_of("web", "cache", "/var/log", labels=AT_HOME),
        spec_of("web", "cache", placement=Placement(constraints=("node.hostname==n1",))),
    ],
)
def test_a_tied_service_only_holds_up_those_that_share_its_data(web):
    swarm = shop(web, spec_of("worker", "spool", mount("cache", read_only=True), labels=AT_HOME))
    assert [bool(obstacle_of(swarm, source)) for source in ("data", "cache", "spool")] == [False, True, True]
    assert "of web, worker on" in swarm.findings()["refused-failover"]
    target = swarm.standby.standby_id
    swarm.set_state(swarm.home, NodeState.DOWN)
    swarm.settle()
    free, tied = swarm.failovers()
    assert (free.move.volumes, tied.plan.volumes, tied.move) == (("data",), ("cache", "spool"), None)
    swarm.apply(*plan_new_move(swarm.view, free.move))
    swarm.carry_out(free.move)
    assert swarm.places("db") == [target]
    assert [each.plan.volumes for each in swarm.failovers()] == [("cache", "spool")]
    assert sources_to_copy(swarm.view, swarm.standby) == ("cache", "spool")


def test_a_service_that_may_not_start_is_tried_by_itself():
    swarm = shop(spec_of("web", "cache", labels=AT_HOME))
    swarm.change_standby(start_obstacles={"web": "no image"})
    assert (obstacle_of(swarm, "data"), obstacle_of(swarm, "cache")) == ("", "no image")
    swarm.set_state(swarm.home, NodeState.DOWN)
    assert [each.move.volumes for each in swarm.failovers()] == [("data",), ("cache",)]


def test_the_label_that_the_findings_name_gives_a_folder_its_copy():
    swarm = shop(spec_of("web", "cache", "/srv/media", labels=AT_HOME))
    target = swarm.view.service_named("web").spec.task_template.container_spec.mounts[1].target
    findings = list(standby_findings(swarm.view, swarm.now_ns))
    assert [f"shoal.own-folders={target} " in each.remedy for each in findings] == [True, True]
    swarm = shop(spec_of("web", "cache", "/srv/media", labels={**AT_HOME, "own-folders": target}))
    assert swarm.findings().keys() == {"pooled-folders"}
    swarm.set_state(swarm.home, NodeState.DOWN)
    assert [each.move.volumes for each in swarm.failovers()] == [("/srv/media", "cache", "data")]


def planned(swarm: StandbySwarm, spec: ServiceSpec) -> ServiceFolders:
    """Plan a deployment while all nodes have the folder, as after failovers that have left outdated ones."""
    nodes = list(swarm.view.nodes())
    paths = PathSurvey(found={node.id: frozenset({"/srv/media"}) for node in nodes}, creatable=("/srv/media",))
    return Folders(swarm.view, [spec], paths, survey(nodes, swarm.view, swarm.now_ns)).services[spec.name]


def test_a_pooled_folder_never_passes_for_shared_storage():
    swarm = StandbySwarm(spec_of("web", "/srv/media", labels=OWNING))
    assert planned(swarm, spec_of("web", "/srv/media", labels={"own-folders": "all"})).labels == {"shoal.home": "n1"}
    swarm.apply(Remove(kind="service", id=swarm.view.service_named("web").id))
    again = planned(swarm, spec_of("web", "/srv/media"))
    assert (again.labels, again.created, again.new) == ({"shoal.home": "n1"}, ("/srv/media",), ())
