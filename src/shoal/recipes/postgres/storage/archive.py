"""The archive of one service: for each history a record, and a stanza of pgBackRest."""

from __future__ import annotations

import json
import re
import shlex
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from shoal.recipes.postgres.programs import comes_true, last_words, run, say
from shoal.recipes.postgres.records import DAY_SECONDS, Failure, History, Wish
from shoal.recipes.postgres.sessions import despite_full_server, session_variables
from shoal.recipes.postgres.steps import check_version
from shoal.recipes.postgres.storage.bucket import RETRY_SECONDS, Bucket
from shoal.recipes.postgres.storage.chain import FULL, Backup, base_of, choose_backups, holes, log_of
from shoal.recipes.postgres.volume import directory_of, read_file, write_file

# A primary writes its record this often, and counts as gone after that silence.
PERIOD_SECONDS, SILENCE_SECONDS = 25, 60
WATCH_SECONDS, INFO_SECONDS = 2, 120
# of `pgbackrest info`: ok, no stanza, no backup, no data of the stanza
_READABLE = (0, 1, 2, 3)
PGBACKREST_UNCONNECTED = 56


class RivalWriter(Failure):
    """Another database writes to the archive."""


class Segment(NamedTuple):
    checksum: str
    age_seconds: float


class Source(NamedTuple):
    """Where a restore begins."""

    archive: Archive
    history: History
    backup: Backup


class Archive:
    """All methods raise Failure."""

    def __init__(self, bucket: Bucket, name: str) -> None:
        self._bucket = bucket
        self.name = name

    def ages(self, retry_seconds: float = RETRY_SECONDS) -> dict[str, float]:
        """Return the seconds since the record of each history was written, by id."""
        found = self._bucket.ages(f"{self.name}/histories/", retry_seconds=retry_seconds)
        return {Path(key).stem: age for key, age in found.items() if key.endswith(".json")}

    def history(self, history_id: str) -> History:
        return History.decode(self._bucket.get(self._record(history_id)))

    def latest(self) -> History | None:
        ids = self.ages()
        return self.history(max(ids)) if ids else None

    def publish(self, history: History) -> None:
        self._bucket.put(self._record(history.id), history.encode().encode())

    def _record(self, history_id: str) -> str:
        return f"{self.name}/histories/{history_id}.json"

    def await_silence(self, history: History) -> None:
        """Return once a history's primary counts as gone. Raises RivalWriter."""
        age = self.ages().get(history.id, SILENCE_SECONDS)
        if age < SILENCE_SECONDS:
            say(f"the archive was written {age:.0f} s ago: waiting to see whether that database still runs")
        while age < SILENCE_SECONDS:
            time.sleep(WATCH_SECONDS)
            before, age = age, self.ages()[history.id]
            if age < before:
                raise RivalWriter(
                    f"another database named {self.name} writes to this archive. Stop it first or, for a copy, "
                    f"deploy a stack of another name with from: {self.name}",
                    "archive",
                )

    def backups(self, history: History) -> list[Backup]:
        """Return the base backups, oldest first."""
        (stanza,) = json.loads(run(*self._words("info", history), "--output=json", timeout_seconds=INFO_SECONDS))
        # it exits with 0 even if it can't read
        if stanza["status"]["code"] not in _READABLE:
            reason = last_words(stanza["repo"][0]["status"]["message"].partition("HINT")[0])
            raise Failure(f"the archive can't be read; has RESTIC_PASSWORD changed? {reason}", "archive")
        return [_backup(each) for each in stanza["backup"]]

    def source(self, backups: Mapping[History, Sequence[Backup]], at: float) -> Source:
        """Prefer a backup without damage, unless the WAL after it has a hole: damaged data is better than none."""
        history, candidates = choose_backups(backups, at)
        good, newest = base_of(candidates), candidates[-1]
        if good is None or good == newest:
            return Source(self, history, newest)
        missing = holes(self.segments(history, good.first_segment), [good])
        return Source(self, history, newest if any(each < newest.first_segment for each in missing) else good)

    def segments(self, history: History, first: str = "", within: str = "") -> dict[str, Segment]:
        """Return the WAL segments from one on, by name. `within`: only those of this folder."""
        folder = f"{self.name}/archive/{history.id}/{history.version}-1/"
        keys = self._bucket.ages(folder + (within and f"{within}/"), first and f"{folder}{log_of(first)}/{first}")
        found = ((re.search(r"/([0-9A-F]{24})-([0-9a-f]{40})\.zst$", key), age) for key, age in keys.items())
        return {match[1]: Segment(match[2], age) for match, age in found if match and match[1] >= first}

    def file_counts(self, history: History, labels: Iterable[str]) -> Counter[str]:
        """Count the files of backups. The label of an incremental backup begins with that of its full one."""
        folder = f"{self.name}/backup/{history.id}/"
        keys = (key for full in {each.partition("_")[0] for each in labels} for key in self._bucket.ages(folder + full))
        return Counter(key.removeprefix(folder).partition("/")[0] for key in keys)

    def keep_stanza(self, history: History, kept: Mapping[str, bytes]) -> dict[str, bytes]:
        """Return the two files that have a stanza's keys, and put back those of the last call that were lost.

        pgBackRest can neither read nor write without them. A bucket's rule for old files removes one of them first.
        """
        found = dict(kept)
        for key in (f"{self.name}/{part}/{history.id}/{part}.info" for part in ("archive", "backup")):
            if key in self._bucket.ages(key):
                found[key] = self._bucket.get(key)
            elif key in kept:
                say(f"putting back {key}, which the archive has lost")
                for name in (key, f"{key}.copy"):
                    self._bucket.put(name, kept[key])
        return found

    def back_up(self, history: History, port: int, kind: str) -> None:
        server = (f"--pg1-path={directory_of(history)}", f"--pg1-port={port}")

        def attempt(more: dict[str, str]) -> str:
            # its session is idle while it copies the files
            variables = session_variables(history.version) | more
            run(*self._words("stanza-create", history), *server, variables=variables)
            return run(*self._words("backup", history), *server, f"--type={kind}", "--start-fast", variables=variables)

        despite_full_server(attempt, PGBACKREST_UNCONNECTED)

    def restore(self, history: History, backup: Backup, directory: Path) -> None:
        """Fetch a base backup, without settings for its recovery."""
        flags = (f"--pg1-path={directory}", f"--set={backup.label}", "--process-max=2")
        run(*self._words("restore", history), *flags)
        settings = directory / "postgresql.auto.conf"
        write_file(settings, read_file(settings).partition("# Recovery settings generated by pgBackRest")[0])

    def push_words(self, history: History) -> list[str]:
        return [*self._words("archive-push", history), f"--pg1-path={directory_of(history)}"]

    def restore_command(self, history: History, directory: Path) -> str:
        # Only 1 means that there is no such file, but PostgreSQL takes all codes up to 125 for the archive's end.
        fetch = shlex.join([*self._words("archive-get", history), f"--pg1-path={directory}"]).replace("%", "%%")
        return f"{fetch} %f %p || exit $(($? == 1 ? 1 : 126))"

    def expire(self, present: History, keep_days: int) -> None:
        """Remove the backups and the earlier histories that have ended before the time to keep."""
        run(*self._words("expire", present), "--repo1-retention-full-type=time", f"--repo1-retention-full={keep_days}")
        for history_id, age in self.ages().items():
            if history_id < present.id and age > keep_days * DAY_SECONDS:
                self.remove(history_id)

    def remove(self, history_id: str) -> None:
        for part in ("backup", "archive"):
            for key in self._bucket.ages(f"{self.name}/{part}/{history_id}/"):
                self._bucket.delete(key)
        self._bucket.delete(self._record(history_id))

    def _words(self, command: str, history: History) -> list[str]:
        return ["pgbackrest", command, f"--stanza={history.id}", f"--repo1-path=/{self._bucket.folder}/{self.name}"]


