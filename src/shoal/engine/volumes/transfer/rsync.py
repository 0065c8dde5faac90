"""Copies a directory with rsync, pass by pass, to another directory or through a channel to another node.

The receiver is rsync in its daemon mode on a pair of sockets, so it is confined to the copy by `chroot`, and the two
ends agree on options in rsync's own protocol. No name of a user's is ever an argument: rsync runs inside the directory.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import sys
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path
from typing import IO, NamedTuple

import structlog

from shoal.engine.volumes.transfer.changes import Mark, Survey, usage_of
from shoal.engine.volumes.transfer.flushing import flushing
from shoal.engine.volumes.transfer.programs import Ended, result_of, started
from shoal.engine.volumes.transfer.renames import RenameWatch
from shoal.errors import ShoalError
from shoal.lib.rootless import IDS_REMEDY, id_count, is_rootless
from shoal.lib.subprocesses import Process
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.system_calls import memfd_create
from shoal.lib.threads import in_own_thread, uninterrupted

_log = structlog.get_logger(__name__)

# an rsync that hangs must not keep tasks stopped for ever
SILENCE_SECONDS = 300
# --modify-window=-1 compares nanoseconds, and --sparse works with --inplace: both since rsync 3.1.3
OPTIONS = ("-aHAX", "--numeric-ids", "--modify-window=-1", "--force", f"--timeout={SILENCE_SECONDS}")
_LISTED = ("--from0", "--files-from=-", "--ignore-missing-args")
_FILE_OPTIONS = (*OPTIONS, "--ignore-times", "--inplace", "--no-whole-file", "--sparse")
# in the directory of a move's copy, until the file takes the place of its data
SINGLE_FILE = "file"
SOME_FILES_FAILED, SOME_FILES_VANISHED = 23, 24
SOCKET_BUFFER_BYTES = 1 << 20
_RECEIVER_SETTINGS = """\
reverse lookup = no
log file = /dev/null
use chroot = yes
read only = no
write only = yes
uid = 0
gid = 0
numeric ids = yes
munge symlinks = no
"""
# In place of a remote shell: hands its ends of rsync's sockets to the daemon, so that no process has to copy the data.
_HAND_OVER = "import socket,sys; socket.send_fds(socket.socket(fileno=int(sys.argv[1])), [bytes(1)], [0, 1])"


class Channel(NamedTuple):
    """The non-blocking sockets from and to an rsync."""

    reading: socket.socket
    writing: socket.socket


# connects an rsync with its peer, until both have closed their side
Carry = Callable[[Channel], Awaitable[None]]
# runs rsync with options, and with a list of names as its input
_Run = Callable[[Sequence[str], IO[bytes]], Awaitable[Ended]]


class Passes:
    """The passes of one copy of `source`. After a pass during which nothing was written, the copy is exact."""

    def __init__(self, source: Path) -> None:
        self._source = source
        self._mark: Mark | None = None
        # whether the last pass was complete, so that only later changes can be missing
        self._is_clean = False
        self._target_may_have_links = True

    @property
    def has_passed(self) -> bool:
        """Whether there was a complete pass, so that the next one only has to look at what has changed."""
        return self._mark is not None

    async def to_directory(self, target: Path, is_last: bool) -> str:
        """Make a pass into a directory of this node. Returns and raises like `through`."""

        async def run(options: Sequence[str], names: IO[bytes]) -> Ended:
            async with started(["rsync", *options, "./", f"{target}/"], self._source, stdin=names) as process:
                return await result_of(process)

        may_have_links, self._target_may_have_links = self._target_may_have_links, True
        flaw = await self._pass(run, may_have_links, is_last)
        if not is_last and self.has_passed:
            # now, since the writers may be stopped during the next pass
            self._target_may_have_links = (await in_own_thread(usage_of, target)).has_links
        return flaw

    async def through(self, carry: Carry, may_have_links: bool, is_last: bool) -> str:
        """Make a pass to a receiver; return why some files weren't copied, which writers can cause.

        `may_have_links`: the copy may have hard links. `is_last`: nothing writes, so every file must be copied.

        Raises:
            ShoalError: rsync has failed.
        """
        if is_rootless() and id_count() == 1:
            raise ShoalError(f"a lab with a single user id can't copy volumes between nodes: {IDS_REMEDY}")
        return await self._pass(lambda *more: _send(self._source, carry, *more), may_have_links, is_last)

    async def _pass(self, run: _Run, may_have_links: bool, is_last: bool) -> str:
        renames, mark, flaw = None if is_last else RenameWatch(), None, None
        try:
            with _name_list() as files, _name_list() as directories:
                found = Survey(self._mark, files, directories, renames)
                try:
                    mark = await uninterrupted(in_own_thread(found.walk, self._source))
                except OSError as error:
                    raise ShoalError(f"cannot read the volume: {error}") from None
                # Writing in place would change all names of a file, also one that is a file of its own by now.
                options = [*OPTIONS, *["--inplace"] * (not may_have_links), *["--sparse"] * found.has_holes]
                # the changed files first: that gives them their times, so the next run skips them
                runs = [([*options, "--ignore-times", *_LISTED], files)] if files.tell() else []
                if not (is_last and self._is_clean and found.is_complete):
                    runs.append(([*options, "--delete", *["--ignore-times"] * (not self.has_passed)], files))
                elif directories.tell():
                    runs.append(([*options, "--delete", "--dirs", *_LISTED], directories))
                flaw = await self._run_all(run, runs, is_last)
                return flaw
        finally:
            steady = renames.close() if renames is not None else frozenset[int]()
            self._is_clean = flaw == ""
            if mark is not None and self._is_clean:
                self._mark = mark._replace(steady=steady)
            elif mark is not None and self._mark is not None and not is_last:
                self._mark = self._mark._replace(steady=self._mark.steady & steady)

    @staticmethod
    async def _run_all(run: _Run, runs: Sequence[tuple[list[str], IO[bytes]]], is_last: bool) -> str:
        for options, names in runs:
            names.flush()
            os.lseek(names.fileno(), 0, os.SEEK_SET)
            ended = await run(options, names)
            if ended.code == SOME_FILES_FAILED and not is_last:
                return ended.message
            if ended.code and (is_last or ended.code != SOME_FILES_VANISHED):
                raise ShoalError(f"rsync failed: {ended.message}")
        return ""


def _name_list() -> IO[bytes]:
    # in memory: the disk may be full, which is a good reason to move
    return os.fdopen(memfd_create("changed names"), "wb")


class FilePasses:
    """Like `Passes`, for a source that is a single file. Each pass compares its whole content."""

    def __init__(self, source: Path) -> None:
        self._source = source
        self.has_passed = False

    async def to_directory(self, target: Path, is_last: bool) -> str:
        """Put the file in the place of the empty directory `target`."""
        if await asyncio.to_thread(target.is_dir):
            await asyncio.to_thread(target.rmdir)
        command = ["rsync", *_FILE_OPTIONS, f"./{self._source.name}", str(target)]
        async with started(command, self._source.parent) as process:
            return self._flaw_of(await result_of(process), is_last)

    async def through(self, carry: Carry, may_have_links: bool, is_last: bool) -> str:  # noqa: ARG002 - as `Passes`
        """Send the file to the receiver's directory `SINGLE_FILE`, where it gets that name too."""
        paths = f"./{self._source.name}", f"{SINGLE_FILE}/{SINGLE_FILE}"
        with _name_list() as no_names:
            return self._flaw_of(await _send(self._source.parent, carry, _FILE_OPTIONS, no_names, paths), is_last)

    def _flaw_of(self, ended: Ended, is_last: bool) -> str:
        if ended.code and (is_last or ended.code != SOME_FILES_FAILED):
            raise ShoalError(f"rsync failed: {ended.message}")
        self.has_passed |= not ended.code
        return ended.message if ended.code else ""


