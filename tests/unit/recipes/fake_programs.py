"""The programs of PostgreSQL, as far as the recipe can tell."""

from __future__ import annotations

import contextlib
import io
import json
import re
import signal
import subprocess
from datetime import UTC, datetime
from pathlib import Path

from shoal.recipes.postgres.server import PORT
from tests.unit.recipes.fake_storage import DATA_BYTES, Complaint, change, commits_in, control_of, write_data


def flags_in(words):
    return dict(word[2:].partition("=")[::2] for word in words if word.startswith("--"))


class Process(contextlib.AbstractContextManager):
    def __init__(self, directory=None, returncode=None):
        self.directory, self.returncode, self.signals, self.hangs = directory, returncode, [], False
        self.stdin, self.stdout = io.BytesIO(), [b"CREATE ROLE postgres;\n", b"CREATE ROLE shop;\n"]
        self.exit_code, self.archive_flags = 0, {}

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
    `is_full`: the server has no ordinary connection left.
    """

    PIPE, TimeoutExpired = subprocess.PIPE, subprocess.TimeoutExpired

    def __init__(self, clock, storage):
        self._clock, self._storage = clock, storage
        self.log, self.failing, self.processes, self.servers = [], {}, [], {}
        self.answers = {"rolcanlogin": "postgres\nshop\nshoal_member", "datistemplate": "postgres\nshop"}
        self.answers["pg_database_size"] = str(DATA_BYTES)
        self.is_full, self.damage_seen_at = False, 0

    def ran(self, *parts):
        return [line for line in self.log if all(part in line for part in parts)]

    def _note(self, words, more=""):
        self.log.append(line := " ".join([*words, more]))
        for part, text in self.failing.items():
            if part in line:
                raise Complaint(text)

    def Popen(self, words, stderr=None, env=None, **_):  # noqa: N802
        words, process = list(map(str, words)), Process(returncode=0)
        if stderr == self.PIPE:
            process.communicate = lambda text, _seconds: self._communicate(process, words, text, env)
            return process
        try:
            self._note(words)
            if "patroni" in words:
                settings = json.loads(Path(words[-1]).read_text())["postgresql"]
                process = self._start(Path(settings["data_dir"]), settings["bin_dir"], settings["parameters"])
            elif "-D" in words:
                assert (Path(words[2]) / "pg_hba.conf").exists()
                configured = dict(re.findall(r"(\w+) = '(.*)'", Path(words[2], "postgresql.conf").read_text()))
                process = self._start(Path(words[2]), words[0], configured | flags_in(words))
        except Complaint as complaint:
            print(complaint, file=stderr)
            process.returncode = 1
        self.processes.append(process)
        return process

    def _start(self, directory, program, settings):
        port = int(settings.get("port", PORT))
        assert port not in self.servers or self.servers[port].returncode is not None, "the port is in use"
        assert not (directory / "postmaster.pid").exists()
        if command := settings.get("restore_command"):
            assert not (directory / "standby.signal").exists()
            target = settings.get("recovery_target_time")
            self._storage.replay(
                directory, flags_in(command.split()), target and datetime.fromisoformat(target).timestamp()
            )
        directory.mkdir(exist_ok=True)
        with contextlib.suppress(FileNotFoundError):
            version, checkpoint = re.search(r"postgresql/(\d+)/bin", program)[1], control_of(directory)["number"]
            change(directory, version=version, checkpoint=checkpoint, ran_at=self._clock.now)
        (directory / "postmaster.pid").write_text("1\nready\n")
        server = self.servers[port] = Process(directory)
        server.archive_flags = flags_in(settings.get("archive_command", "").split())
        return server

    def run(self, words, check, **_):
        assert not check
        self._note(list(map(str, words)))

    def _communicate(self, process, words, text, variables):
        if self.is_full and "port=5432" in " ".join(words) and "PGSERVICE" not in variables:
            process.returncode = 56 if words[0] == "pgbackrest" else 2
            return "", "too many clients"
        try:
            self._note(words, f"{variables.get('PGUSER', '')}@{variables.get('PGHOST', '')} {text}")
            answer = next((each for part, each in self.answers.items() if part in self.log[-1]), None)
            if answer is None:
                answer = self._output(Path(words[0]).name, words, flags_in(words), text)
        except Complaint as complaint:
            process.returncode = 1
            return "", str(complaint)
        return answer(self.log[-1]) if callable(answer) else answer, ""

    def _output(self, program, words, flags, text):
        if program == "pgbackrest":
            return self._storage.pgbackrest(words[1], flags)
        if program == "psql":
            return self._rows(self.servers.get(int(flags["port"])), text)
        if program == "pg_controldata":
            return self._control_data(Path(words[-1]))
        if program == "pg_checksums" and control_of(Path(words[-1]))["is_damaged"]:
            raise Complaint("checksum verification failed")
        if program == "initdb":
            write_data(Path(words[-1]), [])
        elif program == "pg_upgrade" and "check" not in flags:
            old, new = Path(flags["old-datadir"]), Path(flags["new-datadir"])
            assert not (old / "postmaster.pid").exists(), "the old server still runs"
            assert (new / "postgresql.conf").exists()
            write_data(new, commits_in(old))
        return ""

    def _control_data(self, directory):
        if not directory.exists():
            raise Complaint("no such file")
        control = control_of(directory)
        ran_at, segment = (
            datetime.fromtimestamp(control["ran_at"], UTC),
            self._storage.segment_name(control["checkpoint"]),
        )
        return f"pg_control last modified:   {ran_at:%c}\nLatest checkpoint's REDO WAL file:  {segment}"

    def _rows(self, server, text):
        if "checksum_last_failure" in text:
            self._storage.push(server.directory, server.archive_flags)
            control = control_of(server.directory)
            segment = self._storage.segment_name(control["number"])
            return f"{self._clock.now}|{len(control['commits'])}|{segment}|{self.damage_seen_at}"
        if "pg_switch_wal" in text:
            ended_count = len(commits_in(server.directory))
            self.commit(None)
            segment = self._storage.end_segment(server.directory, server.archive_flags)
            return f"{self._clock.now}|{ended_count}|1\n{segment}"
        if "pg_last_xact_replay_timestamp" in text:
            return "".join(str(at) for at, _ in commits_in(server.directory)[-1:])
        return ""

    def commit(self, row):
        """A commit takes a moment."""
        directory = self.servers[PORT].directory
        change(directory, commits=[*commits_in(directory), [self._clock.now + 0.01, row]])
