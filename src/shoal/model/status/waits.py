"""What a task waits for before it starts. `core/tasks/waits.py` has the text and the remedy of each kind."""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Struct


class WaitKind(StrEnum):
    # the subject is a volume or a folder
    DATA_NODE = "data-node"
    DATA_NODE_CONNECTING = "data-node-connecting"
    MISSING_DATA = "missing-data"
    MISSING_DATA_WITH_COPIES = "missing-data-with-copies"
    DAMAGED_DATA = "damaged-data"
    DAMAGED_SELF_SAVED_DATA = "damaged-self-saved-data"
    UNDEFINED_VOLUME = "undefined-volume"
    VOLUME_REPORT = "volume-report"
    CHOICE_OF_COPY = "choice-of-copy"
    MOVE = "move"
    RESTORE = "restore"
    OTHER_WRITER = "other-writer"
    STOPPING_WRITER = "stopping-writer"
    # the subject is a service
    HEALTH = "health"
    ADOPTION = "adoption"
    DEPENDENCY = "dependency"
    MISSING_DEPENDENCY = "missing-dependency"
    UNDONE_DEPENDENCY = "undone-dependency"
    COMPANION_NODE = "companion-node"
    WRITER_NODE = "writer-node"
    LOWER_SLOT = "lower-slot"
    UNREACHABLE_WRITER = "unreachable-writer"
    LEASE_END = "lease-end"
    NODE_RETURN = "node-return"
    MEMBER_NODE = "member-node"
    MAJORITY = "majority"
    REBUILD = "rebuild"
    FREE_NODE = "free-node"
    EMPTY_NODE = "empty-node"


class Wait(Struct):
    """`kind` is a `WaitKind`, stored as text so that a later version can add one.

    `details`: the other values that the text of this kind mentions, such as the name of a node.
    """

    kind: str
    subject: str = ""
    details: dict[str, str] = {}
