"""How a log begins: with a new group, empty to join one, from a backup, or from the log of a group that is lost."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.errors import Conflict
from shoal.lib.files import make_private_directory
from shoal.raft.core.messages import (
    ConfChange,
    ConfChangeSingle,
    ConfChangeType,
    ConfState,
    Entry,
    EntryType,
    HardState,
    SnapshotMeta,
    decode_conf_change,
    encode_conf_change,
)
from shoal.raft.core.storage import MemoryStorage
from shoal.raft.disk import LogDatabase
from shoal.raft.sealing import KeyFile, Sealer
from shoal.raft.settings import DriverSettings
from shoal.raft.snapshots import SnapshotFiles

FIRST_TERM = 1


def open_log(database: LogDatabase, settings: DriverSettings) -> MemoryStorage:
    """Load the log, and start or take over a group if the settings request it. Raises Conflict."""
    storage = database.load()
    if settings.force_new_group:
        force_new_group(database, storage, settings.raft_id)
    elif settings.founds and is_empty(storage):
        found_group(database, storage, settings.raft_id)
    return storage


def is_empty(storage: MemoryStorage) -> bool:
    """Whether nothing was ever written to this log."""
    return storage.last_index() == 0 and not storage.snapshot().conf_state.voters


def found_group(database: LogDatabase, storage: MemoryStorage, raft_id: int) -> None:
    """Start a log with the committed entry that adds its founder, so that later members can replay it from there."""
    entry = _change_entry(FIRST_TERM, 1, ConfChangeType.ADD_NODE, raft_id)
    _write(database, storage, [entry], HardState(term=FIRST_TERM, commit=1))


def begin_from_state(settings: DriverSettings, chunks: Iterable[bytes], index: int, term: int) -> None:
    """Start a log of one member from a backup of the state, as if it had just taken a snapshot of it.

    Args:
        settings: of the member; its folder is empty.
        chunks: the state.
        index: where the log continues: higher than any index that a client may have seen in the original swarm.
        term: higher than any term of the original swarm.

    Raises:
        OSError: it could not be written; remove what there is and retry.
    """
    make_private_directory(settings.folder)
    key_file = KeyFile(settings.folder / "key", settings.cluster_id)
    key_file.load(settings.unlock_key)
    sealer = Sealer(key_file.keys, settings.cluster_id.encode())
    writer = SnapshotFiles(settings.folder / "snapshots", sealer).begin(index)
    writer.open()
    for chunk in chunks:
        writer.write(chunk)
    writer.finish()
    database = LogDatabase(settings.folder / "log.sqlite", sealer)
    try:
        members = ConfState(voters=(settings.raft_id,))
        database.write((), HardState(term=term, commit=index), SnapshotMeta(index, term, members))
    finally:
        database.close()


def force_new_group(database: LogDatabase, storage: MemoryStorage, raft_id: int) -> None:
    """Make this member the only one, keeping all its entries, whether they were committed or not.

    Like etcd's `--force-new-cluster`: changes that remove all other members are appended without a vote, and the whole
    log counts as committed. It is a single write, so a crash leaves the old or the new log, and repeating it is
    harmless.

    Raises:
        Conflict: there is no log to continue.
    """
    if is_empty(storage):
        raise Conflict("this node has no log of a swarm to make a new one from")
    last = storage.last_index()
    entries = storage.entries(storage.first_index(), last + 1, 1 << 62)
    state = storage.snapshot().conf_state
    others = {*state.voters, *state.learners, *state.voters_outgoing, *state.learners_next}
    for entry in entries:
        if entry.type is not EntryType.NORMAL:
            others.update(change.node_id for change in decode_conf_change(entry.data).changes)
    others.discard(raft_id)
    # A new term, since another member may still write entries in the current one.
    term = storage.hard_state.term + 1
    kinds = [(ConfChangeType.ADD_NODE, raft_id), *((ConfChangeType.REMOVE_NODE, other) for other in sorted(others))]
    changes = [
        _change_entry(term, last + position, kind, member) for position, (kind, member) in enumerate(kinds, start=1)
    ]
    _write(database, storage, changes, HardState(term=term, vote=raft_id, commit=last + len(changes)))


def _change_entry(term: int, index: int, kind: ConfChangeType, member: int) -> Entry:
    change = ConfChange((ConfChangeSingle(kind, member),))
    return Entry(term, index, EntryType.CONF_CHANGE_V2, encode_conf_change(change))


def _write(database: LogDatabase, storage: MemoryStorage, entries: list[Entry], hard_state: HardState) -> None:
    database.write(entries, hard_state)
    storage.append(entries)
    storage.hard_state = hard_state