def passes_for(source: Path) -> Passes | FilePasses:
    return FilePasses(source) if source.is_file() else Passes(source)


async def send_files(directory: Path, names: Sequence[str], place: str, carry: Carry) -> None:
    """Send these files to the receiver's directory with the name `place`. Raises ShoalError."""
    with _name_list() as listed:
        listed.write("\0".join(names).encode())
        listed.flush()
        os.lseek(listed.fileno(), 0, os.SEEK_SET)
        options = ["--ignore-times", f"--timeout={SILENCE_SECONDS}", *_LISTED]
        ended = await _send(directory, carry, options, listed, ("./", f"{place}/"))
    if ended.code:
        raise ShoalError(f"rsync failed: {ended.message}")


async def _send(
    source: Path, carry: Carry, options: Sequence[str], names: IO[bytes], paths: tuple[str, str] = ("./", "copy/")
) -> Ended:
    with contextlib.ExitStack() as stack:
        ours, theirs = map(stack.enter_context, socket.socketpair())
        # rsync splits this at spaces; within quotes, a doubled quote stands for one
        words = (sys.executable, "-I", "-S", "-c", _HAND_OVER, str(theirs.fileno()))
        shell = " ".join("'" + word.replace("'", "''") + "'" for word in words)
        command = ["rsync", *options, "--no-motd", f"--rsh={shell}", paths[0], f"node::{paths[1]}"]
        async with started(command, source, stdin=names, pass_fds=(theirs.fileno(),)) as process:
            theirs.close()
            _, descriptors, _, _ = await uninterrupted(asyncio.to_thread(socket.recv_fds, ours, 1, 2))
            sockets = [stack.enter_context(_prepared(socket.socket(fileno=each))) for each in descriptors]
            return await _carried(process, carry, Channel(*sockets) if sockets else None)


async def receive(target: Path, settings: Path, carry: Carry, others: Iterable[Path] = ()) -> None:
    """Let one run of a sender write to `target`, or to one of the `others` by its name. The sender has the result.

    This writes the file `settings`.
    """
    modules = {"copy": target} | {each.name: each for each in others}
    paths = {f"SHOAL_{name.upper()}": str(path) for name, path in modules.items()}
    sections = "".join(f"[{name}]\npath = %SHOAL_{name.upper()}%\n" for name in modules)
    await asyncio.to_thread(settings.write_text, _RECEIVER_SETTINGS + sections)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BUFFER_BYTES)
        command = ["rsync", "--server", "--daemon", f"--config={settings}", "."]
        async with started(command, target, paths, stdin=theirs, stdout=theirs) as process:
            theirs.close()
            async with flushing(target):
                ended = await carried_over(ours, process, carry)
    if ended.errors:
        _log.warning("the receiving rsync has complained", reason=ended.message)


async def carried_over(connection: socket.socket, process: Process, carry: Carry) -> Ended:
    """Carry the input and the output of a program that has the other end of `connection`, until it ends."""
    return await _carried(process, carry, Channel(_prepared(connection), connection))


async def _carried(process: Process, carry: Carry, channel: Channel | None) -> Ended:
    ending = asyncio.ensure_future(result_of(process))
    try:
        if channel is not None:
            await carry(channel)
        return await ending
    finally:
        await cancel_and_wait(ending)


def _prepared(end: socket.socket) -> socket.socket:
    end.setblocking(False)
    end.set_inheritable(False)
    end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BUFFER_BYTES)
    return end
