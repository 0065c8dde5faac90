"""Which backups the labels of all services lead to, and how those keep their files still."""

import pytest

from shoal.core.data.backups import schedule
from shoal.core.data.backups.checks import check_service_backups
from shoal.core.data.backups.known_repositories import plan_found_repository
from shoal.core.data.backups.mount_labels import consistency_of
from shoal.core.data.backups.repository import parse_repository
from shoal.core.data.backups.retention import former_names
from shoal.core.data.backups.subjects import repository_for, subjects
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.last_backup import last_saved
from shoal.core.migrations.saved_data import from_slots
from shoal.model.actions import Remove, Replace
from shoal.model.backups import BACKUPS, SAVED_DATA
from shoal.model.base import replace
from tests.unit.backups.test_inventory import saved, set_labels
from tests.unit.volumes.swarm import REPOSITORY, DataSwarm, mount, spec_of
from tests.unit.volumes.test_writers import on


def test_a_volume_that_is_still_to_come_does_not_end_the_backup_of_the_others():
    swarm = DataSwarm(spec_of("db", "data"))
    cluster, labels = swarm.view.cluster(), {"shoal.backup.repository": "backups", "shoal.backup.all": "true"}
    swarm.apply(Replace(object=replace(cluster, spec=replace(cluster.spec, labels=labels))))
    swarm.update(swarm.view.service_named("db").id, lambda _: spec_of("db", "data", "new"))
    swarm.create(spec_of("unstarted", "other"))
    assert [each.name for each in subjects(swarm.view) if each.service] == ["db"]


COVERING = {"shoal.backup.repository": "backups"}
OWN = {"backup.repository": "backups", "backup.keep": "90d"}


def covered(*specs, node_count: int = 1) -> DataSwarm:
    swarm = DataSwarm(*specs, node_count=node_count)
    set_labels(swarm, COVERING)
    return swarm


def subject(swarm: DataSwarm, key: str):
    return next(each for each in subjects(swarm.view) if each.key == key)


def plan(swarm: DataSwarm) -> None:
    swarm.apply(*schedule.plan_backups(swarm.view, swarm.now_ns).actions)


def back_up(swarm: DataSwarm, key: str, repository_id: str = "one") -> None:
    plan(swarm)
    swarm.now_ns += 1
    made = subject(swarm, key)
    snapshots = tuple(replace(each, id=swarm.new_id(), at_ns=swarm.now_ns) for each in made.snapshots("run"))
    state = schedule.in_repository(BACKUPS.get(swarm.view, key), "/backups", repository_id)
    swarm.apply(*schedule.plan_success(swarm.view, made, state, snapshots, "", swarm.now_ns))
    plan(swarm)


def test_the_swarm_can_still_save_only_its_state():
    swarm = covered(spec_of())
    assert saved(swarm) == {"db/1": ("data",)}
    set_labels(swarm, COVERING | {"shoal.backup.all": "false"})
    assert saved(swarm) == {}


def test_a_service_that_ties_two_backups_together_joins_them():
    swarm = covered(spec_of("a", "one"), spec_of("b", "two"), spec_of("c", "one", "two", "three"))
    assert saved(swarm) == {"a/1": ("one", "two", "three")}


def test_each_wish_for_another_retention_gets_its_own_backup():
    swarm = covered(spec_of("web", "uploads", labels=OWN), spec_of("job", "uploads"), spec_of("app", "uploads", "log"))
    assert saved(swarm) == {"web/1": ("uploads",), "app/1": ("uploads", "log")}
    assert subject(swarm, "web/1").writers == (("web", 1), ("job", 1))


def test_a_reader_can_ask_for_a_backup():
    reader = spec_of("proxy", mount("data", read_only=True), labels=OWN)
    swarm = DataSwarm(spec_of(), reader)
    check_service_backups(swarm.view, reader)
    assert saved(swarm) == {"proxy/1": ("data",)}
    back_up(swarm, "proxy/1")
    assert last_saved(swarm.view, Catalog(swarm.view), "data", swarm.places()[0]) is not None


