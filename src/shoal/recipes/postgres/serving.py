"""Keeps the server of a member's present history running. With three members, etcd says which history that is."""

from __future__ import annotations

import contextlib
import signal
import subprocess
import threading
import time
from collections.abc import Collection, Iterator
from dataclasses import replace

from shoal.recipes.postgres import patroni, volume
from shoal.recipes.postgres.peers import Etcd, reports
from shoal.recipes.postgres.programs import comes_true, kill_other_programs, say
from shoal.recipes.postgres.records import Failure, History, Report
from shoal.recipes.postgres.saving.lineage import is_behind
from shoal.recipes.postgres.server import (
    accepts_clients,
    configure,
    parameters_of,
    programs_of,
    reset_altered,
    stop_at_once,
)
from shoal.recipes.postgres.space import check_space, free_bytes, size_bytes
from shoal.recipes.postgres.task import SLOTS, Task

HISTORY_KEY = "/shoal/history"
STOP_SECONDS = 100
# how often a running member asks etcd for the history, unless it expects a change
AGREEMENT_SECONDS = 20
START_RETRY_SECONDS = 0.5
# exists from the switch to three members until the first one has served under Patroni
GROWING = volume.VOLUME / "growing"


class Serving:
    """Methods raise Failure."""

    def __init__(self, task: Task, slot: int) -> None:
        self._task, self.slot = task, slot
        self._etcd = Etcd(task)
        self.patroni = patroni.Patroni(task, slot, self._etcd)
        self.history = volume.stored_history()
        self._process: subprocess.Popen[bytes] | None = None
        self._lock = threading.RLock()
        self._revision = 0
        self._agreement_due_at = 0.0
        self._has_compared = False

    @property
    def is_running(self) -> bool:
        return self._process is not None

    def passes(self, check: str) -> bool:
        """`check`: readiness or primary."""
        history = self.history
        if history is None or not self.is_running:
            return False
        # Patroni may call a server ready that is shutting down
        return accepts_clients(volume.directory_of(history)) and (history.members == 1 or patroni.passes(check))

    def others(self) -> list[Report]:
        return reports(self._task, (slot for slot in SLOTS if slot != self.slot))

    def expect_change(self) -> None:
        self._agreement_due_at = 0

    def reconcile(self) -> None:
        """Start or stop the server as the present history asks. Raises SystemExit if it has ended by itself."""
        if not self._lock.acquire(blocking=False):
            return  # a change has taken over
        try:
            if self._process is not None and (exit_code := self._process.poll()) is not None:
                if GROWING.exists():
                    self.judge_growth(has_failed=True)
                if self.is_running:
                    raise SystemExit(f"the server has exited with {exit_code}")
                return
            if self.is_running and time.monotonic() < self._agreement_due_at:
                return
            self._agreement_due_at = time.monotonic() + AGREEMENT_SECONDS
            known = [self.history] if self.history else [each.history for each in self.others()]
            if any(each and each.members > 1 for each in known):
                self._adopt(self._agreed_history())
            history = self.history
            if history is None or history.paused_by or self.is_running:
                return
            if history.members > 1 or volume.has_data(history) or not self._has_compared:
                self._start_unless_outdated(history)
        finally:
            self._lock.release()

    def _agreed_history(self) -> History:
        text, revision = self._etcd.read(HISTORY_KEY)
        if text:
            agreed = History.decode(text)
            if agreed.paused_by != self.slot:
                return agreed
        else:
            known = [self.history, *(each.history for each in self.others())]
            if len(known) < len(SLOTS):
                raise Failure("etcd has lost its data, so all members must answer before one starts")
            agreed = max(filter(None, known), key=lambda each: (each.id, each.members))
            if agreed.members == 1:
                raise Failure("member 1 runs alone")
        # an upgrade holds the lock, so this member's own has failed
        agreed = replace(agreed, paused_by=0)
        self._etcd.write(HISTORY_KEY, agreed.encode(), revision)
        return agreed

    def _adopt(self, history: History) -> None:
        before = self.history
        if history == before:
            return
        if before is not None and history.id < before.id:
            raise Failure(f"etcd is outdated: remove the service {self._task.service}-etcd and its volumes, and deploy")
        self._stop()
        volume.store_history(history)
        self.history = history

    def _start_unless_outdated(self, history: History) -> None:
        archived: Collection[str] = ()
        # a database that has its data doesn't need the archive to start
        with contextlib.suppress(Failure):
            archived = () if history.is_rehearsal else self._task.archive.ages(retry_seconds=START_RETRY_SECONDS)
            # one of three members catches up from the others instead
            if history.members == 1 and not history.is_rehearsal and not self._has_compared:
                self._compare_with_archive(history)
        self._has_compared = True
        if history.members == 1 and not volume.has_data(history):
            return
        self._refuse_outdated(history, archived)
        if not volume.has_data(history):
            needed_bytes = max((each.data_bytes for each in self.others() if each.history == history), default=0)
            partial_bytes = size_bytes(volume.directory_of(history))
            check_space(f"the copy of member {self.slot}", needed_bytes, free_bytes() + partial_bytes)
        self._start(history)

    def _compare_with_archive(self, history: History) -> None:
        if is_behind(self._task.archive, history):
            say("this disk has gone back in time: the database goes on with the later rows of its archive")
            volume.behind_mark(history).touch()
        else:
            volume.behind_mark(history).unlink(missing_ok=True)

    def _refuse_outdated(self, history: History, archived: Collection[str]) -> None:
        own = f"the volume {self._task.host(self.slot)}"
        if history.is_rehearsal != self._task.is_rehearsal:
            kind = "a rehearsal" if history.is_rehearsal else "production"
            raise Failure(f"{own} has the data of {kind}, and this swarm is not {kind}: use an empty volume")
        mark = volume.VOLUME / f"replaced-{history.id}"
        ids = [each.history.id for each in self.others() if each.history] if history.members > 1 else []
        if max((*ids, *archived), default="") > history.id:
            mark.touch()
        if mark.exists():
            raise Failure(f"{own} is outdated: the database went on elsewhere. Remove it to get the later data")

    def _start(self, history: History) -> None:
        directory, programs = volume.directory_of(history), programs_of(history.version)
        say(f"starting PostgreSQL {history.version}, generation {history.generation}, in {directory}")
        # it is from another container, whose process ids mean nothing here
        (directory / "postmaster.pid").unlink(missing_ok=True)
        (volume.RUN / "bin").unlink(missing_ok=True)
        (volume.RUN / "bin").symlink_to(programs)
        parameters = parameters_of(self._task, history)
        reset_altered(directory, parameters)
        if history.members > 1:
            self._process = subprocess.Popen(self.patroni.command(history))
        else:
            # Patroni leaves it when the way to three members fails
            (directory / "standby.signal").unlink(missing_ok=True)
            configure(directory, parameters | {"listen_addresses": "*"})
            self._process = subprocess.Popen([programs / "postgres", "-D", directory])

    def _stop(self) -> None:
        process, history = self._process, self.history
        if process is None or history is None:
            return
        process.send_signal(signal.SIGTERM if history.members > 1 else signal.SIGINT)
        directory = volume.directory_of(history)
        if not comes_true(lambda: process.poll() is not None, STOP_SECONDS, 0.1):
            # it waits for an archive that doesn't answer; its WAL stays for the next start
            stop_at_once(directory, history.version)
            process.kill()
            process.wait()
        self._process = None

    def shut_down(self) -> None:
        """A change that is under way just ends with the container."""
        self._stop()

    def give_way(self) -> None:
        """If this member is the primary and another is ready, kill its server, without the disk, and free the lock."""
        with self._lock:
            if self.history is None or not self.is_running:
                return
            key = f"/service/{self.history.id}/leader"
            holder, revision = self._etcd.read(key)
            if holder != self._task.host(self.slot) or not any(each.is_ready for each in self.others()):
                return
            kill_other_programs()
            self._etcd.delete(key, revision)
            say("this member's disk takes no writes: another member becomes the primary")

    def begin_change(self, members: int) -> None:
        """Note what `switch` replaces, so that of two members' changes only one takes effect."""
        if members > 1:
            self._revision = self._etcd.read(HISTORY_KEY)[1]

    def judge_growth(self, *, has_failed: bool) -> None:
        """There is no way back once another member has data: it may become the primary, and acknowledge rows."""
        if self.passes("primary") or any(each.has_data for each in self.others()):
            GROWING.unlink()
        elif has_failed:
            self._go_on_alone()

    def _go_on_alone(self) -> None:
        """Undo the switch to three members. The others have no data, and wait for a primary until the next attempt."""
        with self._lock:
            if self.history is not None:
                say("the server doesn't start under Patroni: going on with one member")
                self._stop()
                stop_at_once(volume.directory_of(self.history), self.history.version)
                self._adopt(replace(self.history, members=1))
            GROWING.unlink()

    def switch(self, history: History, replaced: History | None = None) -> None:
        with self._lock:
            if replaced not in (None, self.history):
                raise Failure("a deployment has replaced the data meanwhile")
            if history.members > 1:
                self._etcd.write(HISTORY_KEY, history.encode(), self._revision)
            self._adopt(history)
        # a member that is asked looks at etcd at once
        if history.members > 1:
            self.others()

    @contextlib.contextmanager
    def paused(self, history: History) -> Iterator[None]:
        """Stop all members, so that this one has every acknowledged row. Without a switch, they go on afterwards."""
        with self._lock:
            if history.members > 1:
                paused = replace(history, paused_by=self.slot)
                self._revision = self._etcd.write(HISTORY_KEY, paused.encode(), self._revision)
                # the standbys first, or one would be promoted
                have_stopped = comes_true(
                    lambda: [each.history for each in self.others()] == [paused] * 2, STOP_SECONDS
                )
                if not have_stopped or not self.passes("primary"):
                    raise Failure("a member has failed during the upgrade: deploy again when all are ready", "version")
            self._stop()
            yield
