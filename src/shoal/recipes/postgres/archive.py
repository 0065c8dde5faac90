"""The archive of one service: for each history a record, and a stanza of pgBackRest."""

from __future__ import annotations

import json
import re
import shlex
import time
from pathlib import Path

from shoal.recipes.postgres.bucket import Bucket
from shoal.recipes.postgres.programs import comes_true, last_words, run, say
from shoal.recipes.postgres.records import Failure, History, Wish
from shoal.recipes.postgres.sessions import session_variables
from shoal.recipes.postgres.steps import DAY_SECONDS, Backup, check_version, choose_backup
from shoal.recipes.postgres.volume import RUN, directory_of, read_file, write_file

# A primary writes its record this often, and counts as gone after that silence.
PERIOD_SECONDS, SILENCE_SECONDS = 25, 60
WATCH_SECONDS, INFO_SECONDS = 2, 120
# of `pgbackrest info`: ok, no stanza, no backup, no data of the stanza
_READABLE = (0, 1, 2, 3)


class RivalWriter(Failure):
    """Another database writes to the archive."""


def pgbackrest_variables(bucket: Bucket) -> dict[str, str]:
    options = {
        "repo1_type": "s3",
        "repo1_s3_endpoint": bucket.host,
        "repo1_storage_port": str(bucket.port),
        "repo1_s3_bucket": bucket.name,
        "repo1_s3_region": bucket.region,
        "repo1_s3_uri_style": "path",
        "repo1_s3_key": bucket.key_id,
        "repo1_s3_key_secret": bucket.key,
        "repo1_s3_token": bucket.token,
        "repo1_cipher_type": "aes-256-cbc",
        "repo1_cipher_pass": bucket.password,
        "repo1_bundle": "y",
        "pg1_socket_path": str(RUN),
        "compress_type": "zst",
        "compress_level": "1",
        "io_timeout": "20",
        "log_level_file": "off",
        "log_level_console": "off",
        "log_level_stderr": "warn",
    }
    return {f"PGBACKREST_{name.upper()}": value for name, value in options.items() if value}


class Archive:
    """All methods raise Failure."""

    def __init__(self, bucket: Bucket, name: str) -> None:
        self._bucket = bucket
        self.name = name

    def ages(self) -> dict[str, float]:
        """Return the seconds since the record of each history was written, by id."""
        return {Path(key).stem: age for key, age in self._bucket.ages(f"{self.name}/histories/").items()}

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
        age = self.ages()[history.id]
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
        return [
            # its times are rounded down
            Backup(each["label"], each["type"] == "full", each["timestamp"]["stop"] + 1, each["archive"]["start"])
            for each in stanza["backup"]
        ]

    def segments(self, history: History, name: str = "") -> list[str]:
        """Return the names of all WAL segments, or look for one."""
        prefix = f"{self.name}/archive/{history.id}/{history.version}-1/" + (name and f"{name[:16]}/{name}")
        return re.findall(r"/([0-9A-F]{24})-", "\n".join(self._bucket.ages(prefix)))

    def back_up(self, history: History, port: int, kind: str, keep_days: int) -> None:
        server = (f"--pg1-path={directory_of(history)}", f"--pg1-port={port}")
        retention = ("--repo1-retention-full-type=time", f"--repo1-retention-full={keep_days}")
        # its session is idle while it copies the files
        variables = session_variables(history.version)
        run(*self._words("stanza-create", history), *server, variables=variables)
        run(*self._words("backup", history), *server, *retention, f"--type={kind}", "--start-fast", variables=variables)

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
        """Remove the earlier histories that have ended before the time to keep."""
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


def find_source(bucket: Bucket, own_name: str, wish: Wish) -> tuple[Archive, History, Backup]:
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
        return histories[-1].saved_until >= wanted or archive.ages()[latest_id] > SILENCE_SECONDS

    # the last seconds of a running database are still on their way
    if wanted <= time.time():
        comes_true(has_caught_up, SILENCE_SECONDS, WATCH_SECONDS)
    history, backup = choose_backup({each: archive.backups(each) for each in histories}, wish.at)
    check_version(history, wish)
    return archive, history, backup


def _is_named(history: History, part: str) -> bool:
    return part in ("", str(history.generation), history.id)
