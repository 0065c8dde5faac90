"""Folders of bind mounts are backed up, restored and moved like volumes."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest

from shoal.core.data.backups import restores
from shoal.core.data.backups.loading import saved_and_restored_names
from shoal.core.data.backups.readiness import omissions_text, unsuitable_folders
from shoal.core.data.backups.subjects import subjects
from shoal.core.data.volumes.first_decision import labelled_home
from shoal.core.data.volumes.moves.steps import plan_failure
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.transfer.folders import HostFolders
from shoal.engine.volumes.transfer.staging import StagingArea
from shoal.errors import Conflict, InvalidArgument
from shoal.model.actions import Remove
from shoal.model.backups import DUMP, BackupState
from shoal.model.base import replace
from shoal.model.states import NodeState
from shoal.model.volumes.calls import FoldersFound, FoundFolder
from shoal.model.volumes.moves import MOVES, Phase
from tests.unit.backups.test_restores import restore, snapshot
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of
from tests.unit.volumes.test_missing import note_backup

UPLOADS = "/srv/shop/uploads"
AT_HOME = {"home": "n1", "backup.repository": "backups"}
RUN = (snapshot("d1"), snapshot("u1", UPLOADS))
NEVER = BackupState(since_ns=0, last_due_ns=0)


def shop() -> DataSwarm:
    reads = (mount(f"{UPLOADS}/public", read_only=True), mount("/srv/shop/nginx.conf", read_only=True))
    return DataSwarm(spec_of("db", UPLOADS, "data", labels=AT_HOME), spec_of("web", *reads, labels={"home": "n1"}))


def test_a_folder_moves_with_all_that_see_it_and_their_label_follows() -> None:
    swarm = shop()
    for target_id in ("n2", "n1", "n3"):
        move = swarm.begin(target_id, UPLOADS)
        assert move.volumes == ("data", UPLOADS)
        swarm.carry_out(move)
        swarm.set_image("s-db", f"busybox:{target_id}")
        swarm.settle()
        assert swarm.places() == swarm.places("web") == [target_id]
    swarm.scale("s-web", 2)
    swarm.settle()
    assert swarm.places("web") == ["n3", "n3"]
    spec = swarm.service("s-web").spec
    swarm.apply(Remove(kind="service", id="s-web"))
    swarm.settle()
    swarm.create(spec)
    assert labelled_home(spec, swarm.view).id == "n1", "a new service's label means what it says"


@pytest.mark.parametrize("is_removed", [False, True])
def test_one_restore_brings_volume_and_folder_to_a_new_node(is_removed) -> None:
    swarm = shop()
    note_backup(swarm, "data", UPLOADS)
    swarm.remove_node("n1") if is_removed else swarm.set_state("n1", NodeState.DOWN)
    swarm.settle()
    with pytest.raises(Conflict, match="uploads belongs with data but has no snapshot"):
        restore(swarm, "n2", snapshots=RUN[:1])
    move = restore(swarm, "n2", snapshots=RUN)
    assert move.snapshots == {"data": "d1", UPLOADS: "u1"}
    swarm.stop(move)
    swarm.complete(move)
    assert swarm.places() == swarm.places("web") == ["n2"]


@pytest.mark.parametrize("phase", [Phase.COPYING, Phase.FINISHING])
def test_a_late_failure_warns_of_folders_that_the_other_node_may_have_replaced(phase) -> None:
    swarm = shop()
    note_backup(swarm, "data", UPLOADS)
    move = replace(restore(swarm, "n2", snapshots=RUN), phase=phase)
    swarm.apply(*plan_failure(swarm.view, move, "node n2 is down", 0))
    assert (UPLOADS in MOVES.get(swarm.view, move.id).error) == (phase == Phase.FINISHING)


@pytest.mark.parametrize("make_swarm", [shop, DataSwarm])
@pytest.mark.parametrize("has_data", [False, True])
def test_a_folder_comes_along_in_place_only_if_it_has_no_data(make_swarm, has_data) -> None:
    swarm = make_swarm()
    assert restores.folders_to_survey(swarm.view, "data", "n1", RUN) == (UPLOADS,)
    move = restore(swarm, "n1", snapshots=RUN, folders=[FoundFolder(path=UPLOADS, has_data=has_data)])
    assert (UPLOADS in move.snapshots) != has_data


def test_paths() -> None:
    swarm = DataSwarm(spec_of("db", "data", f"{UPLOADS}/"))
    spellings = [restores.known_spelling(swarm.view, each) for each in ("data", UPLOADS, "/srv//other/")]
    assert spellings == ["data", f"{UPLOADS}/", "/srv/other"]
    for path in ("/", "//etc", "/srv/../usr/lib", "/var/lib/shoal/volumes"):
        with pytest.raises(InvalidArgument, match="belongs to the system"):
            restore(swarm, "n1", path)
    assert restore(swarm, snapshots=RUN[:1]).volumes == ("data",), "earlier releases saved no folders"


@pytest.mark.parametrize(
    ("folders", "repository", "reason"),
    [
        ((), "/backups", "doesn't exist"),
        ((FoundFolder(path=UPLOADS, obstacle="it is a single file"),), "/backups", "single file"),
        ((FoundFolder(path=UPLOADS, size_bytes=11),), "/backups", "no room"),
        ((FoundFolder(path=UPLOADS),), f"{UPLOADS}/backups", "repository is inside"),
    ],
)
def test_a_folder_that_cannot_be_saved_is_left_out_unless_it_was_saved_before(folders, repository, reason) -> None:
    swarm, found = shop(), FoldersFound(folders=folders, free_bytes=10)
    (subject,) = subjects(swarm.view)
    assert reason in omissions_text(
        swarm.view, subject, unsuitable_folders(swarm.view, subject, NEVER, found, repository)
    )
    with pytest.raises(Conflict, match=reason):
        unsuitable_folders(swarm.view, subject, replace(NEVER, snapshots=RUN), found, repository)
    assert not unsuitable_folders(
        swarm.view, subject, NEVER, replace(found, folders=(FoundFolder(path=UPLOADS),)), "/backups"
    )


def test_the_dump_of_a_folder_keeps_the_name_of_its_service() -> None:
    swarm = DataSwarm(spec_of("db", UPLOADS, labels=AT_HOME | {"backup.command": "dump", "backup.load": "load"}))
    assert (
        saved_and_restored_names(swarm.view, "db") == saved_and_restored_names(swarm.view, UPLOADS) == ("db", UPLOADS)
    )
    assert saved_and_restored_names(swarm.view, "other") == ("other", "other")
    assert not omissions_text(swarm.view, next(subjects(swarm.view)), {})
    assert restore(swarm, "", UPLOADS, [snapshot("d1", "db", kind=DUMP)]).snapshots == {UPLOADS: "d1"}


@pytest.mark.parametrize("copies_on", [None, "/dev/shm"])
def test_a_replaced_folder_is_kept_beside_the_new_one(tmp_path, copies_on) -> None:
    folders, path = (
        HostFolders(StagingArea(tmp_path / "staging_area", PoolPlaces(tmp_path))),
        tmp_path / "shop" / "uploads",
    )
    with tempfile.TemporaryDirectory(dir=copies_on or tmp_path) as place:
        for move_id in ("first", "second"):
            (copy := Path(place, move_id)).mkdir()
            (copy / "photo").write_text(move_id)
            assert not folders.has_arrived(str(path), move_id)
            folders.replace_with(copy, str(path), move_id, folders.place_for_old(str(path), 0))
            assert folders.has_arrived(str(path), move_id)
    for refused, reason in ((path, "has files already"), (path / "photo", "single file"), (tmp_path, "to Shoal")):
        with pytest.raises(Conflict, match=reason):
            folders.check_replaceable(str(refused), must_be_empty=True)
    folders.retire(str(path), 0)
    kept = {each.name: (each / "photo").read_text() for each in path.parent.iterdir()}
    assert kept == {"uploads.old-19700101-000000": "first", "uploads.old-19700101-000001": "second"}
