"""No copy of the data fills a disk."""

from types import SimpleNamespace

import pytest

from shoal.recipes.postgres import importing, space, volume
from shoal.recipes.postgres.programs import run
from shoal.recipes.postgres.records import Failure
from shoal.recipes.postgres.saving.rehearsal import rehearse
from shoal.recipes.postgres.space import RESERVE_BYTES
from tests.unit.recipes.fake_storage import DATA_BYTES, write_data


def test_a_rehearsal_runs_only_if_it_leaves_the_reserve(database):
    database.free_bytes = DATA_BYTES + RESERVE_BYTES - 1
    with pytest.raises(Failure, match="the rehearsal needs 800 MB and 256 MB to spare"):
        rehearse(database.task)
    assert not database.programs.ran("pgbackrest restore")
    database.free_bytes += 1
    rehearse(database.task)


@pytest.mark.parametrize("is_standby_full", [False, True])
@pytest.mark.parametrize(
    "wish", [{"version": 18}, {"generation": 2, "source": "shop_db"}, {"generation": 2, "imported": "old"}]
)
def test_a_change_that_does_not_fit_leaves_the_server_running(three, wish, is_standby_full):
    server, three.programs.answers["server_version_num"] = three.server, "170002"
    if is_standby_full:
        three.others[3] = {"free_bytes": RESERVE_BYTES}
    else:
        three.free_bytes = RESERVE_BYTES
    with pytest.raises(Failure, match="too little space: " + "the copy of member 3" * is_standby_full):
        three.deploy(members=3, **wish)
    assert (three.server, three.rows, list(volume.VOLUME.glob("history-*"))) == (server, ["first"], [server.directory])


def test_no_member_is_added_that_has_no_room(database):
    database.add_standbys()
    database.others[2] = {"free_bytes": RESERVE_BYTES}
    with pytest.raises(Failure, match="the copy of member 2"):
        database.deploy(members=3)
    assert database.serving.history.members == 1


def test_an_empty_member_waits_for_room(three):
    three.member.measure()
    three.others[2], three.free_bytes = {"data_bytes": three.member.report().data_bytes}, RESERVE_BYTES
    three.lose_volume()
    with pytest.raises(Failure, match="the copy of member 1"):
        three.reconcile()


def test_the_import_of_a_volume_needs_room_for_its_copy_and_for_the_new_data(site):
    write_data(importing.MOUNT, [])
    (importing.MOUNT / "pg_wal/segment").write_bytes(bytes(500))
    site.free_bytes = RESERVE_BYTES + 2 * (importing.MOUNT / "global/pg_control").stat().st_size + 499
    with pytest.raises(Failure, match="shoal service rollback shop_db"):
        importing.copy_volume(site.task)
    site.free_bytes += 1
    importing.copy_volume(site.task)


def test_a_real_program_and_its_children_are_killed_at_the_reserve(tmp_path, monkeypatch):
    full = tmp_path / "full"
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=RESERVE_BYTES - full.exists()))
    with pytest.raises(Failure, match="the copy was given up"), space.sparing_disk("the copy", 0):
        run("sh", "-c", f"tail -f /dev/null & touch {full}; wait")


def test_the_former_service_is_not_stopped_for_an_import_that_does_not_fit(site, monkeypatch):
    monkeypatch.setattr(importing, "programs_of", lambda _version: volume.RUN)
    site.programs.answers |= {"version_num": "170002", "pg_database_size": f"{DATA_BYTES}\noverlay 9 9 1024000 9% /"}
    with pytest.raises(Failure, match=r"the import needs 1,600 MB.* has 1,000 MB free"):
        site.check(imported="volume")
