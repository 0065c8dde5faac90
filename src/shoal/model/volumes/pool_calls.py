"""The leader's requests about a node's pool, and the node's answers. What `calls.py` says holds for these too."""

from __future__ import annotations

from shoal.model.base import Call, Done, Struct
from shoal.model.volumes.standby import LeaseTerms, NodePool, PoolSnapshot

# -- from the node


class PoolFound(Struct, tag="pool-found"):
    """`pool` is None if the node has none. `has_lease` tells a leader of 0.9 that it has to renew or end one."""

    pool: NodePool | None = None
    snapshots: tuple[PoolSnapshot, ...] = ()
    has_lease: bool = False


class SnapshotTaken(Struct, tag="snapshot-taken"):
    """`full_size_bytes`: what the receiver needs if it has nothing to build on."""

    snapshot: PoolSnapshot
    full_size_bytes: int = 0


class PromiseAge(Struct, tag="promise-age"):
    """`age_ns`: the least time since the last promise. `at_ns`: its stored time; 0 if there was none."""

    age_ns: int
    at_ns: int | None = None


# -- from the leader


class CheckPool(Struct, Call[Done], tag="check-pool"):
    """Checks that the node has a pool, or could make one.

    `leaving`: groups of volumes and folders. If given, it checks that each has room to leave the pool, and so has all
    data that the leader doesn't know of yet.
    """

    leaving: tuple[tuple[str, ...], ...] | None = None


class ReadPool(Struct, Call[PoolFound], tag="read-pool"):
    """Asks what the node's pool holds."""


class TendPool(Struct, Call[PoolFound], tag="tend-pool"):
    """Has the node make its pool, or remove it once no volume or folder is in it, and drop needless snapshots.

    `standby_keys`: the copies that the node sends or holds. `needed`: what services have in its pool, and others a
    copy of.
    """

    is_wanted: bool
    standby_keys: tuple[str, ...] = ()
    needed: tuple[str, ...] = ()


class MoveWithinNode(Struct, Call[Done], tag="move-within-node"):
    """Copies volumes and folders into the pool, or out of it, while they are in use. `stacks` has one for each."""

    stacks: dict[str, str]
    is_leaving: bool = False


class FinishWithinNode(Struct, Call[Done], tag="finish-within-node"):
    """Follows `MoveWithinNode` on its stream. Answered by `StopWanted` if tasks use the data, and then by `Done`."""


class StageInPool(Struct, Call[Done], tag="stage-in-pool"):
    """Puts the copies of a move into the pool, so that they needn't enter it by another restart."""

    move_id: str
    stacks: dict[str, str]


class SendSnapshot(Struct, Call[SnapshotTaken], tag="send-snapshot"):
    """Takes a snapshot, and sends in pieces what it adds to `base_id`, until `Done`.

    If nothing has changed, the answer is that base, and nothing follows. The node refuses if it lacks one of
    `required`, or if one of those is damaged and not `unchecked`. `left_behind`: as for `KeepSnapshot`.
    """

    stack: str
    at_ns: int
    base_id: str
    required: tuple[str, ...]
    unchecked: tuple[str, ...] = ()
    left_behind: tuple[str, ...] = ()


class ReceiveSnapshot(Struct, Call[Done], tag="receive-snapshot"):
    """Answered by `Done` when the pieces may flow, and again after them. The copy doesn't count yet."""

    snapshot: PoolSnapshot
    full_size_bytes: int = 0


class KeepStandbyCopy(Struct, Call[Done], tag="keep-standby-copy"):
    """Lets a snapshot whose sender has finished take the place of the earlier copy, or gives that a later time."""

    snapshot: PoolSnapshot


class KeepSnapshot(Struct, Call[Done], tag="keep-snapshot"):
    """Takes a snapshot before an update. It doesn't list what is `left_behind`, whose data is older than `at_ns`."""

    stack: str
    at_ns: int
    deployment: int
    service: str = ""
    left_behind: tuple[str, ...] = ()


class CloneSnapshot(Struct, Call[Done], tag="clone-snapshot"):
    """Fills the copy of a volume from a snapshot in the node's pool. `source`: the volume's name in that."""

    move_id: str
    volume: str
    source: str
    snapshot_id: str


class KeepAsReplaced(Struct, Call[Done], tag="keep-as-replaced"):
    """Makes replaced data of a volume or folder in a standby copy, so that it stays until a user removes it."""

    origin_id: str
    stack: str
    source: str


class OfferPoolLease(Struct, Call[Done], tag="offer-pool-lease"):
    """Between releases 0.9 and 0.10, this and `GrantPoolLease` do what `OfferLeases` and `GrantLeases.pool` do."""


class GrantPoolLease(Struct, Call[Done], tag="grant-pool-lease"):
    terms: LeaseTerms


class ReadPromise(Struct, Call[PromiseAge], tag="read-promise"):
    """Asks a manager how long ago it has last promised a node to wait with a failover."""

    node_id: str


PoolCall = (
    CheckPool
    | ReadPool
    | TendPool
    | MoveWithinNode
    | FinishWithinNode
    | StageInPool
    | SendSnapshot
    | ReceiveSnapshot
    | KeepStandbyCopy
    | KeepSnapshot
    | CloneSnapshot
    | KeepAsReplaced
    | OfferPoolLease
    | GrantPoolLease
    | ReadPromise
)
PoolResponse = PoolFound | SnapshotTaken | PromiseAge
