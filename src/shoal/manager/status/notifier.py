"""Makes incidents and notifications, and delivers the latter. Two loops, so that a dead receiver holds up nothing."""

from __future__ import annotations

import hashlib
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial

import structlog

from shoal.core.confinement import Confinement
from shoal.core.history.incidents import Sighting, next_sightings, plan_incidents
from shoal.core.settings.swarm import NOTIFY
from shoal.core.status.notifications.formats import TEST, TaskOutput, WebhookRequest, render
from shoal.core.status.notifications.ledger import MISSED, UNSENT, Notification, plan_forgetting, plan_notifications
from shoal.core.status.notifications.settings import after_ns_of, parse_address, parse_addresses, settings_of
from shoal.core.status.survey import SURVEY_LOOP
from shoal.errors import InvalidArgument, ShoalError, Unavailable
from shoal.lib.threads import SURVEY_THREADS
from shoal.lib.units import SECOND_NS
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.status.findings import survey_store
from shoal.manager.status.refusals import MessageRefused, PartlyDelivered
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
# after so many, a message loses the task's output, and later ones may pass it
MAX_REFUSALS = 3
# the age at which a refused message is dropped, if its receiver has accepted a later one
PASSED_LIFETIME_NS = 3600 * SECOND_NS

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
        raise type(error)(f"URL {addresses.index(address) + 1} of {settings.secret_name}: {error.message}") from None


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
    if len(errors) == len(_addresses(view)) and not any(isinstance(error, PartlyDelivered) for error in errors):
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
        # by a notification's id and an address's digest
        self._refusals: Counter[tuple[str, str]] = Counter()
        # by an address's digest, the newest id that it has accepted
        self._newest_ids: dict[str, str] = {}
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
        self._refusals = Counter({key: count for key, count in self._refusals.items() if key[0] in self._accepted})
        unsent_ids.sort(key=lambda id_: (id_ in self._crashed_ids, id_))
        try:
            addresses = _addresses(view)
        except InvalidArgument:
            # the delivery stores the error
            addresses = [""]
        # each receiver has its own queue, so that a dead one holds up no other
        digests = set(map(_digest, addresses))
        done = [(id_, addresses[0], "") for id_ in unsent_ids if self._accepted[id_] >= digests]
        due = [turn for address in addresses for turn in self._turns(unsent_ids, address)]
        secret = view.by_name(Secret, settings.secret_name)
        # with this key, a corrected address is tried at once, and so is a new message behind a refused one
        return {
            (id_, addresses.index(address), settings, secret and secret.meta.version, later_id and unsent_ids[-1]): (
                partial(self._take_turn, id_, address, later_id)
            )
            for id_, address, later_id in done[:1] or due
        }

    def _turns(self, unsent_ids: list[str], address: str) -> Iterator[tuple[str, str, str]]:
        """Yield the messages to try at an address, each with that and with the one to try if it is refused again."""
        digest = _digest(address)
        lacking = [id_ for id_ in unsent_ids if digest not in self._accepted[id_]]
        passed = [id_ for id_ in lacking if self._is_passed(id_, digest)]
        if queue := [id_ for id_ in lacking if id_ not in passed]:
            first, *later = queue
            is_stuck = self._refusals[first, digest] >= MAX_REFUSALS
            yield (
                first,
                address,
                min(later, key=lambda id_: self._refusals[id_, digest], default="") if is_stuck else "",
            )
        yield from ((id_, address, "") for id_ in passed[:1])

    def _is_passed(self, id_: str, digest: str) -> bool:
        return self._refusals[id_, digest] > 0 and id_ < self._newest_ids.get(digest, "")

    async def _take_turn(self, id_: str, address: str, later_id: str) -> None:
        """A later message is tried only right after a refusal, so that a receiver which returns gets all in order."""
        if isinstance(await self._deliver(id_, address), MessageRefused) and later_id:
            await self._deliver(later_id, address)

    async def _deliver(self, id_: str, address: str) -> ShoalError | None:
        """Return the error with which a message stays unsent."""
        # a deposed leader must not send what its successor sends
        await self._store.barrier()
        if (notification := UNSENT.get(self._store.view, id_)) is None:
            return None
        try:
            addresses = _addresses(self._store.view)
            if address in addresses and _digest(address) not in self._accepted.get(id_, ()):
                await self._settle(notification, address)
        except ShoalError as error:
            if error.message != notification.error:
                _log.warning("a notification could not be delivered, will retry", reason=error.message)
                failed = replace(notification, error=error.message)
                await self._store.update(lambda view: [UNSENT.put(view, id_, failed)] if UNSENT.get(view, id_) else [])
            return error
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
        return None

    async def _settle(self, notification: Notification, address: str) -> None:
        """Send a message to one address, and note it unless it must be sent there again. Raises ShoalError then."""
        id_, digest, missed = notification.id, _digest(address), None
        try:
            await self._send(notification, address)
        except PartlyDelivered as error:
            missed = replace(notification, error=error.message)
        except MessageRefused as error:
            is_old = self._store.clock.now_ns() - notification.at_ns >= PASSED_LIFETIME_NS
            if not (is_old and self._is_passed(id_, digest)):
                self._refusals[id_, digest] += 1
                raise
            _log.warning("a notification was dropped, since its receiver takes only others", reason=error.message)
        self._accepted.setdefault(id_, set()).add(digest)
        self._newest_ids[digest] = max(id_, self._newest_ids.get(digest, ""))
        if missed is not None:
            await self._store.update(lambda view: [MISSED.put(view, digest, missed)])
        else:
            await self._forget_missed(keeping=set(_addresses(self._store.view)) - {address})

    async def _forget_missed(self, keeping: Iterable[str] = ()) -> None:
        """End the finding about refused recipients, except for these addresses."""
        if keys := MISSED.all(self._store.view).keys() - set(map(_digest, keeping)):
            await self._store.update(lambda view: [MISSED.remove(view, key) for key in sorted(keys)])

    async def _send(self, notification: Notification, address: str) -> None:
        task, output = self._store.view.get(Task, notification.task_id), TaskOutput()
        may_be_too_long = self._refusals[notification.id, _digest(address)] >= MAX_REFUSALS
        if task is not None and self._read_output is not None and not may_be_too_long:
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
        await self._forget_missed()
