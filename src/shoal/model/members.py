"""What the store keeps about services whose replicas form a quorum or have a primary, by service id."""

from __future__ import annotations

from msgspec import field

from shoal.model.base import Struct
from shoal.model.records import RecordKind


class MemberHome(Struct):
    """The node of a member. It outlives the node, so a lost member is never taken for a new one.

    `rank`: the raft index at which its first task there was created. `is_rebuilding`: it started empty there, and
    hasn't become ready yet.
    """

    node_id: str
    hostname: str
    rank: int = field(name="generation")
    is_rebuilding: bool = False


class Members(Struct):
    """Every entry that stops, pauses or rebuilds a member writes this, so of two such entries one must plan again.

    `homes`, `paused`: by slot. A member counts as paused while the backup with this key and number of results runs.
    `service_name`: a later service of this name inherits the homes, as long as one of them has its data.
    `seed_slot`: this member was restored when no other had data. The `unseeded` slots may start empty beside it.
    """

    homes: dict[int, MemberHome] = {}
    paused: dict[int, tuple[str, int]] = {}
    interruptions: int = 0
    service_name: str = ""
    seed_slot: int = 0
    unseeded: tuple[int, ...] = ()


class Primary(Struct):
    """`task_id` is empty while there is none. `number` rises with each change. `seen`: the tasks' claims so far."""

    task_id: str = ""
    number: int = 0
    since_ns: int = 0
    seen: dict[str, int] = {}


MEMBERS = RecordKind("members", Members)
PRIMARIES = RecordKind("primary", Primary)
