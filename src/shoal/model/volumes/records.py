"""The record of a piece of data: which nodes have copies of it, and which copy is the current one (adr/0013)."""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Struct
from shoal.model.containers.spec import Mount
from shoal.model.objects import DataHome
from shoal.model.records import RecordKind
from shoal.model.volumes.stamps import EMPTIED_IN_USE, Damage, NodeStamps, Stamp


class CopyState(StrEnum):
    CURRENT = "current"
    # its slots have gone on with another copy, or it is damaged
    OUTDATED = "outdated"
    # the volume, the folder or the node was removed
    LOST = "lost"


class DataCopy(Struct):
    """A volume or folder on one node.

    Attributes:
        hostname, daemon_id: of the node, which the record outlives.
        former_node_ids: the ids that its host had before it left the swarm and joined again.
        users: only `core/migrations` reads it.
        generation, service_ids: from the last stamp that was in order; 0 if there was none.
        is_accepted: a person has asked for whatever is there, so the next generation counts without a comparison.
        is_emptied_in_use: its only damage is that it became empty while a task ran.
        intact_generation: the last before that.
    """

    node_id: str
    hostname: str = ""
    daemon_id: str = ""
    former_node_ids: tuple[str, ...] = ()
    users: tuple[DataHome, ...] = ()
    state: CopyState = CopyState.CURRENT
    damage: Damage = Damage.NONE
    generation: int = 0
    service_ids: tuple[str, ...] = ()
    is_accepted: bool = False
    is_emptied_in_use: bool = False
    intact_generation: int = 0

    @property
    def is_damaged(self) -> bool:
        """Whether a task would find something there, but not what the last one has left."""
        return self.state == CopyState.OUTDATED and self.damage != Damage.NONE


def damage_word(state: DataCopy | Stamp) -> str:
    return EMPTIED_IN_USE if state.is_emptied_in_use else state.damage


class Binding(Struct):
    """Says that a slot has its data on a node. It names the service, so it outlives the service's removal.

    Attributes:
        source: the name of a volume, or the path of a bind mount.
        rank: a raft index. Of a slot's firm bindings, the highest is in force, and the others lead to outdated copies.
        waits: the slot would rather wait than start without this data. None until that is decided.
        task_id: the task that was sent there, until it has used the data.
        home_label: the value that `shoal.home` had for its last task.
        former_homes: values of that label which mean this node, since a move has brought the data here.
        is_restored: the data has come from a backup or was chosen, so a user has given up the earlier copies.
        is_resent: a failover has left the file to the next task, which takes it from the project.
        restored_at_ns: when the last restore or import began; 0 if none is known.
        stack: that of the service, or empty if it is in none. None until it was seen with its service.
    """

    source: str
    service_name: str
    slot: int
    node_id: str
    rank: int
    waits: bool | None = None
    task_id: str = ""
    home_label: str = ""
    former_homes: tuple[str, ...] = ()
    is_restored: bool = False
    is_resent: bool = False
    restored_at_ns: int = 0
    stack: str | None = None

    @property
    def is_provisional(self) -> bool:
        return bool(self.task_id)


class DataRecord(Struct):
    copies: tuple[DataCopy, ...]
    bindings: tuple[Binding, ...] = ()


class Replaceable(Struct):
    """Says that a person has accepted later changes."""

    only_rebuilds: bool = False


class UnreportedVolume(Struct):
    """A volume on shared storage. `local_node_ids`: the nodes that had a local volume of its name at that time."""

    driver: str
    local_node_ids: tuple[str, ...] = ()


class KeptVolumes(Struct):
    """The anonymous volumes that have become the data of a stack's service. `repository`: its image, without a tag."""

    stack: str
    repository: str
    mounts: tuple[Mount, ...]


# by the service's name
KEPT_VOLUMES = RecordKind("kept-volumes", KeptVolumes)
# both by the volume's name or the folder's path
DATA_RECORDS = RecordKind("data", DataRecord)
REPLACEABLE_DATA = RecordKind("replaceable-data", Replaceable)
# by node: what it has last reported
NODE_STAMPS = RecordKind("data-stamps", NodeStamps)
# by the volume's name
UNREPORTED_VOLUMES = RecordKind("unreported-volumes", UnreportedVolume)
