"""Makes notifications and delivers them. Two loops, so that a dead receiver holds up nothing."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence

import structlog

from shoal.core.status.notifications.formats import TEST, TaskOutput, WebhookRequest, render
from shoal.core.status.notifications.ledger import UNSENT, Notification, plan_forgetting, plan_notifications
from shoal.core.status.notifications.settings import NOTIFY, parse_address, settings_of
from shoal.errors import InvalidArgument, NotLeader, ShoalError
from shoal.lib.backoff import Backoff
from shoal.manager.status.findings import survey_store
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.objects import Secret, Task
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# A survey reads all tasks. One follows each burst of changes, but takes at most a small share of the processor.
MIN_PAUSE_SECONDS = 0.5
PAUSE_FACTOR = 200
# without changes, only waiting times end
IDLE_SECONDS = 15.0
MAX_RETRY_SECONDS = 60.0
WRITE_RETRY_SECONDS = 0.2

Post = Callable[[str, WebhookRequest], Awaitable[None]]
ReadOutput = Callable[[Task], Awaitable[TaskOutput]]


def address_in(view: View, secret_name: str) -> str:
    """Return the URL in a secret. Raises InvalidArgument."""
    secret = view.by_name(Secret, secret_name)
    return parse_address(secret_name, secret.spec.data if secret is not None else b"")


async def send(view: View, post: Post, notification: Notification, log: Sequence[str] = ()) -> None:
    """Send a notification to the swarm's webhook, with `log` only if the swarm asks for logs. Raises ShoalError."""
    cluster = view.cluster()
    settings = settings_of(cluster)
    if cluster is None or settings is None:
        raise InvalidArgument(f"nobody is notified: set {NOTIFY} with `shoal swarm update --notify FORMAT:SECRET`")
    request = render(settings.format, notification, cluster.id, log if settings.sends_logs else ())
    await post(address_in(view, settings.secret_name), request)


class Notifier:
    """Waits for a change of the swarm's settings as long as nobody is to be notified.

    Args:
        store: has the settings, the alerts and the unsent notifications.
        post: sends a request to an address. Raises ShoalError.
        read_output: asks a node what a task has printed.
    """

    def __init__(self, store: Store, post: Post, read_output: ReadOutput | None = None) -> None:
        self._read_output = read_output
        # when the first survey began that has yet to be completed and stored
        self._unfinished_since: float | None = None
        self._store = store
        self._post = post
        self._has_news = asyncio.Event()
        # accepted by the receiver, but perhaps still in the store
        self._delivered_id = ""

    @property
    def unwatched_seconds(self) -> float:
        """For how long surveys have failed, or their results couldn't be stored."""
        return 0.0 if self._unfinished_since is None else self._store.clock.monotonic() - self._unfinished_since

    async def watch(self) -> None:
        """Keep the ledger in line with the findings."""
        last_cost_seconds = 0.0
        while True:
            follower = self._store.follow()
            settings = settings_of(self._store.view.cluster())
            begun, used_seconds = self._store.clock.monotonic(), time.thread_time()
            self._unfinished_since = self._unfinished_since or begun
            actions = self._plan(self._store.view)
            # neither a busy host nor one slow survey may delay the next alarm
            cost_seconds = min(self._store.clock.monotonic() - begun, time.thread_time() - used_seconds)
            pause_seconds = max(MIN_PAUSE_SECONDS, min(cost_seconds, last_cost_seconds) * PAUSE_FACTOR)
            last_cost_seconds = cost_seconds
            if not actions or await self._write(self._plan):
                self._unfinished_since = None
            if self._store.view.records(UNSENT.topic):
                self._has_news.set()
            if settings is None and not actions:
                await self._store.follow("cluster").wait()
                continue
            await asyncio.sleep(pause_seconds)
            if settings is not None and not actions:
                await follower.wait(min(IDLE_SECONDS, settings.after_ns / 4e9))

    def _plan(self, view: View) -> Sequence[Action]:
        settings, now_ns = settings_of(view.cluster()), self._store.clock.now_ns()
        if settings is None:
            return plan_forgetting(view)
        alerts = survey_store(view, now_ns, wall_ns=self._store.clock.wall_ns())
        return plan_notifications(view, alerts, int(settings.after_ns * self._store.clock.speed()), now_ns)

    async def _write(self, plan: Callable[[View], Sequence[Action]]) -> bool:
        try:
            await self._store.update(plan)
        except NotLeader:
            raise
        except ShoalError as error:
            _log.info("notifications could not be written, will retry", reason=error.message)
            await asyncio.sleep(WRITE_RETRY_SECONDS)
            return False
        return True

    async def deliver(self) -> None:
        """Send the notifications one by one, in their order."""
        backoff = Backoff(first_seconds=1.0, max_seconds=MAX_RETRY_SECONDS)
        while True:
            if not self._store.view.records(UNSENT.topic):
                self._has_news.clear()
                await self._has_news.wait()
            elif await self._deliver_first():
                backoff.reset()
            else:
                # a corrected address is tried at once
                await self._store.follow("cluster", "secret").wait(backoff.next_delay_seconds())

    async def _deliver_first(self) -> bool:
        try:
            # a deposed leader must not send what its successor sends
            await self._store.barrier()
        except ShoalError:
            return False
        unsent = UNSENT.all(self._store.view)
        if not unsent:
            return True
        notification = unsent.get(self._delivered_id) or unsent[min(unsent)]
        try:
            if notification.id != self._delivered_id:
                await self._send(notification)
        except ShoalError as error:
            await self._note_failure(notification, error.message)
            return False
        self._delivered_id = notification.id
        await self._write(lambda view: [UNSENT.remove(view, notification.id)])
        return True

    async def _note_failure(self, notification: Notification, reason: str) -> None:
        if reason == notification.error:
            return
        _log.warning("a notification could not be delivered, will retry", reason=reason)
        failed = replace(notification, error=reason)
        with contextlib.suppress(NotLeader):
            await self._write(lambda view: [UNSENT.put(view, failed.id, failed)] if UNSENT.get(view, failed.id) else [])

    async def _send(self, notification: Notification) -> None:
        task, output = self._store.view.get(Task, notification.task_id), TaskOutput()
        if task is not None and self._read_output is not None:
            output = await self._read_output(task)
        await send(
            self._store.view, self._post, replace(notification, text=output.added_to(notification.text)), output.log
        )

    async def send_test(self) -> None:
        """Send a message that says nothing but that messages arrive. Raises InvalidArgument, Unavailable."""
        now_ns = self._store.clock.now_ns()
        text = "notifications of this swarm arrive here"
        await self._send(
            Notification(id=f"{now_ns:020d}", state=TEST, kind=TEST, subject="swarm", text=text, at_ns=now_ns)
        )