def find_source(bucket: Bucket, own_name: str, wish: Wish) -> Source:
    """Return what a wish restores. A source is the name of a service, optionally with `-GENERATION` or `-HISTORY`."""
    archive, part = Archive(bucket, wish.source or own_name), ""
    if not archive.ages() and (named := re.fullmatch(r"(.+)-(\d\w*)", wish.source)):
        archive, part = Archive(bucket, named[1]), named[2]
    histories = [each for each in map(archive.history, sorted(archive.ages())) if _is_named(each, part)]
    if not histories:
        raise Failure(
            f"the archive has no database {wish.source or own_name}: write from: STACK_SERVICE, and use its archive",
            "from",
        )
    latest_id, wanted = histories[-1].id, wish.at or time.time()

    def has_caught_up() -> bool:
        histories[-1] = archive.history(latest_id)
        return histories[-1].safe_until >= wanted or archive.ages()[latest_id] > SILENCE_SECONDS

    # the last seconds of a running database are still on their way
    if wanted <= time.time():
        comes_true(has_caught_up, SILENCE_SECONDS, WATCH_SECONDS)
    source = archive.source({each: archive.backups(each) for each in histories}, wish.at)
    check_version(source.history, wish)
    return source


def _backup(listed: Mapping[str, Any]) -> Backup:
    return Backup(
        label=listed["label"],
        is_full=listed["type"] == FULL,
        began_at=listed["timestamp"]["start"],
        # its times are rounded down
        ended_at=listed["timestamp"]["stop"] + 1,
        first_segment=listed["archive"]["start"],
        last_segment=listed["archive"]["stop"],
        size_bytes=listed["info"]["size"],
        is_damaged=listed["error"],
        references=tuple(listed["reference"] or ()),
    )


def _is_named(history: History, part: str) -> bool:
    return part in ("", str(history.generation), history.id)
