"""Which snapshot and which node a restore takes, and where the tasks go."""

from __future__ import annotations

import pytest

from shoal.core.data.backups import restores
from shoal.core.data.backups.volume_listing import list_volumes
from shoal.core.data.volumes.moves import steps
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.model.backups import DUMP, STATE, Snapshot
from shoal.model.specs import Placement
from shoal.model.states import NodeState
from shoal.model.volumes.moves import Move, Phase
from tests.unit.volumes.swarm import DataSwarm, spec_of


def snapshot(id_: str, volume: str = "data", **more) -> Snapshot:
    return Snapshot(**{"id": id_, "volume": volume, "service_name": "db", "slot": 1, "run": id_[-1], **more})


SNAPSHOTS = (snapshot("d1"), snapshot("w1", "wal"), snapshot("d2"), snapshot("w2", "wal"), snapshot("s3", kind=STATE))


def restore(swarm: DataSwarm, node_id: str = "", volume: str = "data", snapshots=SNAPSHOTS, folders=()) -> Move:
    source, target = restores.restore_nodes(swarm.view, volume, swarm.node(node_id) if node_id else None)
    ids = {"source_id": source.id if source else "", "target_id": target.id}
    draft = Move(id=swarm.new_id(), volumes=(volume,), started_at_ns=swarm.now_ns, **ids)
    return swarm.put(restores.new_restore(swarm.view, draft, snapshots[0], snapshots, target, folders))


def test_the_choice_of_a_snapshot() -> None:
    assert restores.choose_snapshot(SNAPSHOTS, "data", "", False, "own").id == "d2"
    assert restores.choose_snapshot(SNAPSHOTS, "data", "d1", False, "own").id == "d1"
    assert restores.choose_snapshot([snapshot("d1", kind=DUMP)], "data", "", True, "own").id == "d1"
    for snapshots, wanted, kind, text in (
        (SNAPSHOTS, "w1", NotFound, "no snapshot w1 of volume data"),
        ((), "", NotFound, "no snapshot of volume data"),
        (SNAPSHOTS, "d", InvalidArgument, "several ids begin with d"),
        ((snapshot("d1"), snapshot("d2", slot=2)), "", InvalidArgument, "several replicas"),
        ((snapshot("d1", kind=DUMP),), "", InvalidArgument, "restore it with --to data_dump"),
    ):
        with pytest.raises(kind, match=text):
            restores.choose_snapshot(snapshots, "data", wanted, False, "own")


def test_a_restore_names_what_the_same_backup_has_besides() -> None:
    def warnings(*volumes: str) -> list[str]:
        move = Move(id="move", volumes=volumes, source_id="a", target_id="a", started_at_ns=0)
        return restores.partial_restore_warnings(move, SNAPSHOTS[0], (*SNAPSHOTS, snapshot("o1", "other", slot=2)))

    (warning,) = warnings("data")
    assert warning.endswith("shoal volume restore --snapshot w1 wal")
    assert warnings("data", "wal") == []


def test_the_data_of_a_swarm_that_shares_the_repository_is_never_taken_by_accident() -> None:
    own, staging = snapshot("d1", swarm_id="own"), snapshot("d2", swarm_id="staging")
    assert restores.choose_snapshot((own, staging), "data", "", False, "own") == own
    assert restores.choose_snapshot((own, staging), "data", "d2", False, "own") == staging
    assert restores.choose_snapshot((own,), "data", "", False, "rebuilt") == own
    with pytest.raises(InvalidArgument, match=r"choose a --snapshot.* d1 \(swarm own, .* d2 \(swarm staging, "):
        restores.choose_snapshot((own, staging), "data", "", False, "rebuilt")
    logs = (snapshot("w3", "wal", swarm_id="own"), snapshot("w4", "wal", swarm_id="staging"))
    move = restore(DataSwarm(spec_of("db", "data", "wal")), "n2", snapshots=(own, *logs))
    assert move.snapshots == {"data": "d1", "wal": "w3"}


