"""Each kind of wait is brought about, and ended by its printed command, or by what it waits for."""

from __future__ import annotations

from pathlib import Path

import pytest

from shoal.client.connection import Client
from shoal.core.cluster.recovery import RECOVERY_KEY
from shoal.model.actions import PatchNode
from shoal.model.backups import RECOVERIES, Recovery
from shoal.model.containers.volume import VolumeRequest
from shoal.model.objects import NodeStatus
from shoal.model.states import NodeState
from tests.sim.decisions.shared_storage import NFS, database, define_on, deploy
from tests.sim.decisions.test_pre_start import step
from tests.sim.remedies.test_findings import QUORUM
from tests.sim.swarm.swarm import DATA, ROWS

STACK = "--label com.docker.stack.namespace=shop"
WITH_SOCKET = """
services:
  db: {image: busybox, volumes: ["data:/data", "socket:/socket"]}
  web: {image: busybox, volumes: ["socket:/socket"]}
volumes: {data: {}, socket: {driver_opts: {type: tmpfs, device: tmpfs}}}
"""


def other_worker(swarm, host):
    return next(each for each in swarm.world.hosts[1:] if each is not host)


def give_volume(swarm, host, name="data"):
    swarm.world.run(host.engine.volumes.create(VolumeRequest(name=name)))
    host.volumes.rows[name] = list(ROWS)
    swarm.pass_seconds(10)


def lose_volume(swarm, host, name="data"):
    host.power_off()
    host.volumes.lose(name)
    swarm.switch_on(host)


def expect(swarm, host):
    """Leave a node as a new leader finds it."""
    swarm.apply(PatchNode(id=host.node_id, status=NodeStatus(state=NodeState.UNKNOWN)))


def test_data_node(swarm, reader):
    (host := swarm.database()).power_off()
    reader.waits("data-node")
    reader.follow("stateful=false")
    reader.ends()
    assert swarm.places("db")
    assert host.volumes.rows["data"] == ROWS


def test_data_node_connecting(swarm, reader):
    expect(swarm, host := swarm.database())
    host.engine.exit(*host.engine.runs.values(), 1)
    reader.waits("data-node-connecting")
    swarm.reboot(host)
    reader.ends()
    swarm.has_rows()


def test_missing_data(swarm, reader):
    lose_volume(swarm, swarm.database(is_backed_up=True))
    reader.waits("missing-data")
    reader.follow("restore")
    reader.ends()
    swarm.has_rows()


@pytest.mark.parametrize("command", ["restore", "stateful=false"])
def test_missing_data_with_copies(swarm, reader, command):
    host = swarm.database(is_backed_up=True)
    # a single copy would be taken without a question
    for other in (each for each in swarm.world.hosts[1:] if each is not host):
        give_volume(swarm, other)
    lose_volume(swarm, host)
    reader.waits("missing-data-with-copies")
    if command != "restore":
        swarm.shoal(f"service update -d --constraint-add node.hostname=={other.name} db")
    reader.follow(command)
    reader.ends()
    swarm.has_rows()


@pytest.mark.parametrize(("command", "rows"), [("restore", ROWS), ("accept data", []), ("--always", [])])
def test_damaged_data(swarm, reader, command, rows):
    host = swarm.database(is_backed_up=True)
    swarm.pass_seconds(70)
    host.volumes.rows["data"] = []
    swarm.reboot(host)
    reader.waits("damaged-data")
    reader.follow(command)
    reader.ends()
    assert [each.volumes.rows["data"] for each in swarm.places("db")] == [rows]


def restored_state(swarm):
    host = swarm.database()
    swarm.apply(RECOVERIES.put(swarm.store.view, RECOVERY_KEY, Recovery(swarm_id="new")))
    return host, other_worker(swarm, host)


@pytest.mark.parametrize("is_removed", [True, False])
def test_damaged_self_saved_data(swarm, reader, is_removed):
    swarm.start("db", f"{QUORUM} --backup-external disposable", replicas=3)
    host = swarm.places("db")[0]
    (volume,) = (each.name for each in host.engine.volumes.local())
    host.volumes.rows[volume] = list(ROWS)
    swarm.pass_seconds(70)
    host.volumes.rows[volume] = []
    swarm.reboot(host)
    reader.waits("damaged-self-saved-data")
    if is_removed:
        assert f"docker volume rm {volume}" in reader.remedy
        lose_volume(swarm, host, volume)
    else:
        reader.follow(f"accept {volume}")
    reader.ends()
    swarm.until(lambda: len(swarm.places("db")) == 3)


