"""A manager that was away while the managers changed. Afterwards the swarm must survive the loss of another one."""

import pytest

from tests.system.lab import managers_in, running_lab
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def wait_until_it_writes(manager):
    def writes():
        manager.docker("config", "create", "proof", "-", input="x", check=False)
        return "proof" in manager.docker("config", "ls", check=False).stdout

    wait_for(writes, f"{manager.name} writes, and reads it", 60)


def test_it_takes_a_snapshot_from_a_leader_that_it_knows_as_a_worker():
    with running_lab(3, 2) as lab:
        m1, _, away, w1, w2 = lab.nodes
        m1.docker("swarm", "update", "--snapshot-interval", "10")
        swarm = get(m1, "/swarm")
        swarm["Spec"]["Raft"]["LogEntriesForSlowFollowers"] = 1
        assert m1.request("POST", f"/swarm/update?version={swarm['Version']['Index']}", swarm["Spec"])[0] == 200
        away.kill()
        for new, old in (("w1", "m2"), ("w2", "m1")):
            m1.docker("node", "promote", new)
            wait_for(lambda new=new: managers_in(lab.node(new)).get(new) == "Reachable", f"{new} manages", 60)
            wait_for(lambda old=old: not m1.docker("node", "demote", old, check=False).returncode, f"{old} may go")
            wait_for(lambda old=old: "is a worker now" in lab.node(old).log(), f"{old} is a worker", 60)
        for number in range(30):
            assert w1.request("POST", "/configs/create", {"Name": f"c{number}", "Data": "eA=="})[0] == 201
        away.start()
        wait_for(lambda: "c29" in away.docker("config", "ls", check=False).stdout, "it has caught up", 60)
        w2.kill()
        wait_until_it_writes(away)


@pytest.mark.parametrize(
    ("fault", "autolock"),
    [("killed", False), ("killed", True), ("cut off", True)],
)
def test_it_joins_again_if_it_was_demoted_and_promoted_meanwhile(fault, autolock, state_store):
    with running_lab(3, 0) as lab:
        m1, m2, away = lab.nodes
        m1.docker("swarm", "update", f"--autolock={autolock}")
        wait_for(lambda: not autolock or "encrypted with the unlock key" in away.log(), "it is locked")
        if autolock and state_store.etcd_members:
            # a manager that misses this exits, and gets the key when it is started again
            wait_for(lambda: "the data key is replaced" in m1.log(), "all have the new data key")

        def start():
            away.start()
            if autolock:
                away.docker("swarm", "unlock", input=m1.docker("swarm", "unlock-key", "-q").stdout)

        away.kill() if fault == "killed" else lab.partition("m3")
        wait_for(lambda: get(m1, "/nodes/m3")["Status"]["State"] == "down", "it is missed", 60)
        m1.docker("node", "demote", "m3")
        wait_for(lambda: not managers_in(m1).get("m3"), "it has left the group")
        m1.docker("node", "promote", "m3")
        start() if fault == "killed" else lab.heal()
        wait_for(lambda: managers_in(m1).get("m3") == managers_in(away).get("m3") == "Reachable", "it is back", 60)
        away.stop()
        start()
        wait_for(lambda: managers_in(m1).get("m3") == "Reachable", "it is back after a restart", 60)
        m2.kill()
        wait_until_it_writes(away)
