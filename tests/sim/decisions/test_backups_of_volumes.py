"""Settings, snapshots and proofs stay with a volume, whichever services mount it."""

import json

import pytest

from shoal.client.connection import Client
from shoal.model.base import replace
from shoal.model.volumes import calls
from tests.sim.cluster.light.volumes import Daemon

OFTEN = "--backup-schedule '@every 2m'"
JOB = {"restart": "no", "environment": {"EXITS": "yes"}}


@pytest.fixture(autouse=True)
def _repository(swarm):
    swarm.shoal("secret create backups -", "RESTIC_REPOSITORY=/mnt/backups\nRESTIC_PASSWORD=p\n")
    swarm.shoal("swarm update --backup-repository backups")


@pytest.fixture(autouse=True)
def saves(monkeypatch) -> list[tuple[set[str], str]]:
    """The volumes and the consistency of each backup of data."""
    found, save = [], Daemon._save_snapshots

    async def note(daemon, call, *rest):
        first = call.wanted[0]
        if first.kind != "state":
            found.append(({each.volume for each in call.wanted}, call.consistency))
        if first.kind == "files":
            return await save(daemon, call, *rest)
        saved = replace(first, id=daemon._host.ids.new(), at_ns=daemon._host.clock.now_ns())
        daemon._world.repository.append((saved, [f"{first.kind} of {first.volume}"]))
        return calls.SnapshotsFound(snapshots=(saved,))

    async def load(daemon, call, *_):
        daemon._copies[call.move_id] = {name: [] for name in call.volumes} | {call.volumes[0]: ["loaded"]}
        return calls.DumpLoaded(written=call.volumes[:1])

    monkeypatch.setattr(Daemon, "_save_snapshots", note)
    monkeypatch.setattr(Daemon, "_load_dump", load, raising=False)
    return found


def service(*volumes: str, replicas: int = 1, more: dict | None = None, **labels: str) -> dict:
    deploy = {"replicas": replicas, "labels": {f"shoal.backup.{key}": value for key, value in labels.items()}}
    mounts = [each.replace(":ro", "") + f":/{each}" for each in volumes]
    return {"image": "busybox", "volumes": mounts, "deploy": deploy, **(more or {})}


def deploy(swarm, **services: dict) -> str:
    volumes = {mount.partition(":")[0]: {} for each in services.values() for mount in each["volumes"]}
    content = json.dumps({"services": services, "volumes": volumes})
    return swarm.deploy("shop", content, "--wait --prune --accept-losses")


def row(swarm, name: str) -> dict:
    (found,) = [each for each in Client().get("/shoal/volumes", {"all": True}) if each["Name"] == f"shop_{name}"]
    return found


def protection(swarm, name: str) -> tuple[bool, bool, str]:
    """Whether it is backed up and proven, and why not."""
    found = row(swarm, name)
    return bool(found["LastBackup"]), bool(found["LastProven"]), found["Unprotected"]


def test_a_new_volume_inherits_neither_backup_nor_proof(swarm):
    deploy(swarm, db=service("data15", command="dump", load="load"))
    swarm.shoal("volume backup --rehearse shop_data15")
    deploy(swarm, db=service("data17", command="dump", load="load"))
    assert protection(swarm, "data15") == (True, True, "")
    assert protection(swarm, "data17") == (False, False, "not in the last backup")
    assert "and has no backup" in swarm.shoal("status --what-if", fails=None)
    swarm.shoal("volume backup shop_data17")
    assert protection(swarm, "data17") == (True, False, "")
    assert "unproven-backup" in [finding.cause for finding in swarm.findings()]


def test_a_volume_keeps_its_backups_through_labels_renames_and_a_move(swarm):
    deploy(swarm, app=service("uploads"), web=service("uploads"))
    swarm.shoal("volume backup --rehearse shop_uploads")
    for services in (
        {"app": service("uploads"), "web": service("uploads", rehearse="@weekly")},
        {"app": service("uploads"), "site": service("uploads")},
        {"worker": service("uploads")},
    ):
        deploy(swarm, **services)
        assert protection(swarm, "uploads") == (True, True, "")
        assert not [each.text for each in swarm.findings() if "shop_" in each.text and "backup" in each.kind]
    other = next(name for name in swarm.hosts if name != row(swarm, "uploads")["Node"])
    swarm.shoal(f"volume move shop_uploads {other}")
    assert protection(swarm, "uploads") == (True, True, "")
    swarm.shoal("volume rehearse shop_uploads")
    swarm.shoal("stack rm shop")
    swarm.pass_seconds(30)
    assert protection(swarm, "uploads") == (True, True, "")
    deploy(swarm, again=service("uploads"))
    assert (
        "no backup has succeeded" not in swarm.shoal("status", fails=None).partition("shop_again")[2].partition("\n")[0]
    )


