"""A raft member as the rest of the program uses it: proposals, reads, membership changes and the data key.

The work is done by `run_loop.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterable, Callable

import structlog

from shoal.errors import Unavailable
from shoal.lib.files import make_private_directory
from shoal.lib.threads import CONSENSUS_THREADS, uninterrupted
from shoal.raft.bootstrap import open_log
from shoal.raft.core.messages import Message, MessageType
from shoal.raft.core.storage import MemoryStorage
from shoal.raft.disk import LogDatabase
from shoal.raft.interfaces import NoTransport, StateMachine, Transport
from shoal.raft.membership import MemberView
from shoal.raft.run_loop import FAILED, RunLoop
from shoal.raft.sealing import KeyFile, Sealer
from shoal.raft.settings import DriverSettings
from shoal.raft.snapshot_keeper import in_thread
from shoal.raft.snapshots import SnapshotFiles

__all__ = ["DriverSettings", "MemberView", "NoTransport", "RaftDriver", "StateMachine", "Transport"]

_log = structlog.get_logger(__name__)

BARRIER_TIMEOUT_SECONDS = 20.0
NO_LEADER = (
    "The swarm does not have a leader. It's possible that too few managers are online. "
    "Make sure more than half of the managers are online."
)
# Other members may not send these as plain messages: proposals aren't forwarded, and snapshots come with their file.
REFUSED_TYPES = frozenset({MessageType.PROPOSE, MessageType.SNAPSHOT, MessageType.FORGET_LEADER})


class RaftDriver:
    """A running member, created by `start`.

    Attributes:
        key_file: holds the data key, wrapped by the unlock key if there is one.
        removed: set when this member has been removed from its group; it takes no further part.
        failure: the error that ended this member, once there is one.
    """

    def __init__(self, settings: DriverSettings, loop: RunLoop, key_file: KeyFile) -> None:
        self._settings = settings
        self._loop = loop
        self.key_file = key_file
        self.removed = loop.removed
        self.failure = loop.failure
        self.set_snapshots(settings.snapshot_interval, settings.entries_kept, settings.snapshots_kept)

    @classmethod
    async def start(
        cls, settings: DriverSettings, machine: StateMachine, transport: Transport | None = None
    ) -> RaftDriver:
        """Load the log and the newest snapshot, restore the state machine, and run.

        Raises:
            Locked, WrongUnlockKey: the data key is wrapped and `unlock_key` does not unwrap it.
            Conflict: `force_new_group` without a log.
        """
        with contextlib.ExitStack() as opened:
            key_file, database, storage, files = await uninterrupted(CONSENSUS_THREADS.run(_open, settings, opened))
            loop = RunLoop(settings, machine, transport or NoTransport(), database, storage, files)
            driver = cls(settings, loop, key_file)
            opened.pop_all()
        loop.start()
        return driver

    async def stop(self) -> None:
        """Stop. Acknowledged entries are on disk already."""
        await self._loop.stop()

    # -- state

    @property
    def raft_id(self) -> int:
        """The id of this member."""
        return self._settings.raft_id

    @property
    def is_leader(self) -> bool:
        """Whether this member leads and has applied an entry of its own term."""
        return self._loop.is_leader

    @property
    def leader_id(self) -> int:
        """The leader's id, 0 if unknown."""
        return self._loop.node.raft.leader

    @property
    def term(self) -> int:
        """The current term."""
        return self._loop.node.raft.term

    @property
    def applied_index(self) -> int:
        """The index of the last entry applied here."""
        return self._loop.applied_index

    def members(self) -> tuple[MemberView, ...]:
        """Return the members that this one knows, ordered by id."""
        return self._loop.membership.view()

    def is_reachable(self, raft_id: int) -> bool:
        """Whether a member was heard from recently. A follower hears only from its leader and assumes the others."""
        return self._loop.membership.is_reachable(raft_id)

    def can_remove(self, raft_id: int) -> bool:
        """Whether the remaining voters would have a reachable quorum."""
        return self._loop.membership.can_remove(raft_id)

    def has_quorum(self) -> bool:
        """Whether the group has a leader with a quorum, as far as this member knows."""
        return not self.failure.done() and not self._loop.is_stalled and self._loop.membership.has_quorum()

    def outage(self) -> str:
        """Explain why no leader can be elected; empty if one can, or if there is one."""
        if self.has_quorum():
            return ""
        voters = [member for member in self.members() if member.is_voter]
        has_majority = sum(voter.is_reachable for voter in voters) >= len(voters) // 2 + 1
        return "" if has_majority else NO_LEADER

    async def members_on_disk(self) -> tuple[MemberView, ...]:
        """Return the members according to this member's log, once it is applied; none if it never joined a group."""
        await self._loop.wait_until(lambda: self._loop.has_caught_up_with_disk)
        return self.members()

    async def wait_for_leadership(self, leading: bool) -> None:
        """Return when this member leads (or, with False, does not lead)."""
        await self._loop.wait_for_leadership(leading)

    async def wait_for_leader(self, other_than: int = 0) -> int:
        """Return the leader's id as soon as there is a known leader other than `other_than`."""
        await self.wait_until(lambda: self.leader_id not in (0, other_than))
        return self.leader_id

    async def wait_until(self, holds: Callable[[], bool]) -> None:
        """Return when `holds`, a quick condition on the state of this member, is true. Raises what it raises."""
        await self._loop.wait_until(holds)

    # -- requests

    async def propose(self, data: bytes) -> object:
        """Replicate `data` and return the result of applying it here.

        Raises:
            NotLeader: this member does not lead, or lost leadership before the entry was committed.
            Unavailable: the queue or the disk is full, or the member has failed; nothing was proposed.
        """
        return await self._loop.propose(data)

    async def add_learner(self, raft_id: int, data: bytes = b"") -> object:
        """Add a member that receives the log but does not vote. An existing member keeps its role.

        Args:
            raft_id: of the new member, never used before.
            data: applied by the state machine at the same index. If that returns an exception, no member changes.

        Returns:
            The result of applying `data` here, or the index without `data`.

        Raises:
            NotLeader: this member does not lead, or lost leadership meanwhile; the change may still be made.
            Unavailable: the change timed out (it may still be made), or is impossible.
        """
        return await self._loop.membership.add_learner(raft_id, data)

    async def promote(self, raft_id: int, data: bytes = b"") -> object:
        """Make a learner a voter once it has caught up with the log. Otherwise like `add_learner`."""
        return await self._loop.membership.promote(raft_id, data)

    async def remove_member(self, raft_id: int, data: bytes = b"") -> object:
        """Remove a member, whether or not `can_remove` advises it. Otherwise like `add_learner`."""
        return await self._loop.membership.remove(raft_id, data)

    async def transfer_leadership(self, to: int | None = None) -> None:
        """Transfer leadership to a voter, by default the most up-to-date reachable one; return once it leads.

        Raises:
            NotLeader: this member does not lead.
            Unavailable: no voter can take over, or it did not do so in time.
        """
        await self._loop.membership.transfer_leadership(to)

    async def read_barrier(self) -> int:
        """Return once everything committed before the call is applied here, with the index applied."""
        try:
            async with asyncio.timeout(BARRIER_TIMEOUT_SECONDS):
                return await self._loop.read_index()
        except TimeoutError:
            raise Unavailable(NO_LEADER) from None

    def set_tick_factor(self, factor: float) -> None:
        """Wait so many times as long for members that are silent."""
        self._loop.tick_factor = factor

    def set_loss_check(self, are_links_lossy: Callable[[], bool]) -> None:
        """While this returns true, wait longer for silent members, except for a leader whose host is down."""
        self._loop.are_links_lossy = are_links_lossy

    def set_snapshots(self, interval: int, entries_kept: int, files_kept: int) -> None:
        """Set the entries between snapshots, the entries kept before one, and the older files kept."""
        self._loop.keeper.set(interval, entries_kept, files_kept)

    async def rotate_data_key(self, unlock_key: bytes | None) -> None:
        """Re-encrypt everything on disk with a new data key. After a crash the next start resumes the rotation.

        Args:
            unlock_key: wraps the new data key; None stores it in plain text.

        Raises:
            Unavailable: a snapshot took too long to finish, the disk is full, or the member has failed.
        """
        self._loop.full_disk.refuse_changes()
        try:
            async with asyncio.timeout(BARRIER_TIMEOUT_SECONDS):
                await self.wait_until(self._loop.keeper.pause)
        except TimeoutError:
            raise Unavailable("writing a snapshot takes too long: try again later") from None
        try:
            await in_thread(self.key_file.begin_rotation, unlock_key)
            await in_thread(_reencrypt, self.key_file, self._loop.database, self._loop.keeper.files)
        except Exception as error:
            self._loop.fail(error)
            raise Unavailable(FAILED) from error
        finally:
            self._loop.keeper.resume()
        _log.info("data key rotated", is_wrapped=unlock_key is not None)

    # -- for the transport

    def receive(self, message: Message) -> None:
        """Handle a message from another member. It is dropped if it isn't for this member or the queue is full."""
        if message.to != self.raft_id or message.type in REFUSED_TYPES or self._loop.is_inbox_full:
            _log.warning("message dropped", type=message.type, sender=message.sender, to=message.to)
            return
        self._loop.receive(message)

    async def receive_snapshot(self, message: Message, chunks: AsyncIterable[bytes]) -> None:
        """Receive a snapshot from the leader; return once it is durable.

        Args:
            message: of type SNAPSHOT.
            chunks: as given to the sender's transport. If they raise, the partial file is removed.

        Raises:
            OSError: it could not be written.
            Unavailable: it is not for this member, or this member has failed.
        """
        self._loop.require_running()
        if message.to != self.raft_id or message.type is not MessageType.SNAPSHOT or message.snapshot is None:
            raise Unavailable("this is not a snapshot for this manager")
        if message.snapshot.index > self._loop.node.raft.log.committed:
            await self._loop.keeper.receive(message, chunks)
        self._loop.receive(message)

    def report_reachable(self, raft_id: int) -> None:
        """Report that messages can be sent to a member again."""
        self._loop.membership.note_reachable(raft_id)

    def report_unreachable(self, raft_id: int) -> None:
        """Report that a message to a member could not be sent."""
        self._loop.report_unreachable(raft_id)

    def report_exit(self, raft_id: int) -> None:
        """Report that a member's process has exited, or its host is down: nobody waits for such a leader."""
        self._loop.report_exit(raft_id)

    def report_snapshot(self, raft_id: int, ok: bool) -> None:
        """Report whether a member has received its snapshot."""
        self._loop.report_snapshot(raft_id, ok)


def _open(
    settings: DriverSettings, opened: contextlib.ExitStack
) -> tuple[KeyFile, LogDatabase, MemoryStorage, SnapshotFiles]:
    """Open a member's files, and leave their closing to `opened`. Blocking."""
    make_private_directory(settings.folder)
    key_file = KeyFile(settings.folder / "key", settings.cluster_id)
    key_file.load(settings.unlock_key)
    sealer = Sealer(key_file.keys, settings.cluster_id.encode())
    database = LogDatabase(settings.folder / "log.sqlite", sealer)
    opened.callback(database.close)
    files = SnapshotFiles(settings.folder / "snapshots", sealer)
    if key_file.is_rotating:
        _log.info("resuming an interrupted rotation of the data key")
        _reencrypt(key_file, database, files)
    return key_file, database, open_log(database, settings), files


def _reencrypt(key_file: KeyFile, database: LogDatabase, files: SnapshotFiles) -> None:
    """Re-encrypt the log and the snapshots with the new data key.

    The key file holds both keys from `begin_rotation` to `finish_rotation`, so a crash in between leaves every record
    readable, whichever key it is encrypted with.
    """
    database.reencrypt(key_file.keys)
    files.reencrypt()
    key_file.finish_rotation()
