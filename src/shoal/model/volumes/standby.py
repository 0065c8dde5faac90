"""Pools, their snapshots, and the standby copies that are made of those (docs/adr/0029)."""

from __future__ import annotations

from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.records import RecordKind

# In place of a repository's secret: the restore takes its data from a snapshot in a pool. No secret has such a name.
POOL = "(pool)"
# in place of the number of a deployment: a single service was updated
NO_DEPLOYMENT = -1
UPDATE_SNAPSHOT_KEPT_NS = 24 * 3600 * SECOND_NS


class PooledSource(Struct):
    """A volume or folder in a snapshot. `entry`: the name of its directory there."""

    entry: str
    labels: dict[str, str] = {}


class PoolSnapshot(Struct):
    """What a stack had on one node at one moment.

    Attributes:
        at_ns: it has all writes from before this time, by the leader's clock. That moves on while nothing changes.
        origin_id: the node that has sent it; empty on that node itself.
        deployment: the number of the deployment before which it was taken, or `NO_DEPLOYMENT` and the `service` that
            was updated; 0 if it is for a standby copy.
        data_bytes: for one from before an update, what all files of the pool took then.
    """

    id: str
    stack: str
    at_ns: int
    sources: dict[str, PooledSource] = {}
    origin_id: str = ""
    deployment: int = 0
    service: str = ""
    data_bytes: int | None = None


class UpdateSnapshot(Struct):
    """The last snapshot that was tried before an update of a stack. `version`: the store's, of that update.

    `deployment`: its number; 0 if only `service` was updated. `error`: why some node has no such snapshot.
    """

    version: int
    deployment: int = 0
    service: str = ""
    error: str = ""


def update_text(deployment: int, service: str) -> str:
    return f"deployment {deployment}" if deployment > 0 else f"an update of {service or 'a service'}"


class NodePool(Struct):
    """What a node has last said about its pool.

    Attributes:
        stacks: by volume or folder in the pool, the stack with whose data it is copied.
        error: why the pool can't be used.
        is_dead: its data can't be read or written, and that isn't for lack of space.
        replaced: the volumes of which the node keeps earlier data.
        move_errors: by volume or folder, why it couldn't enter or leave the pool.
        with_subvolumes: the volumes and folders in which a task has made a subvolume, which snapshots leave out.
        unchanged_files: the single files that are as a project has sent them, and so need no copy.
    """

    stacks: dict[str, str] = {}
    error: str = ""
    is_dead: bool = False
    replaced: tuple[str, ...] = ()
    is_short_of_space: bool = False
    move_errors: dict[str, str] = {}
    with_subvolumes: tuple[str, ...] = ()
    unchanged_files: tuple[str, ...] = ()


class Standby(Struct):
    """The standby copy of what a stack has on one node. It outlives that node.

    Attributes:
        standby_id: the node that has a complete copy, of `sources`; empty until the first has arrived.
        behind_since_ns: the moment of that copy, if it is older than promised; else 0.
        error: why the last round has failed.
        refused_by: the node that last couldn't take the copy.
        start_obstacles: by service, why the standby node couldn't start it, as when it can't get its image.
        movable: with automatic failovers, those of `sources` whose services the standby node could run.
        orphaned_at_ns: when its node was removed from the swarm.
    """

    node_id: str
    hostname: str
    stack: str
    standby_id: str = ""
    sources: tuple[str, ...] = ()
    behind_since_ns: int = 0
    error: str = ""
    refused_by: str = ""
    start_obstacles: dict[str, str] = {}
    movable: tuple[str, ...] = ()
    orphaned_at_ns: int = 0

    @property
    def key(self) -> str:
        return standby_key(self.node_id, self.stack)


def standby_key(node_id: str, stack: str) -> str:
    return f"{node_id}/{stack}"


class LastCopy(Struct):
    """A standby copy that was all that was left of some data when other data took that one's place.

    Attributes:
        due: the volumes and folders that its holder has yet to keep as replaced data. Until then, the copy stays.
        settled: those that it has kept, or from which services have gone on.
    """

    holder_id: str
    origin_id: str
    stack: str
    due: tuple[str, ...] = ()
    settled: tuple[str, ...] = ()

    @property
    def standby_key(self) -> str:
        return standby_key(self.origin_id, self.stack)

    @property
    def key(self) -> str:
        return f"{self.holder_id}/{self.standby_key}"


class PoolLease(Struct):
    """A node's writers stop this long after it has last heard from the leader or from one of `promiser_ids`.

    Attributes:
        sources: the volumes and folders whose writers it binds, as the node has confirmed; None for the whole pool.
        has_fence: the kernel enforces it too.
        error: why the node has no lease after all.
        refusal: why it hasn't taken newer terms. These still hold.
    """

    duration_ns: int
    promiser_ids: tuple[str, ...] = ()
    sources: tuple[str, ...] | None = None
    has_fence: bool = False
    error: str = ""
    refusal: str = ""


class LeaseTerms(Struct):
    """A `PoolLease` as its node needs it. A duration of 0 ends the lease."""

    duration_ns: int = 0
    promiser_addresses: tuple[str, ...] = ()
    sources: tuple[str, ...] | None = None
    has_fence: bool = False


class Renewal(Struct):
    """When a leader has last renewed a pool's lease. If the node is lost: when its failover is due, or why it isn't."""

    at_ns: int
    failover_at_ns: int = 0
    obstacle: str = ""


class PastFailover(Struct):
    """A failover that is done. It lasts as long as its finding, and as the data that it has left on the old node.

    Attributes:
        ranks: by volume or folder, that of its last binding to the old node. A higher one means other data.
        lost_from_ns, lost_until_ns: the writes of this period are lost. It has no end if no lease has stopped them.
        done_at_ns: also names the place of the old data, if other data has had to replace it.
        returned_at_ns: when the old node was back with a working pool.
    """

    id: str
    source_id: str
    source_name: str
    target_name: str
    services: tuple[str, ...]
    ranks: dict[str, int]
    lost_from_ns: int
    lost_until_ns: int
    done_at_ns: int
    returned_at_ns: int = 0


class FailoverPlan(Struct):
    """What a failover does with one stack's data. It does nothing if there is an `obstacle`.

    `at_ns`: later writes are lost. `repeated_steps`: the services, such as a migration, that run again.
    """

    stack: str
    volumes: tuple[str, ...]
    target: str = ""
    at_ns: int = 0
    is_older_than_release: bool = False
    repeated_steps: tuple[str, ...] = ()
    obstacle: str = ""
    move_id: str = ""


# by the node's id
NODE_POOLS = RecordKind("pool", NodePool)
POOL_LEASES = RecordKind("pool-lease", PoolLease)
RENEWALS = RecordKind("pool-renewal", Renewal)
# by the id of its move
PAST_FAILOVERS = RecordKind("past-failover", PastFailover)
# by `LastCopy.key`
LAST_COPIES = RecordKind("last-copy", LastCopy)
# by stack
UPDATE_SNAPSHOTS = RecordKind("update-snapshot", UpdateSnapshot)
# by `standby_key`
STANDBYS = RecordKind("standby", Standby)
