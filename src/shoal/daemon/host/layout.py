"""The daemon's files: their locations, the version of this layout, and locks that keep other daemons out."""

from __future__ import annotations

import contextlib
import fcntl
import os
from pathlib import Path
from shutil import rmtree as erase

import msgspec

from shoal.daemon.host.privacy import close_to_others
from shoal.daemon.settings.values import StoreSettings
from shoal.engine.full_disk import refusing_clearly
from shoal.errors import Conflict
from shoal.lib.files import make_private_directory, sync_directory, write_atomically
from shoal.lib.ids import Ids
from shoal.model.base import Struct
from shoal.model.node_port import ManagerAddress
from shoal.rpc.tls import CertificateFiles

DISK_FORMAT = 1
ID_FILE = "daemon-id"


class SwarmMembership(Struct):
    """What a node stores about its swarm.

    `raft_id` is 0 if no manager runs here. `managers` are their last known addresses. `store` is where the
    swarm's state was when the manager last ran. `join_address`: the manager's address that the node was told to join,
    as long as none of the advertised ones has been seen to work. `former_port`: the manager has moved from it,
    and still listens there until every node knows that.
    """

    node_id: str
    cluster_id: str
    raft_id: int
    advertise_address: str
    listen_address: str
    data_path_address: str = ""
    node_number: int = 1
    managers: tuple[ManagerAddress, ...] = ()
    store: StoreSettings = StoreSettings()
    join_address: str = ""
    former_port: int = 0


class Layout:
    """The directories of a daemon.

    `DATA/{FORMAT,daemon-id,images,containers,volumes,swarm/{state.json,certificates,raft,worker}}` and
    `EXEC/{shoal.sock,keeper.sock,netns,…}`.
    """

    def __init__(self, data_root: Path, exec_root: Path) -> None:
        self.data_root = data_root
        self.exec_root = exec_root
        self.swarm = data_root / "swarm"
        self.certificates = self.swarm / "certificates"
        self.raft = self.swarm / "raft"
        self.data_key = self.raft / "key"
        self.unlock_change = self.swarm / "unlock-change"
        self.promises = self.swarm / "promises.json"
        self.worker_database = self.swarm / "worker" / "tasks.sqlite"
        self.certificate_files = CertificateFiles(
            roots=self.certificates / "swarm-root-ca.crt",
            certificate=self.certificates / "swarm-node.crt",
            key=self.certificates / "swarm-node.key",
        )
        self._membership_file = self.swarm / "state.json"
        self._locks: list[int] = []

    def open(self, ids: Ids) -> str:
        """Create the directories, lock them, and return this daemon's id, which is generated at the first start.

        Raises:
            Conflict: another daemon uses one of the directories, or a newer version has written them.
            ShoalError: a filesystem is read-only, or too full for the first start.
        """
        with refusing_clearly(self.data_root, self.exec_root):
            return self._open(ids)

    def _open(self, ids: Ids) -> str:
        self.data_root.mkdir(parents=True, exist_ok=True, mode=0o711)
        self.exec_root.mkdir(parents=True, exist_ok=True, mode=0o711)
        try:
            self._lock(self.data_root / "lock", "--data-root")
            # the sockets, namespaces and keeper in this directory belong to the daemon that locks it
            self._lock(self.exec_root / "shoald.lock", "--exec-root")
        except Conflict:
            self.close()
            raise
        self._check_format()
        close_to_others(self.data_root, self.exec_root)
        id_file = self.data_root / ID_FILE
        if not id_file.exists():
            write_atomically(id_file, ids.new().encode())
        daemon_id = id_file.read_text().strip()
        # for helper processes that only know this directory; they work without the id, too
        with contextlib.suppress(OSError):
            write_atomically(self.exec_root / ID_FILE, daemon_id.encode(), sync=False)
        return daemon_id

    def close(self) -> None:
        """Release the locks."""
        while self._locks:
            os.close(self._locks.pop())

    def _lock(self, path: Path, flag: str) -> None:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise Conflict(f"another shoald uses {path.parent}: choose a different {flag}") from None
        self._locks.append(descriptor)

    def _check_format(self) -> None:
        path = self.data_root / "FORMAT"
        if not path.exists():
            write_atomically(path, f"{DISK_FORMAT}\n".encode())
        found = int(path.read_text().strip() or 0)
        if found > DISK_FORMAT:
            raise Conflict(f"{self.data_root} was written by a newer shoald (format {found}, supported: {DISK_FORMAT})")

    def read_membership(self) -> SwarmMembership | None:
        """Return what this node has stored about its swarm, None outside a swarm."""
        try:
            return msgspec.json.decode(self._membership_file.read_bytes(), type=SwarmMembership)
        except FileNotFoundError:
            return None

    def write_membership(self, membership: SwarmMembership) -> None:
        """Store the membership durably."""
        make_private_directory(self.swarm)
        write_atomically(self._membership_file, msgspec.json.encode(membership))

    def erase_raft(self) -> None:
        """Delete the data of this node's manager after a demotion."""
        # renamed first, so that a crash leaves no partial log
        erased = self.raft.with_suffix(".erased")
        erase(erased, ignore_errors=True)
        try:
            self.raft.rename(erased)
        except OSError:
            # it is missing, or a mount point
            erased = self.raft
        erase(erased, ignore_errors=True)

    def erase_swarm(self) -> None:
        """Delete all data about the swarm. The membership goes first, so a crash can't leave a partly usable swarm."""
        self._membership_file.unlink(missing_ok=True)
        if self.swarm.exists():
            sync_directory(self.swarm)
        erase(self.swarm, ignore_errors=True)
