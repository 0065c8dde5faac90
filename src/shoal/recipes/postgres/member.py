"""The main process of a member: it answers Shoal's checks, the jobs and the other members."""

from __future__ import annotations

import contextlib
import fcntl
import math
import signal
import socket
import threading
import time
import traceback
from collections.abc import Callable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from shoal.recipes.postgres import volume
from shoal.recipes.postgres.changes import is_data_lost, take_step
from shoal.recipes.postgres.disk_watch import ROUND_SECONDS, DiskWatch
from shoal.recipes.postgres.peers import CONTROL_PORT, TIMEOUT_SECONDS, signed, verified
from shoal.recipes.postgres.primary import PrimaryDuties
from shoal.recipes.postgres.probation import Probation
from shoal.recipes.postgres.programs import say
from shoal.recipes.postgres.records import DAY_SECONDS, Failure, Order, Report, Wish
from shoal.recipes.postgres.serving import Serving
from shoal.recipes.postgres.space import free_bytes, size_bytes
from shoal.recipes.postgres.storage.archive import RivalWriter
from shoal.recipes.postgres.task import Task

SERVER_PERIOD_SECONDS, DUTIES_PERIOD_SECONDS, CARE_PERIOD_SECONDS = 1, 2, 5
MEASURE_PERIOD_SECONDS = RECOVERY_RETRY_SECONDS = 60
MAX_ORDER_BYTES = 1 << 16


class Member:
    def __init__(self, task: Task) -> None:
        self.task = task
        self.serving = Serving(task, int(socket.gethostname().rpartition("-")[2]))
        self._probation = Probation(task, self.serving)
        self._ending = threading.Event()
        self._changing = threading.Lock()
        self._outcome = "", Failure("")
        self._complaints: dict[Callable[[], None], str] = {}
        self._data_bytes = 0
        self._recovery_due_at, self._recovery_delay_seconds = 0.0, RECOVERY_RETRY_SECONDS

    def run(self) -> None:
        signal.signal(signal.SIGTERM, lambda *_: self._ending.set())
        with (volume.VOLUME / "lock").open("a") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Failure("another member runs on this volume") from None
            volume.remove(volume.SCRATCH)
            _in_background(_control_server(self).serve_forever)
            _in_background(lambda: self._repeat(PrimaryDuties(self.task, self.serving).tend, DUTIES_PERIOD_SECONDS))
            _in_background(lambda: self._repeat(self._care, CARE_PERIOD_SECONDS))
            _in_background(lambda: self._repeat(self.measure, MEASURE_PERIOD_SECONDS))
            disk = DiskWatch(self.serving)
            _in_background(disk.keep_probing)
            _in_background(lambda: self._repeat(disk.judge, ROUND_SECONDS))
            self._repeat(self.keep_serving, SERVER_PERIOD_SECONDS)
            self.serving.shut_down()

    def keep_serving(self) -> None:
        try:
            self.serving.reconcile()
        finally:
            self._probation.judge()

    def _repeat(self, work: Callable[[], None], period_seconds: float) -> None:
        while not self._ending.is_set():
            complaint = str(_failure_of(work))
            if complaint not in ("", self._complaints.get(work)):
                say(complaint)
            self._complaints[work] = complaint
            self._ending.wait(period_seconds)

    def _care(self) -> None:
        history = self.serving.history
        if not volume.has_data(history):
            self._recover()
        elif history is not None and self.serving.is_running:
            if history.members > 1:
                self.serving.patroni.tend(history)
            if self.serving.passes("readiness") and not self._changing.locked():
                volume.remove_left_histories(history, DAY_SECONDS)

    def measure(self) -> None:
        if history := self.serving.history:
            self._data_bytes = size_bytes(volume.directory_of(history))

    def _recover(self) -> None:
        """Restore the archive if no member has data. Only a deployment creates an empty database."""
        if self.serving.slot != 1 or self._changing.locked() or time.monotonic() < self._recovery_due_at:
            return
        latest = self.task.archive.latest()
        if latest is None or latest.generation < self.task.settings.volume_import:
            return
        if is_data_lost(self.serving, latest.members):
            self._recovery_due_at = time.monotonic() + self._recovery_delay_seconds
            self._recovery_delay_seconds *= 2
            wish = Wish(version=latest.version, members=latest.members, generation=latest.generation)
            self.take(Order(f"recovery at {time.time()}", wish.encode()))

    def take(self, order: Order) -> None:
        """Begin an order unless it is done, or another is under way."""
        if order.id != self._outcome[0] and self._changing.acquire(blocking=False):
            _in_background(lambda: self._carry_out(order))

    def _carry_out(self, order: Order) -> None:
        failure = _failure_of(lambda: take_step(self.task, self.serving, Wish.decode(order.encoded_wish)))
        if isinstance(failure, RivalWriter):
            # or this member would take over as soon as the other database restarts
            self._recovery_due_at = math.inf
        self._outcome = order.id, failure
        self._changing.release()
        if str(failure):
            say(str(failure))

    def report(self) -> Report:
        is_busy = self._changing.locked()
        (order_id, failure), history = self._outcome, self.serving.history
        return Report(
            slot=self.serving.slot,
            fingerprint=self.task.fingerprint,
            encoded_history=history.encode() if history else "",
            has_data=volume.has_data(history),
            is_ready=self.serving.passes("readiness"),
            is_primary=self.serving.passes("primary"),
            is_busy=is_busy,
            waits_because=self._complaints.get(self.keep_serving, ""),
            order_id=order_id,
            failure=str(failure),
            option=failure.option,
            free_bytes=free_bytes(),
            data_bytes=self._data_bytes,
        )


def _in_background(work: Callable[[], None]) -> None:
    threading.Thread(target=work, daemon=True).start()


def _failure_of(work: Callable[[], None]) -> Failure:
    """Return a failure without a text if the work succeeds. No error of a side duty may end the database."""
    try:
        work()
    except Failure as failure:
        return failure
    except OSError as error:
        return Failure(str(error))
    except Exception:
        return Failure(traceback.format_exc())
    return Failure("")


def _control_server(member: Member) -> ThreadingTCPServer:
    class Handler(BaseHTTPRequestHandler):
        timeout = TIMEOUT_SECONDS

        def do_GET(self) -> None:
            passes = member.serving.passes("primary" if self.path == "/primary" else "readiness")
            self._answer(HTTPStatus.OK if passes else HTTPStatus.SERVICE_UNAVAILABLE)

        def do_POST(self) -> None:
            length = self.headers.get("Content-Length", "")
            text = verified(
                member.task, self.rfile.read(min(int(length), MAX_ORDER_BYTES) if length.isdecimal() else 0)
            )
            if text is None:
                self._answer(HTTPStatus.FORBIDDEN)
                return
            # only jobs ask, and members that change something or are in trouble
            member.serving.expect_change()
            if text:
                member.take(Order.decode(text))
            self._answer(HTTPStatus.OK, signed(member.task, member.report().encode()))

        def _answer(self, status: HTTPStatus, body: bytes = b"") -> None:
            with contextlib.suppress(ConnectionError):
                self.send_response_only(status)
                self.end_headers()
                self.wfile.write(body)

    server = ThreadingTCPServer(("", CONTROL_PORT), Handler)
    server.daemon_threads = True
    return server
