"""A host that was cut off can write to a file server after its task has ended, so a sole writer waits for its host."""

import asyncio

import pytest

from tests.sim.decisions.shared_storage import (
    EARLIER_LEASE,
    EXTERNAL,
    NFS,
    Witness,
    database,
    define_on,
    deploy,
    lease_of,
    waits,
    writers,
)

CIFS = {"driver_opts": {"type": "cifs", "device": "//10.0.0.9/data"}}
STACK_DEPLOY = "stack deploy --wait shop"
# far beyond a lease, and any delay of a failover
LONG_SECONDS = 200


def cut_off_writer(swarm):
    (host,) = writers(swarm)
    swarm.cut_off(host)
    return host


def risks(swarm):
    return [each.cause for each in swarm.findings() if each.cause in ("second-writer", "late-writes")]


@pytest.mark.parametrize("command", ["deploy", STACK_DEPLOY])
@pytest.mark.parametrize("volume", [NFS, CIFS, EXTERNAL], ids=["nfs", "cifs", "external"])
def test_a_new_database_waits_for_its_host_and_goes_on_when_that_returns(swarm, volume, command):
    witness = Witness(swarm)
    if volume is EXTERNAL:
        define_on(swarm)
    assert "will wait for its host" in deploy(swarm, command, volume=volume, db=database())
    assert (lease_of(swarm), risks(swarm)) == (None, [])
    assert "it waits for its data" in swarm.shoal("status --what-if", fails=None)
    lost = cut_off_writer(swarm)
    swarm.pass_seconds(LONG_SECONDS)
    assert writers(swarm) == [lost]
    swarm.heal()
    swarm.pass_seconds(30)
    assert (len(writers(swarm)), witness.overlaps) == (1, [])


@pytest.mark.parametrize("labels", [{}, {"shoal.stateful": "true"}], ids=["default", "stated"])
def test_the_same_file_changes_nothing(swarm, labels):
    deploy(swarm, volume=NFS, db=database(labels=labels))
    version = swarm.store.view.service_named("shop_db").spec_version
    for command in ("deploy", STACK_DEPLOY):
        assert "will wait" not in deploy(swarm, command, volume=NFS, db=database(labels=labels))
    assert swarm.store.view.service_named("shop_db").spec_version == version


ACCIDENTS = {
    "a release": lambda swarm: deploy(swarm, volume=NFS, db=database(2)),
    "a stack deployment": lambda swarm: deploy(swarm, STACK_DEPLOY, volume=NFS, db=database(2)),
    "a failed release": lambda swarm: deploy(
        swarm, volume=NFS, db=database(2, environment=["RELEASE=2", "FLAW=crash:1"]), fails=True
    ),
    "more replicas": lambda swarm: deploy(
        swarm, "deploy --accept-losses", volume=NFS, db=database(deploy={"replicas": 2})
    ),
    "a removed label": lambda swarm: swarm.shoal("service update --label-rm shoal.stateful shop_db"),
    "a rollback to an ended wait": lambda swarm: [
        swarm.shoal(f"service {words} shop_db")
        for words in ("update --stateful=false", "update --stateful", "rollback")
    ],
    "a release after an ended wait": lambda swarm: [
        swarm.shoal("service update --stateful=false shop_db"),
        deploy(swarm, "deploy --accept-losses", volume=NFS, db=database(2)),
    ],
}


@pytest.mark.parametrize("labels", [{}, {"shoal.stateful": "true"}], ids=["default", "stated"])
@pytest.mark.parametrize("accident", ACCIDENTS.values(), ids=ACCIDENTS)
def test_the_wait_never_ends_by_accident(swarm, accident, labels):
    deploy(swarm, volume=NFS, db=database(labels=labels))
    accident(swarm)
    assert waits(swarm)


@pytest.mark.parametrize("labels", [{"shoal.stateful": "false"}, {"shoal.stateful.failover": "30s"}])
def test_a_label_ends_the_wait_for_as_long_as_it_is_there(swarm, labels):
    deploy(swarm, volume=NFS, db=database())
    for release in (2, 3):
        deploy(swarm, volume=NFS, db=database(release, labels=labels))
    swarm.shoal("service rollback shop_db")
    (dead,) = writers(swarm)
    dead.power_off()
    swarm.until(lambda: writers(swarm))
    deploy(swarm, volume=NFS, db=database(4))
    assert waits(swarm)


WITHOUT_WAIT = {
    "accepts the risk": {"db": database(labels={"shoal.stateful": "false"})},
    "shares its files": {"db": database(labels={"shoal.shared-data": "true"})},
    "replicas": {"db": database(deploy={"replicas": 2})},
    "reads": {"db": database(volumes=["data:/data:ro"])},
    "another server writes": {"db": database(), "other": database()},
    "waits for local data": {"db": database(volumes=["data:/data", "local:/local"])},
}


@pytest.mark.parametrize("services", WITHOUT_WAIT.values(), ids=WITHOUT_WAIT)
def test_what_is_no_sole_writer_or_has_its_own_rule_gets_no_label(swarm, services):
    assert "will wait" not in deploy(swarm, volume=NFS, **services)
    assert not waits(swarm)


CHANGES = {
    "none": lambda _swarm, _host: None,
    "a restart": lambda swarm, _host: swarm.shoal("service update -d --force shop_db"),
    "a release": lambda swarm, _host: deploy(swarm, "stack deploy shop", volume=NFS, db=database(2)),
    "a drain": lambda swarm, host: swarm.shoal(f"node update --availability drain {host.name}"),
    "a pause": lambda swarm, _host: [swarm.shoal(f"service scale -d shop_db={count}") for count in (0, 1)],
    "a new name": lambda swarm, _host: deploy(swarm, "stack deploy --prune shop", volume=NFS, postgres=database()),
    "a new service": lambda swarm, _host: [
        swarm.shoal("service rm shop_db"),
        deploy(swarm, "stack deploy shop", volume=NFS, db=database()),
    ],
    "a new stack": lambda swarm, _host: [
        swarm.shoal("stack rm shop", fails=None),
        deploy(swarm, "stack deploy shop", volume=NFS, db=database()),
    ],
}


