"""The record of a piece of data: which nodes have copies of it, and which copy is the current one (adr/0013)."""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Struct
from shoal.model.objects import DataHome
from shoal.model.records import RecordKind
from shoal.model.volumes.stamps import Damage, NodeStamps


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
        users: the slots that have kept their data in it.
        generation, service_ids: from the last stamp that was in order; 0 if there was none.
        is_accepted: a person has asked for whatever is there, so the next generation counts without a comparison.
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

    @property
    def is_damaged(self) -> bool:
        """Whether a task would find something there, but not what the last one has left."""
        return self.state == CopyState.OUTDATED and self.damage != Damage.NONE


class DataRecord(Struct):
    copies: tuple[DataCopy, ...]


# by the volume's name or the folder's path
DATA_RECORDS = RecordKind("data", DataRecord)
# by node: what it has last reported
NODE_STAMPS = RecordKind("data-stamps", NodeStamps)