def test_volume_report(swarm, reader):
    host, other = restored_state(swarm)
    expect(swarm, other)
    swarm.reboot(host)
    reader.waits("volume-report")
    swarm.reboot(other)
    reader.ends()
    swarm.has_rows()


def test_choice_of_copy(swarm, reader):
    host, other = restored_state(swarm)
    give_volume(swarm, other)
    swarm.reboot(host)
    reader.waits("choice-of-copy")
    lose_volume(swarm, host)
    reader.ends()
    swarm.has_rows()


def test_move(swarm, reader):
    swarm.shoal(f"volume move --detach data {other_worker(swarm, swarm.database()).name}")
    reader.waits("move")
    reader.ends()
    swarm.has_rows()


def test_restore(swarm, reader):
    swarm.database("--env STOPS_IN=5", is_backed_up=True).volumes.rows["data"].append(4)
    swarm.shoal("volume restore --detach data")
    reader.waits("restore")
    reader.ends()
    swarm.has_rows()


def test_other_writer(swarm, reader):
    swarm.database(STACK)
    swarm.create("renamed", f"{DATA} {STACK}-new")
    reader.waits("other-writer")
    reader.follow("service rm")
    reader.ends()
    swarm.has_rows("renamed")


def test_stopping_writer(swarm, reader):
    swarm.database("--env STOPS_IN=8")
    swarm.shoal("service rm db")
    swarm.create("renamed", DATA)
    reader.waits("stopping-writer")
    reader.ends()
    swarm.has_rows("renamed")


def test_health(swarm, reader):
    Path("compose.yaml").write_text(
        "services: {db: {image: busybox, environment: [FLAW=sick], healthcheck: {test: x}}}"
    )
    swarm.shoal("stack deploy --detach --resolve-image never shop")
    reader.waits("health")
    (host,) = swarm.places("shop_db")
    host.engine._check_health(*host.engine.runs.values(), is_sick=False)
    reader.ends()


