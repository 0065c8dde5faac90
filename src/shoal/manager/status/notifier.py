"""Makes incidents and notifications, and delivers the latter. Two loops, so that a dead receiver holds up nothing."""

from __future__ import annotations

import hashlib
import time
from collections import deque
from collections.abc import Awaitable, Callable, Hashable, Sequence
from functools import partial

import structlog

from shoal.core.confinement import Confinement
from shoal.core.history.incidents import Sighting, next_sightings, plan_incidents
from shoal.core.settings.swarm import NOTIFY
from shoal.core.status.notifications.formats import TEST, TaskOutput, WebhookRequest, render
from shoal.core.status.notifications.ledger import UNSENT, Notification, plan_forgetting, plan_notifications
from shoal.core.status.notifications.settings import after_ns_of, parse_address, parse_addresses, settings_of
from shoal.core.status.survey import SURVEY_LOOP
from shoal.errors import InvalidArgument, ShoalError, Unavailable
from shoal.lib.threads import SURVEY_THREADS
from shoal.lib.units import SECOND_NS
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.status.findings import survey_store
from shoal.model.base import replace
from shoal.model.objects import Secret, Task
from shoal.model.status.finding import Finding
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# A survey reads all tasks. One follows each burst of changes, but takes at most a small share of the processor.
MIN_PAUSE_SECONDS = 0.5
# if only the history waits for it
UNNOTIFIED_PAUSE_SECONDS = 5.0
PAUSE_FACTOR = 200
# without changes, only waiting times end
IDLE_SECONDS = 15.0
MAX_RETRY_SECONDS = 60.0

Post = Callable[[str, WebhookRequest], Awaitable[None]]
ReadOutput = Callable[[Task], Awaitable[TaskOutput]]


def address_in(view: View, secret_name: str) -> str:
    """Return the URL in a secret. Raises InvalidArgument."""
    secret = view.by_name(Secret, secret_name)
    return parse_address(secret_name, secret.spec.data if secret is not None else b"")


def _addresses(view: View) -> list[str]:
    """Return the URLs to notify. Raises InvalidArgument."""
    settings = settings_of(view.cluster())
    if settings is None:
        raise InvalidArgument(f"nobody is notified: set {NOTIFY} with `shoal swarm update --notify FORMAT:SECRET`")
    secret = view.by_name(Secret, settings.secret_name)
    return parse_addresses(settings.format, settings.secret_name, secret.spec.data if secret is not None else b"")


async def send_to(address: str, view: View, post: Post, notification: Notification, log: Sequence[str] = ()) -> None:
    """`log` is only sent if the swarm asks for logs. Raises ShoalError."""
    cluster = view.cluster()
    settings = settings_of(cluster)
    if cluster is None or settings is None:
        return
    try:
        await post(address, render(settings.format, notification, cluster.id, log if settings.sends_logs else ()))
    except Unavailable as error:
        addresses = _addresses(view)
        if len(addresses) == 1 or address not in addresses:
            raise
        raise Unavailable(f"URL {addresses.index(address) + 1} of {settings.secret_name}: {error.message}") from None


def _digest(address: str) -> str:
    return hashlib.sha256(address.encode()).hexdigest()[:16]


async def _errors_of_sending(view: View, post: Post, notification: Notification) -> list[ShoalError]:
    errors = []
    for address in _addresses(view):
        try:
            await send_to(address, view, post, notification)
        except ShoalError as error:
            errors.append(error)
    return errors


async def send(view: View, post: Post, notification: Notification) -> None:
    """Send what can't be stored. Raises ShoalError only if nobody has it, since a retry goes to all receivers."""
    errors = await _errors_of_sending(view, post, notification)
    if len(errors) == len(_addresses(view)):
        raise errors[0]


