"""Once a task has shown that its plugin mounts a file server, its service waits for its host, as on any other."""

import pytest

from tests.sim.decisions.shared_storage import Witness, database, deploy, lease_of, waits, writers

LONG_SECONDS = 200


def mount_file_server(monkeypatch):
    monkeypatch.setattr("shoal.agent.runner.served_plugin_volumes", lambda _container: ("shop_data",))


@pytest.mark.parametrize("command", ["deploy", "stack deploy --wait shop"])
def test_the_lease_becomes_a_wait_that_restarts_nothing_and_stays(swarm, monkeypatch, command):
    mount_file_server(monkeypatch)
    witness = Witness(swarm)
    for _ in range(2):
        deploy(swarm, command, db=database())
        swarm.pass_seconds(LONG_SECONDS)
        assert (witness.starts, lease_of(swarm), waits(swarm)) == (1, None, True)
    assert "late-writes" not in [each.cause for each in swarm.findings()]
    deploy(swarm, command, db=database(2))
    swarm.shoal("rollback shop" if command == "deploy" else "service rollback shop_db")
    assert (witness.starts, lease_of(swarm), waits(swarm)) == (3, None, True)


CHANGES = {
    "none": lambda _swarm: None,
    "a release": lambda swarm: deploy(swarm, "stack deploy shop", db=database(2)),
    "a new name": lambda swarm: deploy(swarm, "stack deploy --prune shop", postgres=database()),
    "a new service": lambda swarm: [
        swarm.shoal("service rm shop_db"),
        swarm.pass_seconds(LONG_SECONDS),
        deploy(swarm, "stack deploy shop", db=database()),
    ],
}


@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_no_other_writer_starts_while_the_host_is_cut_off(swarm, monkeypatch, change):
    mount_file_server(monkeypatch)
    witness = Witness(swarm)
    deploy(swarm, db=database())
    (lost,) = writers(swarm)
    swarm.cut_off(lost)
    swarm.pass_seconds(30)
    change(swarm)
    swarm.pass_seconds(LONG_SECONDS)
    assert witness.starts == 1
    swarm.heal()
    swarm.until(lambda: writers(swarm))
    assert not witness.overlaps


@pytest.mark.parametrize("ending", ["service update -d --stateful=false shop_db", "node rm --force {}"])
def test_a_person_ends_the_wait_for_a_dead_host(swarm, monkeypatch, ending):
    mount_file_server(monkeypatch)
    deploy(swarm, db=database())
    (dead,) = writers(swarm)
    dead.power_off()
    swarm.pass_seconds(LONG_SECONDS)
    assert "--stateful=false" in swarm.shoal("status", fails=True)
    swarm.shoal(ending.format(dead.name))
    swarm.until(lambda: writers(swarm))


def test_a_new_service_can_do_without_the_wait_of_a_removed_one(swarm, monkeypatch):
    mount_file_server(monkeypatch)
    deploy(swarm, db=database())
    (dead,) = writers(swarm)
    dead.power_off()
    swarm.pass_seconds(30)
    CHANGES["a new service"](swarm)
    swarm.pass_seconds(30)
    assert "--stateful=false" in swarm.shoal("status", fails=True)
    swarm.shoal("service update -d --stateful=false shop_db")
    swarm.until(lambda: writers(swarm))


@pytest.mark.parametrize("labels", [None, {"shoal.stateful.failover": "60s"}], ids=["a disk", "a chosen lease"])
def test_other_leases_still_fail_over(swarm, monkeypatch, labels):
    if labels:
        mount_file_server(monkeypatch)
    deploy(swarm, db=database(labels=labels))
    (dead,) = writers(swarm)
    dead.power_off()
    swarm.until(lambda: writers(swarm))
    assert lease_of(swarm) == "60s"