def test_adoption(swarm, reader):
    container = {"Image": "busybox", "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}]}
    spec = {"Name": "db", "TaskTemplate": {"ContainerSpec": container}}
    Client().post("/shoal/services/adopt", {"Spec": spec, "AwaitStart": True})
    reader.waits("adoption")
    Client().post("/shoal/services/db/start")
    reader.ends()
    assert swarm.places("db")


def test_dependency(swarm, reader):
    swarm.create("db", "--constraint node.labels.fast==yes")
    swarm.create("web", "--depends-on db")
    reader.waits("dependency")
    swarm.shoal("node update --label-add fast=yes h2")
    reader.ends()
    assert swarm.places("web")


def test_missing_dependency(swarm, reader):
    swarm.create("web", "--depends-on db")
    reader.waits("missing-dependency")
    swarm.create("db")
    reader.ends()
    assert swarm.places("web")


def test_undone_dependency(swarm, reader):
    swarm.create("schema", "--restart-condition none --env EXITS=yes --update-failure-action rollback")
    swarm.start("web", "--depends-on schema:completed")
    swarm.shoal("service update -d --env-add FLAW=crash:1 schema")
    swarm.shoal("service update -d --env-add RELEASE=2 web")
    reader.waits("undone-dependency")
    swarm.shoal("service update -d --env-add RELEASE=2 schema")
    reader.ends()
    assert swarm.places("web")


def test_companion_node(swarm, reader):
    Path("compose.yaml").write_text(WITH_SOCKET)
    swarm.shoal("node update --availability pause h1")
    swarm.shoal("stack deploy --detach --resolve-image never shop")
    swarm.pass_seconds(20)
    swarm.places("shop_db")[0].power_off()
    reader.waits("companion-node")
    reader.follow("stateful=false")
    reader.ends()
    assert swarm.places("shop_web")
    assert not swarm.places("shop_db"), "it still waits for its data"


def test_lower_slot(swarm, reader):
    swarm.create("db", "--replicas 2 --stateful --health-cmd true --mount src=data-{{.Task.Slot}},dst=/data")
    reader.waits("lower-slot")
    reader.ends()
    assert len(swarm.places("db")) == 2


def test_unreachable_writer(swarm, reader):
    swarm.start("db", "--stateful").power_off()
    reader.waits("unreachable-writer")
    reader.follow("stateful=false")
    reader.ends()
    assert swarm.places("db")


def test_lease_end(swarm, reader):
    swarm.start("db", "--failover 60s").power_off()
    swarm.pass_seconds(10)
    swarm.shoal("service update -d --failover never db")
    reader.waits("lease-end")
    reader.ends()
    assert swarm.places("db")


def test_undefined_volume(swarm, reader):
    first = swarm.hosts["h2"]
    define_on(swarm, first)
    swarm.start("db", "--mount src=shop_data,dst=/data --label shoal.stateful=false")
    first.power_off()
    reader.waits("undefined-volume")
    assert not swarm.places("db")
    define_on(swarm, swarm.hosts["h3"], swarm.hosts["h4"])
    reader.ends()
    assert swarm.places("db")


def test_writer_node(swarm, reader):
    deploy(swarm, volume=NFS, db=database())
    (host,) = swarm.places("shop_db")
    swarm.shoal(f"node update --availability pause {host.name}")
    deploy(swarm, "stack deploy shop", volume=NFS, db=database(2, pre_start=[step()]))
    reader.waits("writer-node")
    assert swarm.places("shop_db") == [host]
    assert "service scale shop_db=1" in swarm.shoal("status", fails=True)
    reader.follow("service scale shop_db=0")
    reader.ends()
    assert "+shop_db-pre-start-1.1" in swarm.journal


def test_node_return(swarm, reader):
    (host := swarm.database("--stateful=false")).power_off()
    reader.waits("node-return")
    swarm.switch_on(host)
    reader.ends()
    swarm.has_rows()


def quorum(swarm):
    """Return the hosts of three members. The leader's is free for another, once it is active."""
    swarm.shoal("node update --availability pause h1")
    swarm.create("db", f"{QUORUM} --replicas 3")
    swarm.pass_seconds(30)
    return swarm.places("db")


def lose_for_good(swarm, *hosts):
    for host in hosts:
        host.power_off()
    swarm.shoal(f"node rm --force {' '.join(host.name for host in hosts)}")


def ends_with_a_further_node(swarm, reader):
    swarm.shoal("node update --availability active h1")
    reader.ends()
    assert swarm.hosts["h1"] in swarm.places("db")


def test_member_node(swarm, reader):
    """tests/system/fleet runs `fleet replace` itself."""
    (host := quorum(swarm)[0]).power_off()
    reader.waits("member-node")
    swarm.shoal(f"node rm {host.name}")
    ends_with_a_further_node(swarm, reader)


def test_majority(swarm, reader):
    lose_for_good(swarm, *quorum(swarm)[:2])
    swarm.pass_seconds(10)
    reader.waits("majority")
    give_volume(swarm, swarm.hosts["h1"], reader.remedy.partition("the volume ")[2].split()[0])
    ends_with_a_further_node(swarm, reader)


def test_rebuild(swarm, reader):
    for _ in range(3):
        swarm.add_host()
    swarm.start("db", QUORUM, replicas=5)
    lost, spare = swarm.places("db")[:2], swarm.add_host()
    free = [host for host in swarm.hosts.values() if host not in swarm.places("db")]
    for host in free:
        host.failing.add("ready")
    lose_for_good(swarm, *lost)
    reader.waits("rebuild")
    for host in free:
        host.failing.clear()
    reader.ends()
    assert spare in swarm.places("db")
    assert len(swarm.places("db")) == 5


def test_free_node(swarm, reader):
    quorum(swarm)
    swarm.shoal("service scale -d db=4")
    reader.waits("free-node")
    ends_with_a_further_node(swarm, reader)


def test_empty_node(swarm, reader):
    lose_for_good(swarm, quorum(swarm)[0])
    reader.waits("empty-node")
    ends_with_a_further_node(swarm, reader)