def test_the_labels_of_any_service_count(swarm, saves):
    web = service("uploads", "static", replicas=2, consistency="live", skip="/static")
    deploy(swarm, collect=service("static", "uploads", more=JOB), web=web)
    swarm.journal.clear()
    swarm.shoal("volume backup shop_uploads")
    assert "is left out of backups" in swarm.shoal("volume backup shop_static", fails=True)
    assert (saves, swarm.journal) == ([({"shop_uploads"}, "live")], [])
    assert protection(swarm, "static") == (False, False, "opted out")


def test_a_reader_can_leave_a_volume_out_but_not_in_silence(swarm):
    deploy(swarm, web=service("static"), proxy=service("static:ro", skip="all"))
    swarm.shoal("volume backup shop_static")
    assert "shop_static is no longer backed up" in deploy(
        swarm, web=service("static"), proxy=service("static:ro", skip="static")
    )
    assert protection(swarm, "static") == (True, False, "opted out")


def test_all_data_is_saved_by_default_and_nothing_restarts(swarm, saves):
    nightly = service("reports", more={"environment": {"EXITS": "yes"}})
    nightly["deploy"] = {"mode": "replicated-job"}
    deploy(swarm, db=service("data", "log"), archiver=service("log", "archive"), wiki=service("pages"), job=nightly)
    swarm.journal.clear()
    swarm.shoal(f"swarm update {OFTEN}")
    swarm.until(lambda: protection(swarm, "reports")[1] and protection(swarm, "data")[1] and len(saves) >= 3)
    expected = [{"shop_archive", "shop_data", "shop_log"}, {"shop_pages"}, {"shop_reports"}]
    assert sorted(saves[:3], key=lambda save: min(save[0])) == [(volumes, "pause") for volumes in expected]
    assert swarm.journal == []


def test_the_uploads_beside_a_dump_are_saved_and_come_back_with_it(swarm):
    deploy(swarm, wiki=service("data", "uploads", command="dump", load="load", more={"restart": "always"}))
    (home,) = swarm.places("shop_wiki")
    if home.name == "h1":
        swarm.shoal("volume move shop_data h2")
        home = swarm.hosts["h2"]
    home.volumes.rows["shop_uploads"] = ["photo"]
    swarm.shoal("volume backup shop_data shop_uploads")
    home.power_off()
    swarm.pass_seconds(120)
    assert "restore shop_data, which brings both" in swarm.shoal("volume restore --node h1 shop_uploads", fails=True)
    swarm.shoal("volume restore --node h1 shop_data")
    rows = swarm.hosts["h1"].volumes.rows
    assert (rows["shop_data"][:1], rows["shop_uploads"][:1]) == (["loaded"], ["photo"])


def test_staging_can_be_removed_and_its_successor_has_no_backup(swarm):
    deploy(swarm, db=service("data", command="dump"))
    swarm.shoal("volume backup shop_data")
    assert "Removed volume shop_data" in swarm.shoal("stack rm --volumes --force shop")
    deploy(swarm, db=service("data"))
    assert protection(swarm, "data") == (False, False, "no backup has run yet")


def test_a_volume_with_its_own_repository_is_removed_as_the_refusal_says(swarm):
    deploy(swarm, db=service("data", repository="backups"))
    removal = f"volume rm --node {row(swarm, 'data')['Node']} shop_data"
    assert removal in swarm.shoal("stack rm --volumes --force shop", fails=True)
    assert "in use by service shop_db" in swarm.shoal(removal, fails=True)
    swarm.shoal("stack rm shop")
    swarm.pass_seconds(30)
    swarm.shoal(removal)
    swarm.until(lambda: not swarm.get("/shoal/volumes"))
