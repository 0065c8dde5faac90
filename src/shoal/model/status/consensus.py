"""A manager's consensus metrics."""

from __future__ import annotations

from shoal.model.base import Struct


class ConsensusStatus(Struct):
    """A manager's state in the raft group; `members` includes those that don't vote yet."""

    is_leader: bool = False
    has_leader: bool = False
    term: int = 0
    applied_index: int = 0
    members: int = 0
    members_reachable: int = 0
