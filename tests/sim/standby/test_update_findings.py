"""An update goes on although its snapshot has failed, and `shoal status` says so until a later one succeeds."""

import re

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


def test_a_service_that_another_client_adds_to_a_stack_has_a_snapshot_from_before_it(swarm):
    in_stack = "--label com.docker.stack.namespace=shop"
    swarm.shoal("swarm update --standby")
    swarm.start("db", f"{in_stack} --mount src=data,dst=/data")
    swarm.pass_seconds(30)
    swarm.start("stranger", "")
    swarm.start("migrate", in_stack)
    swarm.shoal("service scale migrate=2")
    assert re.findall(r"before an update of (\w+)", swarm.shoal("volume backups data")) == ["migrate"]
