"""Saves directories to a repository and restores them, with what restic 0.14 offers.

Each snapshot has the form of a volume's directory: `_data`, and for files `volume.json`. Tags say what it is. Its host
is the swarm's id, so that a swarm never removes the snapshots of another.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import shlex
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from urllib.parse import quote, unquote

from shoal.core.data.backups.repository import PASSWORD, WRONG_PASSWORD, sftp_server, with_password
from shoal.engine.project_files.carried_ledgers import LEDGERS
from shoal.engine.volumes.local_volumes import DATA, RECORD_FILE
from shoal.engine.volumes.transfer.programs import Ended, require, result_of, started
from shoal.engine.volumes.transfer.uploads import keeping_queues_short
from shoal.errors import Conflict, NotFound, ShoalError
from shoal.lib.subprocesses import Process
from shoal.lib.units import SECOND_NS, parse_time_ns
from shoal.model.backups import STATE, Repository, Snapshot
from shoal.model.base import replace

# the files in `_data` of snapshots that aren't of a volume's files
DUMP_FILE, STATE_FILE = "dump", "swarm.backup"
# The repository's password opens the state, and is saved beside it, so that the state stays readable after a change of
# password. Once workers can read the repository, it is left out, and earlier snapshots get it encrypted.
STATE_KEY_FILE, SEALED_STATE_KEY_FILE = "passphrase", "sealed-passphrase"
# in `restic key list`
WORKERS_USER = "shoal-workers"
TAG = "shoal"
# restic keeps trying for many minutes if a server doesn't answer
OPEN_SECONDS = 30.0
# The server has answered by then. Making the key takes long on a busy host, and must not be cut short.
CREATE_SECONDS = 300.0
MAX_RUN_SECONDS = 12 * 3600.0
# for removing its lock
GRACE_SECONDS = 3.0
SOME_FILES_UNREAD = 3
MAX_DISCARD_ATTEMPTS, DISCARD_RETRY_SECONDS = 360, 20.0
_PERCENT = re.compile(rb"\[[0-9:]+\] +([0-9]+\.[0-9]+)%")
_PASSED_ON = re.compile(r"(?i:https?_proxy|no_proxy)|TZ|SSL_CERT_(FILE|DIR)")
# S3 says of a wrong key that it "does not exist in our records"
_ABSENT = re.compile(r"does not exist(?! in our records)|no such file or directory")
# Since 0.18, restic repeats its first request for a quarter of an hour even after these answers.
_REFUSED = re.compile(r"\(<config/\w*>\) returned error, retrying .*(does not exist|signature|x509)", re.IGNORECASE)
_TIMED_OUT = 124
_SSH_OPTIONS = (
    "BatchMode=yes",
    "IdentitiesOnly=yes",
    "StrictHostKeyChecking=yes",
    "ConnectTimeout=15",
    "ServerAliveInterval=30",
)


class Restic:
    """One repository.

    Args:
        repository: where it is, and how to open it.
        scratch: a directory for restic's cache and temporary files.
        private: a directory for the key of SSH while it is used, on a filesystem in memory.
        shown_address: what messages call the repository, if this is only a copy of its keys.

    Attributes:
        password: after `open`, the one that works.
    """

    def __init__(self, repository: Repository, scratch: Path, private: Path, shown_address: str = "") -> None:
        self._repository = repository
        self._shown_address = shown_address or repository.address
        self._scratch = scratch
        self._private = private
        self.password = repository.password

    async def open(self, creates: bool = False) -> str:
        """Check the program, the address and the password; return the repository's id. `creates`: if there is none.

        Raises:
            Conflict: one of them is wrong. NotFound: there is no repository.
        """
        address = self._repository.address
        if address.startswith("/") and not await asyncio.to_thread(os.path.isdir, address):
            raise Conflict(f"the repository {address} is no directory on {os.uname().nodename}: create or mount it")
        ended = await self._read_config()
        if ended.code and _ABSENT.search(ended.errors):
            if not creates:
                raise NotFound(f"there is no repository at {address}: check RESTIC_REPOSITORY, or make a first backup")
            if self._repository.ambiguity:
                raise Conflict(self._repository.ambiguity)
            ended = await self._run(["init"], timeout_seconds=CREATE_SECONDS)
            ended = ended if ended.code else await self._read_config()
        if ended.code or not (found := re.search(rb'"id": *"([0-9a-f]+)"', ended.output)):
            raise Conflict(f"cannot open the repository {address}; check its address and keys: {ended.message}")
        return found[1].decode()

    async def _read_config(self) -> Ended:
        repository = self._repository
        for password in repository.passwords or (repository.password,):
            self.password = password
            ended = await self._run(["cat", "config", "--no-lock"], timeout_seconds=OPEN_SECONDS)
            if "wrong password" not in ended.errors:
                return ended
        remedy = repository.ambiguity or f"correct {PASSWORD}"
        raise Conflict(f"{WRONG_PASSWORD} {self._shown_address}: {remedy}")

    async def is_opened_by(self, password: str) -> bool:
        """Whether another password opens the repository too. Raises like `open`."""
        try:
            await Restic(with_password(self._repository, password), self._scratch, self._private).open()
        except Conflict as error:
            if WRONG_PASSWORD not in error.message:
                raise
            return False
        return True

    async def admits_workers(self) -> bool:
        keys = json.loads(await self._checked(["key", "list", "--no-lock", "--json"]))
        return any(key.get("userName") == WORKERS_USER for key in keys)

    async def admit_workers(self, password: str) -> None:
        """Let their password open the repository too."""
        with tempfile.NamedTemporaryFile(dir=self._private, prefix="password-", buffering=0) as file:
            file.write(password.encode())
            await self.unlock()
            await self._checked(["key", "add", f"--user={WORKERS_USER}", f"--new-password-file={file.name}"])

    async def unlock(self) -> None:
        """Remove the locks of restics that have died. Raises ShoalError, like all that follows."""
        await self._checked(["unlock"])

    async def snapshots(self) -> tuple[Snapshot, ...]:
        """Return Shoal's snapshots, oldest first."""
        found = []
        for item in json.loads(await self._checked(["snapshots", "--no-lock", "--json", f"--tag={TAG}"])) or ():
            tags = {name: value for name, _, value in (tag.partition("=") for tag in item["tags"])}
            if {"kind", "volume", "service", "run"} <= tags.keys() and tags.get("slot", "").isdecimal():
                found.append(
                    Snapshot(
                        id=item["id"],
                        at_ns=parse_time_ns(item["time"]),
                        kind=tags["kind"],
                        volume=unquote(tags["volume"]),
                        service_name=tags["service"],
                        slot=int(tags["slot"]),
                        run=tags["run"],
                        hostname=unquote(tags.get("node", "")),
                        swarm_id=item.get("hostname", ""),
                        run_size=int(tags["of"]) if tags.get("of", "").isdecimal() else 0,
                    )
                )
        return tuple(sorted(found, key=lambda each: each.at_ns))

    async def save(
        self,
        directory: Path,
        snapshot: Snapshot,
        swarm_id: str,
        is_live: bool = False,
        on_progress: Callable[[float], None] = lambda _share: None,
        keeps_time: bool = False,
    ) -> Snapshot:
        """Save a directory; return the snapshot with its id. `is_live`: files may vanish meanwhile."""

        def read_progress(output: bytes) -> None:
            for percent in _PERCENT.findall(output):
                on_progress(float(percent) / 100)

        tags = f"{_tags(snapshot)},run={snapshot.run},of={snapshot.run_size}"
        tags += f",node={quote(snapshot.hostname, safe='')}" if snapshot.hostname else ""
        names = [name for name in (DATA, RECORD_FILE, LEDGERS) if (directory / name).exists()]
        # --force: like rsync, restic would trust timestamps
        words = ["backup", "--force", f"--host={swarm_id}", f"--tag={tags}", *names]
        if keeps_time:
            # restic reads it in the host's time zone
            words.append(time.strftime("--time=%Y-%m-%d %H:%M:%S", time.localtime(snapshot.at_ns // SECOND_NS)))
        ended = await self._run(
            words, directory, harmless=b"no such file or directory" if is_live else b"", on_output=read_progress
        )
        saved = re.search(rb"^snapshot ([0-9a-f]+) saved", ended.output, re.MULTILINE)
        have_only_vanished = is_live and not any(line.startswith("error") for line in ended.errors.splitlines())
        if saved and (not ended.code or (ended.code == SOME_FILES_UNREAD and have_only_vanished)):
            return replace(snapshot, id=saved[1].decode())
        if saved:
            # it lacks files, and must not be taken for the newest backup
            await self._run_alone(["forget", saved[1].decode()])
        raise ShoalError(f"restic could not save {snapshot.volume}: {ended.message}")

    async def _run_alone(self, words: Sequence[str]) -> Ended:
        """Run a command that restic refuses while other backups are uploading."""
        for _ in range(MAX_DISCARD_ATTEMPTS):
            ended = await self._run(words)
            if "already locked" not in ended.errors:
                break
            await asyncio.sleep(DISCARD_RETRY_SECONDS)
        return ended

    async def forget(
        self, saved: Sequence[Snapshot], swarm_id: str, keep: Sequence[str], former_names: Sequence[str] = ()
    ) -> None:
        """Remove the earlier snapshots of the same volumes that `keep` doesn't keep, and free their space."""
        await self.unlock()
        for snapshot in saved:
            alike = (snapshot, *(replace(snapshot, service_name=name) for name in former_names))
            # restic takes the snapshots that match any --tag
            chosen = [f"--host={swarm_id}", *(f"--tag={_tags(each)}" for each in alike), "--group-by=host"]
            await self._checked(["forget", "--quiet", "--prune", *chosen, *keep])

    async def states_with_file(self, name: str) -> list[str]:
        """Return the ids of the saved states whose data includes a file."""
        chosen = f"--tag={TAG},kind={STATE}"
        found = await self._checked(["find", "--no-lock", "--quiet", "--json", chosen, f"/{DATA}/{name}"])
        return [each["snapshot"] for each in json.loads(found)]

    async def erase(self, snapshot_ids: Sequence[str]) -> None:
        """Remove snapshots, and leave none of their data behind in files that others still need."""
        ended = await self._run_alone(["forget", "--quiet", "--prune", "--max-unused=0", "--", *snapshot_ids])
        if ended.code:
            raise ShoalError(f"restic forget failed: {ended.message}")

    async def size_bytes(self, snapshot_id: str) -> int:
        """Return how much a restore writes."""
        return int(json.loads(await self._checked(["stats", "--no-lock", "--json", "--", snapshot_id]))["total_size"])

    async def size_of_path(self, snapshot_id: str, path: str) -> int | None:
        """Return the size of a file or folder in a snapshot's data; None if that doesn't have it."""
        full_path = f"/{DATA}/{path}"
        listed = await self._checked(["ls", "--no-lock", "--json", "--recursive", "--", snapshot_id, full_path])
        items = (json.loads(line) for line in listed.splitlines() if line.startswith(b"{"))
        sizes = [item.get("size", 0) for item in items if f"{item.get('path')}/".startswith(f"{full_path}/")]
        return sum(sizes) if sizes else None

    async def restore(self, snapshot_id: str, directory: Path, path: str = "") -> None:
        """Fill an empty directory, and read it again to compare it with the snapshot. `path`: only that of its data."""
        keeps_holes = b"--sparse" in await self._checked(["restore", "--help"])  # since restic 0.15
        options = ["--no-lock", "--quiet", "--verify", "--target=.", *["--sparse"] * keeps_holes]
        if path:
            pattern = re.sub(r"[\\*?\[]", r"\\\g<0>", path)
            options.append(f"--include=/{DATA}/{pattern}")
        await self._checked(["restore", *options, "--", snapshot_id], directory)

    async def read(self, snapshot_id: str, name: str) -> bytes:
        """Return a small file of a snapshot's data."""
        return await self._checked(["dump", "--no-lock", "--quiet", "--", snapshot_id, f"/{DATA}/{name}"])

    async def _checked(self, words: Sequence[str], directory: Path | None = None) -> bytes:
        ended = await self._run(words, directory)
        if ended.code:
            raise ShoalError(f"restic {words[0]} failed: {ended.message}")
        return ended.output

    async def _run(
        self,
        words: Sequence[str],
        directory: Path | None = None,
        timeout_seconds: float = MAX_RUN_SECONDS,
        harmless: bytes = b"",
        on_output: Callable[[bytes], None] | None = None,
    ) -> Ended:
        variables = {name: value for name, value in os.environ.items() if _PASSED_ON.fullmatch(name)}
        variables |= {"TMPDIR": str(self._scratch), "RESTIC_CACHE_DIR": str(self._scratch / "cache")}
        variables |= self._repository.variables | {PASSWORD: self.password}
        if on_output is not None:
            # without a terminal, restic otherwise prints no progress
            variables["RESTIC_PROGRESS_FPS"] = "1"
        lookup = self._repository.bucket_lookup
        style = ["--option", f"s3.bucket-lookup={lookup}"] if lookup else []
        with self._ssh() as (options, read_ssh_errors), self._authority() as trust:
            command = ["restic", "--cleanup-cache", *options, *style, *trust, *words]
            place = directory or self._scratch
            async with (
                started(command, place, variables, GRACE_SECONDS, stdout=asyncio.subprocess.PIPE) as process,
                keeping_queues_short(process.pid),
            ):
                ended = await _result_within(timeout_seconds, process, harmless, on_output)
            if ended.code == _TIMED_OUT:
                said = ended._replace(errors=ended.errors + read_ssh_errors())
                if said.errors.strip():
                    raise Conflict(
                        f"restic {words[0]} has not succeeded at {self._repository.address} within "
                        f"{timeout_seconds:g} s: {said.message}"
                    )
                raise Conflict(
                    f"the repository {self._repository.address} has not answered restic {words[0]} within "
                    f"{timeout_seconds:g} s: check its address, and that {os.uname().nodename} can reach it"
                )
            return ended._replace(errors=ended.errors + read_ssh_errors()) if ended.code else ended

    @contextlib.contextmanager
    def _authority(self) -> Iterator[list[str]]:
        if not self._repository.authority:
            yield []
            return
        with tempfile.NamedTemporaryFile(dir=self._private, prefix="authority-", buffering=0) as file:
            file.write(self._repository.authority)
            yield [f"--cacert={file.name}"]

    @contextlib.contextmanager
    def _ssh(self) -> Iterator[tuple[list[str], Callable[[], str]]]:
        """Yield restic's options for SFTP, and what reads ssh's errors: restic may end before it passes them on."""
        server = sftp_server(self._repository.address)
        if server is None:
            yield [], lambda: ""
            return
        require("ssh", "openssh-client")
        with tempfile.TemporaryDirectory(dir=self._private, prefix="ssh-") as directory:
            key, hosts, log = Path(directory, "key"), Path(directory, "known_hosts"), Path(directory, "log")
            log.touch()
            key.touch(0o600)
            key.write_bytes(self._repository.ssh_key)
            hosts.write_text(f"{self._repository.ssh_known_hosts}\n")
            words = ["ssh", "-F", "none", f"-E{log}", f"-i{key}", f"-oUserKnownHostsFile={hosts}"]
            words += [f"-o{option}" for option in _SSH_OPTIONS]
            words += [f"-{flag}{value}" for flag, value in (("l", server.user), ("p", server.port)) if value]
            # Several servers end a session without an exit code, for which ssh returns 255 and `restic init` fails.
            # restic notices real failures by the end of the stream.
            script = Path(directory, "connect")
            script.write_text(f"{shlex.join([*words, '-s', '--', server.host, 'sftp'])}\nexit 0\n")
            yield [f"--option=sftp.command=sh '{script}'"], lambda: log.read_text(errors="replace")


async def _result_within(
    seconds: float, process: Process, harmless: bytes, on_output: Callable[[bytes], None] | None
) -> Ended:
    """Wait for restic's end, or for a refusal that it would repeat in vain. Its errors are kept in any case."""
    errors = ""

    def note(so_far: str) -> None:
        nonlocal errors
        errors = so_far
        if _REFUSED.search(errors) and not limit.expired():
            limit.reschedule(0)

    try:
        async with asyncio.timeout(seconds) as limit:
            return await result_of(process, harmless, on_output, note)
    except TimeoutError:
        return Ended(code=1 if _REFUSED.search(errors) else _TIMED_OUT, output=b"", errors=errors)


def _tags(snapshot: Snapshot) -> str:
    """Return the tags that a snapshot shares with its predecessors. Only the path of a folder may need quoting."""
    volume = quote(snapshot.volume, safe="/()")
    return f"{TAG},kind={snapshot.kind},volume={volume},service={snapshot.service_name},slot={snapshot.slot}"
