"""The files of a fake PostgreSQL, and a fake pgBackRest. A restore is as strict as a real one.

A data directory has a list of commits with their times. A WAL segment has that list, and the checksum of the segment
before it: a replay ends at one that is missing, or that was written after other data.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
from pathlib import Path

DATA_BYTES = 800 << 20


class Complaint(Exception):
    """What a program prints before it fails."""


def control_of(directory):
    return json.loads((directory / "global/pg_control").read_text())


def change(directory, **changes):
    (directory / "global/pg_control").write_text(json.dumps(control_of(directory) | changes))


def commits_in(directory):
    return control_of(directory)["commits"]


def write_data(directory, commits, **more):
    for name in ("global", "pg_wal/archive_status"):
        (directory / name).mkdir(parents=True, exist_ok=True)
    (directory / "postgresql.auto.conf").touch()
    control = {"commits": commits, "number": 250, "previous": "", "is_damaged": False} | more
    (directory / "global/pg_control").write_text(json.dumps(control))


def checksum(content):
    return hashlib.sha1(content.encode(), usedforsecurity=False).hexdigest()


class FakeStorage:
    """`pushes`: what becomes of a full segment: it arrives, waits or vanishes. `flags` are those of pgBackRest."""

    def __init__(self, clock, bucket):
        self._clock, self._bucket = clock, bucket
        self.pushes, self.timeline = "arrives", 1

    def segment_name(self, number):
        return f"{self.timeline:08X}{number // 256:08X}{number % 256:08X}"

    def end_segment(self, directory, flags):
        control = control_of(directory)
        name, content = self.segment_name(control["number"]), json.dumps([control["previous"], control["commits"]])
        (directory / "pg_wal" / name).write_text(content)
        (directory / f"pg_wal/archive_status/{name}.ready").touch()
        change(directory, number=control["number"] + 1, previous=checksum(content))
        self.push(directory, flags)
        return name

    def push(self, directory, flags):
        if self.pushes == "waits" or self._bucket.refusal or not self._stored(flags, "archive", "archive.info"):
            return
        for waiting in sorted(directory.glob("pg_wal/archive_status/*.ready")):
            name, content = waiting.stem, (directory / "pg_wal" / waiting.stem).read_text()
            if self._stored(flags, "archive", name) not in ([], [content]):
                return
            if self.pushes == "arrives":
                key = f"{control_of(directory)['version']}-1/{name[:16]}/{name}-{checksum(content)}.zst"
                self._bucket.put(self._folder(flags, "archive") + key, content)
            waiting.unlink()

    def replay(self, directory, flags, target):
        control = control_of(directory)
        number, previous, commits = control["number"], control["previous"], control["commits"]
        while found := self._stored(flags, "archive", f"{self.segment_name(number)[8:]}-"):
            if json.loads(found[-1])[0] != previous:
                break
            number, previous, commits = number + 1, checksum(found[-1]), json.loads(found[-1])[1]
        if number == control["number"]:
            raise Complaint("FATAL: could not locate required checkpoint record")
        if target and not any(at > target for at, _ in commits[len(control["commits"]) :]):
            raise Complaint("FATAL: recovery ended before configured recovery target was reached")
        change(directory, number=number, commits=[each for each in commits if not target or each[0] <= target])

    def pgbackrest(self, command, flags):
        if command == "help":
            return ""
        if self._bucket.refusal:
            raise Complaint("the archive is away")
        backups = [each for text in self._stored(flags, "backup", "backup.info")[:1] for each in json.loads(text)]
        if command == "stanza-create":
            self._create_stanza(flags)
        elif command == "backup":
            self._list(flags, [*backups, self._back_up(Path(flags["pg1-path"]), flags, backups)])
        elif command == "restore":
            self._restore(
                Path(flags["pg1-path"]), flags, next(each for each in backups if each["label"] == flags["set"])
            )
        elif command == "expire":
            limit = self._clock.now - 86400 * int(flags["repo1-retention-full"])
            with contextlib.suppress(ValueError):
                first = max(
                    each["label"] for each in backups if not each["reference"] and each["timestamp"]["stop"] < limit
                )
                self._list(flags, [each for each in backups if each["label"] >= first])
        return json.dumps([{"status": {"code": 0}, "backup": backups}])

    def _create_stanza(self, flags):
        parts = ("archive", "backup")
        if not any(self._stored(flags, part, "") for part in parts):
            for part in parts:
                self._bucket.put(f"{self._folder(flags, part)}{part}.info", b"[]")
        if not all(self._stored(flags, part, f"{part}.info") for part in parts):
            raise Complaint("this may be a symptom of repository corruption")

    def _back_up(self, directory, flags, backups):
        references = [] if flags["type"] == "full" else [*backups[-1]["reference"], backups[-1]["label"]]
        label = "_".join([*references[:1], f"{self._clock.now:.0f}-{len(backups)}"])
        control, segment = control_of(directory), self.end_segment(directory, flags)
        if (directory / f"pg_wal/archive_status/{segment}.ready").exists() or self.pushes == "vanishes":
            raise Complaint("its WAL doesn't arrive")
        for name in ("backup.manifest", "bundle/1"):
            self._bucket.put(f"{self._folder(flags, 'backup')}{label}/{name}", json.dumps(control))
        return {
            "label": label,
            "type": flags["type"],
            "reference": references,
            "error": control["is_damaged"],
            "info": {"size": DATA_BYTES},
            "timestamp": dict.fromkeys(("start", "stop"), int(self._clock.now)),
            "archive": dict.fromkeys(("start", "stop"), segment),
        }

    def _restore(self, directory, flags, backup):
        files = [self._stored(flags, "backup", f"/{label}/") for label in (backup["label"], *backup["reference"])]
        if any(len(each) < 2 for each in files):
            raise Complaint("unable to open missing file")
        write_data(directory, **json.loads(files[0][0]))
        settings = "work_mem = '9MB'\n# Recovery settings generated by pgBackRest\nrestore_command = 'its own'\n"
        (directory / "postgresql.auto.conf").write_text(settings)
        (directory / "standby.signal").touch()

    def _list(self, flags, backups):
        self._bucket.put(f"{self._folder(flags, 'backup')}backup.info", json.dumps(backups).encode())

    def _folder(self, flags, part):
        return f"{flags['repo1-path'].removeprefix('/postgres/')}/{part}/{flags['stanza']}/"

    def _stored(self, flags, part, name):
        objects, folder = self._bucket.objects, self._folder(flags, part)
        return [objects[key][0] for key in sorted(key for key in objects if key.startswith(folder) and name in key)]
