"""All data is listed with its protection, and one setting of the swarm backs it up."""

from __future__ import annotations

import pytest

from shoal.core.data.backups.checks import check_service_backups, check_swarm_backups
from shoal.core.data.backups.gaps import check_can_be_saved, unprotected_findings
from shoal.core.data.backups.subjects import subjects
from shoal.core.data.backups.volume_listing import list_data
from shoal.errors import InvalidArgument, NotFound
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.volumes.calls import FoundFolder, FoundVolume
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of
from tests.unit.volumes.test_kept_from_pruning import report_anonymous
from tests.unit.volumes.test_missing import note_backup
from tests.unit.volumes.test_writers import NFS, on

ALL = {"shoal.backup.all": "true", "shoal.backup.repository": "backups"}
SAVED = {"backup.repository": "backups"}


def set_labels(swarm: DataSwarm, labels: dict[str, str]) -> None:
    cluster = swarm.view.cluster()
    check_swarm_backups(swarm.view, spec := replace(cluster.spec, labels=labels), cluster.spec)
    swarm.apply(Replace(object=replace(cluster, spec=spec)))


def saved(swarm: DataSwarm) -> dict[str, tuple[str, ...]]:
    return {each.key: each.volumes for each in subjects(swarm.view) if each.service is not None}


def gaps(swarm: DataSwarm) -> dict[str, str]:
    return {each.name: each.gap for each in list_data(swarm.view, {}, {})}


def test_one_setting_saves_all_data_once_unless_it_opts_out() -> None:
    swarm = DataSwarm(
        spec_of("app", "data", "/srv/uploads", "cache", replicas=2, labels={"backup.skip": "cache"}),
        spec_of(labels={"backup.command": "dump"}),
        spec_of("members", "m{{.Task.Slot}}", replicas=2),
        spec_of("scratch", "work", labels={"backup.skip": "all"}),
        spec_of("unstarted", "later", replicas=0),
        spec_of("logs", "/var/log"),
        node_count=1,
    )
    assert not saved(swarm)
    set_labels(swarm, ALL)
    check_service_backups(swarm.view, swarm.service("s-db").spec)
    assert saved(swarm) == {"db/1": ("data",), "app/1": ("/srv/uploads",), "members/1": ("m1",), "members/2": ("m2",)}
    assert all(each.settings.schedule is not None for each in subjects(swarm.view))
    assert [each.subject for each in unprotected_findings(swarm.view)] == ["logs"]


def test_volumes_of_one_name_on_two_nodes_are_both_saved() -> None:
    swarm = DataSwarm(spec_of(placement=on("n1"), labels=SAVED), spec_of("other", placement=on("n2")))
    note_backup(swarm, "data")
    assert [each.subject for each in unprotected_findings(swarm.view)] == ["other"]
    set_labels(swarm, ALL | {"shoal.backup.keep": "1"})
    assert saved(swarm) == {"db/1": ("data",), "other/1": ("data",)}
    assert [each.name for each in subjects(swarm.view) if "--keep-last=1" not in each.settings.keep] == ["db"]


@pytest.mark.parametrize(("value", "text"), [("yes", "use true or false"), ("true", "needs --backup-repository")])
def test_the_setting_is_checked(value, text) -> None:
    with pytest.raises(InvalidArgument, match=text):
        set_labels(DataSwarm(), {"shoal.backup.all": value})


def test_the_list_says_why_data_is_not_protected() -> None:
    swarm = DataSwarm(
        spec_of("db", "data", "/srv/uploads", "cache", "/run/docker.sock", labels=SAVED | {"backup.skip": "cache"}),
        spec_of("sharer", labels=SAVED),
        spec_of("wiki", "sql", "files", labels=SAVED | {"backup.command": "dump"}),
        spec_of("agent", "of-{{.Node.Hostname}}", replicas=None),
        spec_of("media", replace(NFS, source="nas")),
        spec_of("unstarted", "later", "data", replicas=0),
        spec_of("reader", mount("data", read_only=True)),
        node_count=1,
    )
    report_anonymous(swarm, "ab12")
    note_backup(swarm, "data", proven_at_ns=7)
    assert gaps(swarm) == {
        "data": "",
        "/srv/uploads": "not in the last backup",
        "cache": "opted out",
        "ab12": "lost with its task",
        "sql": "no backup has run yet",
        "files": "no backup has run yet",
        "of-n1": "not a plain volume or folder",
        "nas": "not a plain volume or folder",
        "later": "no backup is set up",
    }
    risks = {each.subject: each.text for each in unprotected_findings(swarm.view)}
    assert risks.keys() == {"db", "agent", "media"}
    assert "anonymous volume at /db (lost with its task), directory /srv/uploads" in risks["db"]
    folders = {"n1": [FoundFolder(path="/srv/uploads", size_bytes=5)]}
    rows = {
        each.name: each for each in list_data(swarm.view, {"n1": [FoundVolume(name="ab12", size_bytes=3)]}, folders)
    }
    assert (rows["/srv/uploads"].size_bytes, rows["ab12"].size_bytes) == (5, 3)
    assert (rows["data"].note, rows["data"].proven_at_ns, rows["data"].services) == ("missing", 7, ("db", "sharer"))


def test_data_that_no_setting_would_save_gets_another_remedy() -> None:
    swarm = DataSwarm(spec_of("media", replace(NFS, source="nas")), spec_of("agent", "own", replicas=None), spec_of())
    with pytest.raises(NotFound, match="a volume without options"):
        check_can_be_saved(swarm.view, "nas")
    for name in ("data", "own", "misspelt"):
        check_can_be_saved(swarm.view, name)
