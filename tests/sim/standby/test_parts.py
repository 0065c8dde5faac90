"""A service that can't leave its host only holds up those that share its data, and `status` names a cure."""

from __future__ import annotations

import pytest

from shoal.core.data.volumes.folders import Folders, PathSurvey, ServiceFolders
from shoal.core.placement.nodes import survey
from shoal.errors import Conflict
from shoal.model.specs import ServiceSpec
from tests.sim.cluster.light.volumes import Daemon
from tests.sim.standby.copied import ONLY_AT_HOME, Copied, in_stack
from tests.unit.volumes.swarm import mount, spec_of

OWNING = {"own-folders": "all"}


def shop(swarm, web: ServiceSpec, *others: ServiceSpec) -> Copied:
    return Copied(swarm, *(in_stack("shop", spec) for spec in (spec_of("db", "data"), web, *others)))


@pytest.mark.parametrize(
    "web",
    [
        spec_of("web", "cache", "/srv/media"),
        spec_of("web", "cache", "/var/log"),
        spec_of("web", "cache", placement=ONLY_AT_HOME),
    ],
)
def test_a_tied_service_only_holds_up_those_that_share_its_data(swarm, web):
    copied = shop(swarm, web, spec_of("worker", "spool", mount("cache", read_only=True)))
    assert [bool(copied.protection(source).obstacle) for source in ("data", "cache", "spool")] == [False, True, True]
    assert "of web, worker on" in copied.findings()["refused-failover"]
    standby = copied.standby
    copied.lose_home()
    assert [(volumes, bool(why)) for volumes, why in copied.failovers()] == [
        (["data"], False),
        (["cache", "spool"], True),
    ]
    copied.fail_over(fails=True)
    assert swarm.places("db") == [standby]
    assert [volumes for volumes, _ in copied.failovers()] == [["cache", "spool"]]
    swarm.switch_on(copied.home)
    swarm.until(lambda: [each["Volumes"] for each in copied.copies() if each["Node"] == "h2"] == [["cache", "spool"]])


def test_a_service_that_may_not_start_is_tried_by_itself(swarm, monkeypatch):
    async def check_target(_daemon, call, *_):
        if [revision.spec.name for revision in call.revisions] == ["web"]:
            raise Conflict("no image")

    monkeypatch.setattr(Daemon, "_check_target", check_target)
    copied = shop(swarm, spec_of("web", "cache"))
    assert (copied.protection("data").obstacle, copied.protection("cache").obstacle) == ("", "no image")
    copied.lose_home()
    assert copied.failovers() == [(["data"], ""), (["cache"], "")]


def test_the_label_that_the_findings_name_gives_a_folder_its_copy(swarm):
    copied, label = (
        shop(swarm, spec_of("web", "cache", "/srv/media")),
        f"shoal.own-folders={mount('/srv/media').target}",
    )
    assert [f"{label} " in each.remedy for each in swarm.findings() if each.kind == "standby"] == [True, True]
    swarm.shoal(f"service update --label-add {label} web")
    swarm.until(lambda: copied.findings().keys() == {"pooled-folders"})
    copied.lose_home()
    assert copied.failovers() == [(["/srv/media", "cache", "data"], "")]


def planned(swarm, spec: ServiceSpec) -> ServiceFolders:
    """Plan a deployment while all nodes have the folder, as after failovers that have left outdated ones."""
    view = swarm.store.view
    nodes = list(view.nodes())
    paths = PathSurvey(found={node.id: frozenset({"/srv/media"}) for node in nodes}, creatable=("/srv/media",))
    return Folders(view, [spec], paths, survey(nodes, view, swarm.store.clock.now_ns())).services[spec.name]


def test_a_pooled_folder_never_passes_for_shared_storage(swarm):
    Copied(swarm, spec_of("web", "/srv/media", labels=OWNING))
    assert planned(swarm, spec_of("web", "/srv/media", labels=OWNING)).labels == {"shoal.home": "node2"}
    swarm.shoal("service rm web")
    again = planned(swarm, spec_of("web", "/srv/media"))
    assert (again.labels, again.created, again.new) == ({"shoal.home": "node2"}, ("/srv/media",), ())