@pytest.mark.parametrize("unnoticed_seconds", [0, 30])
@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_no_change_during_a_cut_starts_another_writer(swarm, change, unnoticed_seconds):
    witness = Witness(swarm)
    deploy(swarm, volume=NFS, db=database(variables=["STOPS_IN=8"]))
    lost = cut_off_writer(swarm)
    swarm.pass_seconds(unnoticed_seconds)
    change(swarm, lost)
    swarm.pass_seconds(LONG_SECONDS)
    assert writers(swarm) == [lost]
    swarm.heal()
    swarm.pass_seconds(60)
    assert (len(writers(swarm)), witness.overlaps) == (1, [])


def test_the_forced_removal_of_a_dead_node_ends_one_wait(swarm):
    deploy(swarm, volume=NFS, db=database())
    (dead,) = writers(swarm)
    dead.power_off()
    swarm.pass_seconds(60)
    assert "switch its host off, then add --force" in swarm.shoal(f"node rm {dead.name}", fails=True)
    swarm.shoal(f"node rm --force {dead.name}")
    swarm.until(lambda: writers(swarm))
    assert waits(swarm)


def test_a_stack_whose_writer_is_lost_goes_once_its_node_is_removed(swarm):
    deploy(swarm, volume=NFS, db=database())
    (dead,) = writers(swarm)
    dead.power_off()
    swarm.pass_seconds(60)
    assert f"shoal node rm --force {dead.name}" in swarm.shoal("stack rm shop", fails=True)
    swarm.shoal(f"node rm --force {dead.name}")
    swarm.shoal("stack rm shop")


def test_a_drain_moves_the_writer_and_a_reboot_is_waited_for(swarm):
    witness = Witness(swarm)
    deploy(swarm, volume=NFS, db=database(variables=["STOPS_IN=8"]))
    (first,) = writers(swarm)
    swarm.shoal(f"node drain --wait {first.name}")
    (second,) = swarm.until(lambda: set(writers(swarm)) - {first})
    second.shut_down()
    swarm.pass_seconds(LONG_SECONDS)
    assert not writers(swarm)
    swarm.reboot(second)
    swarm.until(lambda: writers(swarm))
    assert not witness.overlaps


def test_a_default_lease_that_no_migration_has_seen_restarts_nothing_but_is_reported(swarm):
    witness = Witness(swarm)
    deploy(swarm, volume=NFS, db=database(labels=EARLIER_LEASE))
    swarm.change_leader()
    swarm.pass_seconds(3)
    for command in ("deploy", STACK_DEPLOY):
        deploy(swarm, command, volume=NFS, db=database())
    assert (witness.starts, lease_of(swarm), risks(swarm)) == (1, "60s", ["late-writes"])
    lost = cut_off_writer(swarm)
    swarm.until(lambda: set(writers(swarm)) - {lost})


def test_an_earlier_lease_that_ends_becomes_a_wait(swarm):
    deploy(swarm, volume=NFS, db=database(labels=EARLIER_LEASE))
    deploy(swarm, volume=NFS, db=database(labels={"shoal.stateful.failover": "never"}))
    assert waits(swarm)


def test_an_earlier_service_without_protection_only_gets_a_risk(swarm):
    deploy(swarm, volume=NFS, db=database(deploy={"replicas": 2}))
    deploy(swarm, volume=NFS, db=database())
    assert (waits(swarm), risks(swarm)) == (False, ["second-writer"])


LEASE = "--failover 60s --mount dst=/data,"
FOLDER = f"{LEASE}type=bind,src=/mnt/nfs"
LEASES = {
    "a folder": (FOLDER, ["late-writes"]),
    "an accepted risk": (f"{FOLDER} --stateful=false", []),
    "one node": (f"{FOLDER} --constraint node.hostname==h2", []),
    "a plugin's volume": (f"{LEASE}src=data,volume-driver=disk", []),
}


@pytest.mark.parametrize(("flags", "expected"), LEASES.values(), ids=LEASES)
def test_which_leases_are_reported(swarm, flags, expected):
    swarm.start("db", flags)
    assert risks(swarm) == expected


@pytest.mark.parametrize("ending", ["it stops", "its host dies"])
def test_a_writer_that_can_not_stop_is_waited_for(swarm, monkeypatch, ending):
    """Its host reaches the managers, but not the file server."""
    witness = Witness(swarm)
    deploy(swarm, volume=NFS, db=database())
    (host,) = writers(swarm)
    stop, is_reached = host.engine.stop, asyncio.Event()

    async def stop_later(*arguments, **options):
        await is_reached.wait()
        await stop(*arguments, **options)

    monkeypatch.setattr(host.engine, "stop", stop_later)
    swarm.shoal(f"node update --availability drain {host.name}")
    swarm.pass_seconds(2 * LONG_SECONDS)
    assert writers(swarm) == [host]
    assert f"is still stopping on node {host.name}" in swarm.shoal("status", fails=True)
    if ending == "it stops":
        swarm.world.loop.call_soon(is_reached.set)
    else:
        host.power_off()
        swarm.pass_seconds(LONG_SECONDS)
        assert writers(swarm) == []
        swarm.shoal("service update -d --stateful=false shop_db")
    swarm.until(lambda: writers(swarm) not in ([], [host]))
    assert witness.overlaps == []