def test_in_place_only_the_named_volume_is_replaced_and_the_swap_is_not_given_up() -> None:
    swarm = DataSwarm(spec_of("db", "data", "wal"))
    move = restore(swarm)
    assert (move.snapshots, move.target_id) == ({"data": "d1"}, "n1")
    assert list_volumes(swarm.view, {})[0].note == "being restored on n1"
    swarm.stop(move)
    assert swarm.reasons() == ["waits while volume data is restored on node n1"]
    swarm.set_state("n1", NodeState.DOWN)
    assert steps.lost_node(swarm.view, swarm.current(move)) == "node n1 is down"
    assert not steps.lost_node(swarm.view, swarm.put(move, phase=Phase.FINISHING))
    with pytest.raises(Conflict, match="too late"):
        steps.plan_cancellation(swarm.view, swarm.current(move), swarm.now_ns)
    swarm.set_state("n1", NodeState.READY)
    swarm.complete(move)
    assert swarm.places() == ["n1"]


def test_a_slot_whose_node_is_lost_gets_all_its_volumes_from_one_backup() -> None:
    swarm = DataSwarm(spec_of("db", "data", "wal"))
    swarm.set_state("n1", NodeState.DOWN)
    swarm.settle()
    with pytest.raises(InvalidArgument, match="with --node: its node n1 is down"):
        restore(swarm)
    with pytest.raises(Conflict, match="node n1 is down"):
        restore(swarm, "n1")
    with pytest.raises(Conflict, match="volume wal belongs with data but has no snapshot"):
        restore(swarm, "n3", snapshots=SNAPSHOTS[:1])
    move = restore(swarm, "n3")
    assert move.snapshots == {"data": "d1", "wal": "w1"}
    swarm.stop(move)
    assert not steps.tasks_to_await(swarm.view, move)
    swarm.complete(move)
    swarm.set_state("n1", NodeState.READY)
    swarm.set_image("s-db", "busybox:2")
    swarm.settle()
    assert swarm.places() == ["n3"]
    assert [(each.node_id, each.is_outdated) for each in list_volumes(swarm.view, {})] == [
        ("n3", False),
        ("n1", True),
    ] * 2


def test_a_slot_that_returns_to_a_node_gets_none_of_its_outdated_copies() -> None:
    swarm = DataSwarm(spec_of("db", "data", "wal"))
    away = restore(swarm, "n3")
    swarm.stop(away)
    swarm.complete(away)
    with pytest.raises(Conflict, match="no snapshot, and its copy on n1 is outdated: restore on n3"):
        restore(swarm, "n1", snapshots=SNAPSHOTS[:1])
    back = restore(swarm, "n1")
    assert back.snapshots == {"data": "d1", "wal": "w1"}
    swarm.put(back, phase=Phase.FAILED, is_tidy=True)
    swarm.set_state("n3", NodeState.DOWN)
    assert restore(swarm, "n1", snapshots=SNAPSHOTS[:1]).snapshots == {"data": "d1"}, "there is no better copy"


def test_a_service_that_is_created_during_a_restore_waits_for_it() -> None:
    swarm = DataSwarm()
    with pytest.raises(InvalidArgument, match="with --node: no node has it"):
        restore(swarm)
    move = restore(swarm, "n3")
    swarm.create(spec_of())
    swarm.settle()
    assert swarm.reasons() == ["waits while volume data is restored on node n3"]
    swarm.complete(move)
    assert swarm.places() == ["n3"]


def test_a_volume_that_never_existed_needs_no_snapshot() -> None:
    swarm = DataSwarm(spec_of("db", "data", "new", replicas=0), node_count=1)
    assert restore(swarm).snapshots == {"data": "d1"}


def test_replicas_that_share_a_name() -> None:
    swarm = DataSwarm(spec_of(replicas=2, labels={"stateful": "true"}))
    with pytest.raises(InvalidArgument, match="choose one of them with --node"):
        restore(swarm, "n3")
    assert restores.restore_nodes(swarm.view, "data", swarm.node("n2"))[0].id == "n2"
    swarm.set_state("n2", NodeState.DOWN)
    assert restore(swarm, "n3").slots == (("db", 2),)


def test_refusals() -> None:
    swarm = DataSwarm(spec_of(placement=Placement(constraints=("node.id==n1",))))
    with pytest.raises(Conflict, match="node n2 can't run service db"):
        restore(swarm, "n2")
    with pytest.raises(Conflict, match="--to: service db uses volume data"):
        restore(swarm, snapshots=[snapshot("d1", kind=DUMP)])
    with pytest.raises(InvalidArgument, match="invalid characters"):
        restore(swarm, "n1", "../etc")
    restore(swarm)
    with pytest.raises(Conflict, match="is being restored"):
        restore(swarm)