class Notifier:
    """Surveys the swarm after its changes.

    Args:
        store: has the settings, the alerts and the unsent notifications.
        post: sends a request to an address. Raises ShoalError.
        read_output: asks a node what a task has printed.
    """

    def __init__(self, store: Store, post: Post, read_output: ReadOutput | None = None) -> None:
        self._read_output = read_output
        self._store = store
        self._post = post
        # by a notification's id, the digests of the addresses that have accepted it, even if the store lacks that
        self._accepted: dict[str, set[str]] = {}
        # those that have raised an unexpected error, and so let the later ones pass
        self._crashed_ids: set[str] = set()
        self._pause_seconds = MIN_PAUSE_SECONDS
        self._sightings: dict[str, Sighting] = {}
        self._surveyed: tuple[list[Finding], Confinement] = [], Confinement()
        self._costs_seconds = deque([0.0], maxlen=2)
        self.alerts = Reconciler(
            SURVEY_LOOP,
            store,
            store.clock,
            kinds=(),
            plan=all_at_once(self._plan),
            prepare=self._survey,
            is_atomic=True,
            # neither a busy host nor one slow survey may delay the next alarm
            rest_seconds=lambda _seconds: max(self._pause_seconds, min(self._costs_seconds) * PAUSE_FACTOR),
        )
        work = BackgroundWork(self._wanted, cancels=False, max_at_once=1, retry_seconds=(1.0, MAX_RETRY_SECONDS))
        self.delivery = Reconciler(
            "notifications", store, store.clock, ("record", "cluster", "secret"), background=work
        )

    async def _survey(self, now_ns: int) -> None:
        clock, confinement = self._store.clock, Confinement()
        begun, wall_ns = clock.monotonic(), clock.wall_ns()

        def survey(view: View) -> tuple[list[Finding], float]:
            before_seconds = time.thread_time()
            findings = survey_store(view, now_ns, wall_ns=wall_ns, confinement=confinement)
            return findings, time.thread_time() - before_seconds

        findings, used_seconds = await self._store.view.examine(survey, threads=SURVEY_THREADS)
        self._surveyed = findings, confinement
        self._costs_seconds.append(min(clock.monotonic() - begun, used_seconds))

    def _plan(self, view: View, now_ns: int) -> ReconcileResult:
        """Keep the incidents and the ledger in line with the findings."""
        settings, clock = settings_of(view.cluster()), self._store.clock
        after_ns = after_ns_of(view.cluster())
        idle_seconds, self._pause_seconds = min(IDLE_SECONDS, after_ns / 4e9), MIN_PAUSE_SECONDS
        if settings is None:
            self._pause_seconds = min(max(idle_seconds, MIN_PAUSE_SECONDS), UNNOTIFIED_PAUSE_SECONDS)
            idle_seconds *= 2
        findings, confinement = self._surveyed
        actions = (
            plan_notifications(view, findings, int(after_ns * clock.speed()), now_ns)
            if settings
            else plan_forgetting(view)
        )
        with confinement.to("incidents"):
            self._sightings = next_sightings(view, self._sightings, findings, now_ns)
            actions += plan_incidents(view, self._sightings, now_ns)
        due_seconds = ((each.due_ns - now_ns) / SECOND_NS for each in self._sightings.values() if each.due_ns > now_ns)
        return ReconcileResult(
            actions=actions, wake_in_seconds=min((idle_seconds, *due_seconds)), errors=confinement.errors
        )

    def _wanted(self, view: View) -> dict[Hashable, Work]:
        unsent_ids = [UNSENT.key_of(record) for record in view.records(UNSENT.topic)]
        if not unsent_ids or (settings := settings_of(view.cluster())) is None:
            return {}
        self._crashed_ids.intersection_update(unsent_ids)
        self._accepted = {
            id_: {*self._accepted.get(id_, ()), *each.accepted_by} for id_, each in UNSENT.all(view).items()
        }
        unsent_ids.sort(key=lambda id_: (id_ in self._crashed_ids, id_))
        try:
            addresses = _addresses(view)
        except InvalidArgument:
            # the delivery stores the error
            addresses = [""]
        # each receiver has its own queue, so that a dead one holds up no other
        done = [(id_, addresses[0]) for id_ in unsent_ids if self._accepted[id_].issuperset(map(_digest, addresses))]
        due: list[tuple[str, str]] = []
        for address in addresses:
            due += [(id_, address) for id_ in unsent_ids if _digest(address) not in self._accepted[id_]][:1]
        secret = view.by_name(Secret, settings.secret_name)
        # with this key, a corrected address is tried at once
        return {
            (id_, addresses.index(address), settings, secret and secret.meta.version): partial(
                self._deliver, id_, address
            )
            for id_, address in done[:1] or due
        }

    async def _deliver(self, id_: str, address: str) -> None:
        # a deposed leader must not send what its successor sends
        await self._store.barrier()
        if (notification := UNSENT.get(self._store.view, id_)) is None:
            return
        try:
            addresses = _addresses(self._store.view)
            if address in addresses and _digest(address) not in self._accepted.get(id_, ()):
                await self._send(notification, address)
                self._accepted.setdefault(id_, set()).add(_digest(address))
        except ShoalError as error:
            if error.message != notification.error:
                _log.warning("a notification could not be delivered, will retry", reason=error.message)
                failed = replace(notification, error=error.message)
                await self._store.update(lambda view: [UNSENT.put(view, id_, failed)] if UNSENT.get(view, id_) else [])
            return
        except Exception:
            self._crashed_ids.add(id_)
            raise
        accepted = self._accepted.get(id_, set())
        if accepted.issuperset(map(_digest, addresses)):
            await self._store.update(lambda view: [UNSENT.remove(view, id_)])
        else:
            # or each new leader would repeat the whole queue to the receivers that work
            partly = replace(notification, accepted_by=tuple(sorted(accepted)))
            await self._store.update(lambda view: [UNSENT.put(view, id_, partly)] if UNSENT.get(view, id_) else [])

    async def _send(self, notification: Notification, address: str) -> None:
        task, output = self._store.view.get(Task, notification.task_id), TaskOutput()
        if task is not None and self._read_output is not None:
            output = await self._read_output(task)
        with_output = replace(notification, text=output.added_to(notification.text))
        await send_to(address, self._store.view, self._post, with_output, output.log)

    async def send_test(self) -> None:
        """Send a message that says nothing but that messages arrive. Raises InvalidArgument, Unavailable."""
        now_ns = self._store.clock.now_ns()
        text = "notifications of this swarm arrive here"
        test = Notification(id=f"{now_ns:020d}", state=TEST, kind=TEST, subject="swarm", text=text, at_ns=now_ns)
        if errors := await _errors_of_sending(self._store.view, self._post, test):
            raise Unavailable("; ".join(error.message for error in errors))
