"""Services with data take turns, and stay with their volumes."""

import pytest

from tests.sim.cluster.engine import slot_of
from tests.sim.swarm.swarm import DATA, ROWS


def test_slots_start_update_and_shrink_in_order(swarm):
    def happens(text):
        swarm.pass_seconds(90)
        assert [line.replace("db.", "") for line in swarm.journal] == text.split()
        swarm.journal.clear()

    swarm.create("db", "--stateful --replicas 3 --update-parallelism 0 --health-cmd true")
    happens("+1 +2 +3")
    swarm.shoal("service update -d --force db")
    happens("-3 +3 -2 +2 -1 +1")
    swarm.shoal("service scale -d db=0")
    happens("-3 -2 -1")


def test_services_that_share_volumes_move_together(swarm):
    home = swarm.database("--mount src=more,dst=/more")
    home.volumes.rows["more"] = [7]
    other = next(host for host in swarm.hosts.values() if host not in (home, swarm.leader))
    swarm.start("second", "--mount src=more,dst=/data")
    assert f"Moved data, more to {other.name}" in swarm.shoal(f"volume move more {other.name}")
    swarm.shoal("service update --force db")
    assert swarm.places("db") == swarm.places("second") == [other]
    assert other.volumes.rows == {"data": ROWS, "more": [7]}
    swarm.shoal("service rm db second")
    swarm.shoal(f"volume move data {home.name}")
    assert swarm.start("db", DATA) is home
    swarm.has_rows()
    for name, signs in (("db", "+-+-+-+"), ("second", "+-+-")):
        assert "".join(line[0] for line in swarm.journal if name in line) == signs


@pytest.mark.parametrize(("flags", "first"), [("--stateful", "-db.2"), ("", "-db.1")])
def test_only_slots_that_take_turns_are_updated_from_the_broken_one(swarm, flags, first):
    swarm.start("db", f"{flags} --ready-cmd ready", replicas=3)
    (host,) = (host for host in swarm.places("db") if "db.2" in map(slot_of, host.engine.runs.values()))
    host.failing.add("ready")
    swarm.pass_seconds(20)
    swarm.journal.clear()
    swarm.shoal("service update -d --force db")
    assert swarm.until(lambda: swarm.journal)[0] == first
