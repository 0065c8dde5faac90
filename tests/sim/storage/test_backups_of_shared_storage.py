"""Backups can't read shared storage. Shoal says so, and saves the rest, also if the file only names the volume."""

import pytest

from tests.sim.decisions.shared_storage import EXTERNAL, database, define_on, deploy

BACKED_UP = {"shoal.backup.repository": "backups"}


@pytest.fixture(autouse=True)
def _repository(swarm):
    swarm.shoal("secret create backups -", "RESTIC_REPOSITORY=/mnt/backups\nRESTIC_PASSWORD=p\n")


def test_labels_that_would_save_nothing_are_refused(swarm):
    define_on(swarm)
    assert "is on shared storage" in deploy(swarm, volume=EXTERNAL, db=database(labels=BACKED_UP), fails=True)
    with_dump = database(labels=BACKED_UP | {"shoal.backup.command": "dump"})
    assert "is on shared storage" not in deploy(swarm, volume=EXTERNAL, db=with_dump)


def test_a_service_that_has_such_labels_can_still_be_deployed(swarm):
    deploy(swarm, volume={}, db=database(labels=BACKED_UP, deploy={"replicas": 0}))
    define_on(swarm)
    assert "is on shared storage" in deploy(swarm, volume=EXTERNAL, db=database(2, BACKED_UP, {"replicas": 1}))
    assert "not protected by a backup: volume shop_data" in swarm.shoal("status", fails=None)
    assert "can't be backed up" in swarm.shoal("volume backup shop_data", fails=True)


def test_a_local_volume_beside_the_shared_one_is_saved(swarm):
    define_on(swarm)
    db = database(labels=BACKED_UP, volumes=["data:/data", "local:/local"])
    assert "is on shared storage" in deploy(swarm, volume=EXTERNAL, db=db)
    swarm.shoal("volume backup shop_local")
    assert "not protected by a backup: volume shop_data" in swarm.shoal("status", fails=None)
