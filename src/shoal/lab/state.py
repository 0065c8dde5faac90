"""The saved state of labs: a small JSON file for each, which one process at a time may change. Blocking."""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec

from shoal.errors import Conflict, NotFound
from shoal.lab.plan import LabState
from shoal.lib.files import write_atomically
from shoal.lib.rootless import ROOTLESS_VARIABLE, is_rootless

ROOT = Path("/run/shoal-lab")
# not the home directory, which is often on a filesystem that overlayfs can't write to
DEFAULT_SCRATCH = Path("/var/tmp")  # noqa: S108 (the directories below it are made by us)
LOCK_SECONDS = 120.0
POLL_SECONDS = 0.02


class StateFile:
    """The state file of one lab. Its directory also contains the mount points of UTS and time namespaces."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.directory = (ROOT if was_made_with_sudo(name) else _labs_directory()) / name
        self._path = self.directory / "lab.json"

    def read(self) -> LabState:
        """Return the state.

        Raises:
            NotFound: there is no such lab.
        """
        state = self.find()
        if state is None:
            there = ", ".join(list_labs())
            known = f"; there is {there} (--name)" if there else ""
            raise NotFound(f'there is no lab "{self.name}": create it with `shoal lab up`{known}')
        return state

    def find(self) -> LabState | None:
        """Return the state, None if there is no such lab."""
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=LabState)
        except FileNotFoundError:
            return None
        except msgspec.DecodeError as error:
            raise Conflict(
                f"{self._path} cannot be read ({error}): restore it, or delete it and end the lab's processes"
            ) from None

    def write(self, state: LabState) -> None:
        """Save the state."""
        write_atomically(self._path, msgspec.json.format(msgspec.json.encode(state)) + b"\n", 0o644)

    def change(self, function: Callable[[LabState], LabState]) -> LabState:
        """Save the state that `function` returns for the current one, and return it; the caller holds the lock."""
        state = function(self.read())
        self.write(state)
        return state

    def erase(self) -> None:
        """Delete the state, the file first."""
        self._path.unlink(missing_ok=True)
        shutil.rmtree(self.directory, ignore_errors=True)
        with contextlib.suppress(OSError):
            self.directory.parent.rmdir()

    @contextlib.contextmanager
    def lock(self) -> Iterator[None]:
        """Lock the lab for changes.

        Raises:
            Conflict: another process has held the lock for too long.
        """
        deadline = time.monotonic() + LOCK_SECONDS
        while (descriptor := self._try_lock()) is None:
            if time.monotonic() > deadline:
                raise Conflict(
                    f'another `shoal lab` has been changing lab "{self.name}" for {LOCK_SECONDS:.0f} s: stop it'
                )
            time.sleep(POLL_SECONDS)
        try:
            yield
        finally:
            os.close(descriptor)

    def _try_lock(self) -> int | None:
        path = self.directory / "lock"
        try:
            self.directory.mkdir(parents=True, exist_ok=True)
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except FileNotFoundError:  # the lab is being removed
            return None
        with contextlib.suppress(OSError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # the previous owner of the lock may have removed the lab, and this file with it
            if os.fstat(descriptor).st_ino == path.stat().st_ino:
                return descriptor
        os.close(descriptor)
        return None


def user_directory() -> Path:
    """Return the directory of an ordinary user's labs. Raises Conflict if somebody else has made it."""
    directory = Path(os.environ.get(ROOTLESS_VARIABLE) or DEFAULT_SCRATCH / f"shoal-labs-{os.geteuid()}")
    with contextlib.suppress(FileNotFoundError):
        if directory.lstat().st_uid != os.geteuid():
            raise Conflict(f"{directory} belongs to another user: have it removed")
    return directory


def _labs_directory() -> Path:
    return user_directory() if os.geteuid() or is_rootless() else ROOT


def was_made_with_sudo(name: str) -> bool:
    """Whether an ordinary user has a lab of this name that runs as root."""
    try:
        return 0 < os.geteuid() == msgspec.json.decode((ROOT / name / "lab.json").read_bytes(), type=LabState).owner
    except (OSError, msgspec.DecodeError):
        return False


def list_labs() -> list[str]:
    """Return the names of this user's labs."""
    return sorted(path.parent.name for path in _labs_directory().glob("*/lab.json"))
