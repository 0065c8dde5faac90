"""PostgreSQL and pgBackRest, as far as the recipe can tell. A data directory has a list of commits with their times."""

from __future__ import annotations

import contextlib
import io
import json
import re
import signal
import subprocess
from datetime import datetime
from pathlib import Path

from shoal.recipes.postgres.server import PORT


def commits_in(directory):
    return json.loads((directory / "global/pg_control").read_text())


def write_data(directory, commits):
    for name in ("global", "pg_wal/archive_status"):
        (directory / name).mkdir(parents=True, exist_ok=True)
    (directory / "postgresql.auto.conf").touch()
    (directory / "global/pg_control").write_text(json.dumps(commits))


def flags_in(words):
    return dict(word[2:].partition("=")[::2] for word in words if word.startswith("--"))


class Process(contextlib.AbstractContextManager):
    def __init__(self, directory=None, returncode=None):
        self.directory, self.returncode, self.signals, self.hangs = directory, returncode, [], False
        self.stdin, self.stdout = io.BytesIO(), [b"CREATE ROLE postgres;\n", b"CREATE ROLE shop;\n"]
        self.exit_code = 0

    def __exit__(self, *_):
        pass

    def poll(self):
        return self.returncode

    def wait(self):
        assert self.returncode is not None, "nobody has told it to end"
        return self.returncode

    def kill(self):
        self.hangs = False
        self.send_signal(signal.SIGKILL)

    def send_signal(self, number):
        if self.returncode is None:
            self.signals.append(number)
            if not self.hangs:
                self.returncode = self.exit_code
                (self.directory / "postmaster.pid").unlink(missing_ok=True)


class FakePrograms:
    """Stands in for the module `subprocess`.

    `log`: each command with its input. `failing`, `answers`: by a part of such a line, its complaint or its output.
    `pushes`: what becomes of a full segment: it arrives, waits or vanishes.
    """

    PIPE, TimeoutExpired = subprocess.PIPE, subprocess.TimeoutExpired

    def __init__(self, clock, bucket):
        self._clock, self._bucket = clock, bucket
        self.log, self.failing, self.processes, self.servers = [], {}, [], {}
        self.answers = {"rolcanlogin": "postgres\nshop\nshoal_member", "datistemplate": "postgres\nshop"}
        self.pushes, self.timeline, self._segments, self._versions = "arrives", 1, 0, {}

    def ran(self, *parts):
        return [line for line in self.log if all(part in line for part in parts)]

    def _complaint(self, words, more=""):
        self.log.append(line := " ".join([*words, more]))
        return next((text for part, text in self.failing.items() if part in line), "")

    def Popen(self, words, stderr=None, **_):  # noqa: N802
        words = list(map(str, words))
        if complaint := self._complaint(words):
            stderr.write(complaint)
            process = Process(returncode=1)
        elif "patroni" in words:
            settings = json.loads(Path(words[-1]).read_text())["postgresql"]
            process = self._start(Path(settings["data_dir"]), settings["bin_dir"], {})
        elif "-D" in words:
            assert (Path(words[2]) / "pg_hba.conf").exists()
            process = self._start(Path(words[2]), words[0], flags_in(words))
        else:
            process = Process(returncode=0)
        self.processes.append(process)
        return process

    def _start(self, directory, program, flags):
        port = int(flags.get("port", PORT))
        assert port not in self.servers or self.servers[port].returncode is not None, "the port is in use"
        assert not any((directory / name).exists() for name in ("postmaster.pid", "standby.signal"))
        if command := flags.get("restore_command"):
            archived = self._stored(flags_in(command.split()), "archive")
            target = datetime.fromisoformat(flags.get("recovery_target_time", "3000-01-01")).timestamp()
            commits = max([commits_in(directory), *archived], key=len)
            write_data(directory, [each for each in commits if each[0] <= target])
        self._versions[directory] = re.search(r"postgresql/(\d+)/bin", program)[1]
        directory.mkdir(exist_ok=True)
        (directory / "postmaster.pid").write_text("1\nready\n")
        self.servers[port] = Process(directory)
        return self.servers[port]

    def run(self, words, env=None, check=False, **given):
        words, text, variables = list(map(str, words)), given.get("input", ""), env or {}
        complaint = self._complaint(words, f"{variables.get('PGUSER', '')}@{variables.get('PGHOST', '')} {text}")
        answer = next((each for part, each in self.answers.items() if part in self.log[-1]), None)
        if answer is None and not complaint:
            answer = self._output(Path(words[0]).name, words, flags_in(words), text)
        output = answer(self.log[-1]) if callable(answer) else answer or ""
        assert not (check and complaint)
        return subprocess.CompletedProcess(words, int(bool(complaint)), output, complaint)

    def _output(self, program, words, flags, text):
        if program == "pgbackrest":
            return self._pgbackrest(words[1], flags)
        if "pg_switch_wal" in text:
            self.commit(None)
            return f"{self._clock.now}|1\n{self._end_segment(self.servers[PORT].directory)}"
        if "pg_last_xact_replay_timestamp" in text:
            return "".join(str(at) for at, _ in commits_in(self.servers[int(flags["port"])].directory)[-1:])
        if program == "initdb":
            write_data(Path(words[-1]), [])
        elif program == "pg_upgrade" and "check" not in flags:
            old, new = Path(flags["old-datadir"]), Path(flags["new-datadir"])
            assert not (old / "postmaster.pid").exists(), "the old server still runs"
            assert (new / "postgresql.conf").exists()
            write_data(new, commits_in(old))
        return ""

    def commit(self, row):
        directory = self.servers[PORT].directory
        write_data(directory, [*commits_in(directory), [self._clock.now, row]])

    def _end_segment(self, directory):
        self._segments += 1
        name, stanza = f"{self.timeline:08X}{self._segments:016X}", directory.name.removeprefix("history-")
        if self.pushes == "arrives":
            key = f"shop_db/archive/{stanza}/{self._versions[directory]}-1/{name[:16]}/{name}-sum.zst"
            self._bucket.put(key, json.dumps(commits_in(directory)))
        elif self.pushes == "waits":
            (directory / f"pg_wal/archive_status/{name}.ready").touch()
        return name

    def _folder(self, flags, part):
        return f"{flags['repo1-path'].removeprefix('/postgres/')}/{part}/{flags['stanza']}/"

    def _stored(self, flags, part):
        objects = sorted(self._bucket.objects.items())
        return [json.loads(content) for key, (content, _) in objects if key.startswith(self._folder(flags, part))]

    def _pgbackrest(self, command, flags):
        directory, backups = Path(flags.get("pg1-path", "")), self._stored(flags, "backup")
        if command == "backup":
            assert self.ran("stanza-create", flags["stanza"])
            label = f"{len(backups):03}"
            backup = {"label": label, "type": flags["type"], "commits": commits_in(directory)}
            backup |= {"timestamp": {"stop": int(self._clock.now)}, "archive": {"start": self._end_segment(directory)}}
            self._bucket.put(self._folder(flags, "backup") + label, json.dumps(backup))
        elif command == "restore":
            write_data(directory, backups[int(flags["set"])]["commits"])
            settings = "work_mem = '9MB'\n# Recovery settings generated by pgBackRest\nrestore_command = 'its own'\n"
            (directory / "postgresql.auto.conf").write_text(settings)
            (directory / "standby.signal").touch()
        return json.dumps([{"status": {"code": 0}, "backup": backups}])
