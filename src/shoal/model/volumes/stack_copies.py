"""The copy of one stack's data to another: its request, its part of a move, and the leader's calls to nodes."""

from __future__ import annotations

from shoal.model.base import Call, Done, Spec, Struct


class StackCopyRequest(Spec):
    """`node`: for the data that the target has nowhere yet. `accepted`: the keys of harmful effects."""

    source: str = ""
    node: str = ""
    accepted: tuple[str, ...] = ()
    is_dry_run: bool = False


class Original(Struct):
    """A volume or folder of the stack that is copied."""

    name: str
    node_id: str


class StackCopy(Struct):
    """What an import takes from another stack, in place of a client's archives.

    Attributes:
        move_ids: one for each node that gets data. The first fills the copies of all, so that they are of one moment.
        originals: by the names that they get in this move.
        is_kept_once: of the data that copies have brought, only the last is kept when it is replaced.
        has_other_login: the target's services can't log in to the copy until a person has changed its password.
    """

    source_stack: str
    target_stack: str
    move_ids: tuple[str, ...] = ()
    originals: dict[str, Original] = {}
    is_kept_once: bool = False
    has_other_login: bool = False


class HoldData(Struct, Call[Done], tag="hold-data"):
    """Has the node keep volumes and folders as of one moment, until the stream closes. `TakeHeld` follows on it.

    It is answered like `PackArchive`. With an `origin_id`, they are those of the standby copy of that node's `stack`.
    """

    sources: tuple[str, ...]
    stack: str
    consistency: str = ""
    stop_seconds: float = 0.0
    unchecked: tuple[str, ...] = ()
    origin_id: str = ""


class TakeHeld(Struct, Call[Done], tag="take-held"):
    """Makes a held source the copy of `volume`, for `stack`. Without a `move_id`, it is sent as for `SendCopy`."""

    source: str
    volume: str
    stack: str
    move_id: str = ""


class SettleCopies(Struct, Call[Done], tag="settle-copies"):
    """Prepares the filled copies of a move for their new stack."""

    move_id: str
    volumes: tuple[str, ...]
    is_kept_once: bool = False


StackCopyCall = HoldData | TakeHeld | SettleCopies