def test_labels_and_snapshots_are_about_the_copy_of_their_service():
    skipping = spec_of("cache", placement=on("n2"), labels={"backup.skip": "data", "backup.consistency": "stop"})
    swarm = covered(spec_of(placement=on("n1")), skipping, node_count=2)
    assert saved(swarm) == {"db/1": ("data",)}
    assert consistency_of(swarm.view, subject(swarm, "db/1")) != "stop"
    back_up(swarm, "db/1")
    assert [bool(last_saved(swarm.view, Catalog(swarm.view), "data", node)) for node in ("n1", "n2")] == [True, False]


@pytest.mark.parametrize(
    ("stated", "expected"),
    [(("", ""), "pause"), (("", "live"), "live"), (("live", "pause"), "pause"), (("pause", "stop"), "stop")],
)
def test_the_most_careful_label_wins(stated, expected):
    labels = [{"backup.consistency": word} if word else {} for word in stated]
    swarm = covered(spec_of("a", labels=labels[0]), spec_of("b", labels=labels[1]))
    assert consistency_of(swarm.view, subject(swarm, "a/1")) == expected


def test_the_kind_of_a_volume_decides_without_a_label():
    files, database = {"volume-kind": "files"}, {"volume-kind": "database"}
    swarm = covered(
        spec_of("site", "uploads", labels=files),
        spec_of("app", "data", labels={"backup.consistency": "live"}),
        spec_of("db", "data", labels=database),
    )
    assert [consistency_of(swarm.view, subject(swarm, key)) for key in ("site/1", "app/1")] == ["live", "pause"]


def test_the_next_leading_slot_takes_the_state_and_the_snapshots_over():
    swarm = covered(spec_of("web"))
    back_up(swarm, "web/1")
    unsettled = replace(BACKUPS.get(swarm.view, "web/1"), error="no space", lost_at_ns=swarm.now_ns + 1)
    swarm.apply(BACKUPS.put(swarm.view, "web/1", unsettled))
    swarm.create(spec_of("app"))
    swarm.settle()
    plan(swarm)
    state = BACKUPS.get(swarm.view, "app/1")
    assert (state.error, state.lost_at_ns, BACKUPS.get(swarm.view, "web/1")) == ("no space", unsettled.lost_at_ns, None)
    assert former_names(swarm.view, subject(swarm, "app/1")) == ("web",)


def test_a_volume_without_a_service_knows_its_repository_until_that_is_lost():
    swarm, repository = DataSwarm(spec_of(labels=OWN)), parse_repository(REPOSITORY, "")
    swarm.apply(*plan_found_repository(swarm.view, repository, "n1", "one"))
    back_up(swarm, "db/1")
    swarm.apply(Remove(kind="service", id="s-db"))
    plan(swarm)
    assert repository_for(swarm.view, "data") == "backups"
    swarm.apply(*plan_found_repository(swarm.view, repository, "n1", "two"))
    assert last_saved(swarm.view, Catalog(swarm.view), "data", "n1") is None


def test_backups_that_were_only_kept_by_slot_are_found_under_their_volume():
    swarm = covered(spec_of("db", "/srv/db", labels={"backup.command": "dump"}))
    back_up(swarm, "db/1")
    assert from_slots(swarm.view) == []
    state = BACKUPS.get(swarm.view, "db/1")
    later = replace(state.snapshots[0], id="later")
    swarm.apply(BACKUPS.put(swarm.view, "db/1", replace(state, snapshots=(later,), proven_at_ns=7)))
    swarm.apply(SAVED_DATA.remove(swarm.view, "/srv/db"))
    swarm.apply(*from_slots(swarm.view))
    assert [(each.snapshot, each.proven_at_ns) for each in SAVED_DATA.get(swarm.view, "/srv/db").copies] == [(later, 7)]
    assert from_slots(swarm.view) == []
