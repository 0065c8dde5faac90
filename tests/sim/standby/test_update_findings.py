"""An update goes on although its snapshot has failed, and `shoal status` says so until a later one succeeds."""

from shoal.errors import Conflict
from tests.sim.cluster.light.pool import Pool


def missed(swarm):
    return [each.text for each in swarm.findings() if each.cause == "missed-snapshot"]


def test_a_failed_snapshot_holds_up_no_update_and_is_reported(swarm, monkeypatch):
    async def refuse(*_):
        raise Conflict("the disk is too full")

    swarm.shoal("swarm update --standby")
    swarm.start("db", "--mount src=data,dst=/data")
    swarm.pass_seconds(30)
    with monkeypatch.context() as patch:
        patch.setattr(Pool, "_keep_snapshot", refuse)
        swarm.shoal("service update --env-add N=1 db")
    assert missed(swarm) == ["db has no snapshot from before an update of db: the disk is too full"]
    swarm.shoal("service update --env-add N=2 db")
    assert missed(swarm) == []
    assert swarm.shoal("volume backups data").count("before an update of db") == 1
