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
        move_errors: by volume or folder, why it couldn't enter or leave the pool.
        with_subvolumes: the volumes and folders in which a task has made a subvolume, which snapshots leave out.
        unchanged_files: the single files that are as a project has sent them, and so need no copy.
    """

    stacks: dict[str, str] = {}
    error: str = ""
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

    `error`: why the node has no lease after all.
    """

    duration_ns: int
    promiser_ids: tuple[str, ...] = ()
    error: str = ""


class LeaseTerms(Struct):
    """A `PoolLease` as its node needs it. A duration of 0 ends the lease."""

    duration_ns: int = 0
    promiser_addresses: tuple[str, ...] = ()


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


# both by the node's id
NODE_POOLS = RecordKind("pool", NodePool)
POOL_LEASES = RecordKind("pool-lease", PoolLease)
# by `LastCopy.key`
LAST_COPIES = RecordKind("last-copy", LastCopy)
# by stack
UPDATE_SNAPSHOTS = RecordKind("update-snapshot", UpdateSnapshot)
# by `standby_key`
STANDBYS = RecordKind("standby", Standby)
