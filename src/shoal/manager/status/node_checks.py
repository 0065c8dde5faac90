"""Has the nodes check themselves, and stores what changes (rules: core/status/reports.py and requests.py)."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass
from functools import partial

from shoal.core.confinement import Confinement
from shoal.core.history.absences import plan_absences
from shoal.core.history.failed_requests import plan_request_incidents
from shoal.core.history.records import ABSENCES
from shoal.core.paths.reports import PATH_REPORTS, failing_paths
from shoal.core.status.bypassed_gateways import Bypasses, next_bypasses, routes_served_elsewhere
from shoal.core.status.notifications.waits import waits_of
from shoal.core.status.reports import NODE_PROBLEMS, meaningful, plan_report, stored_problems
from shoal.core.status.requests import (
    FAILING_ROUTES,
    SLOW_ROUTES,
    SLOW_SHARE,
    next_streaks,
    plan_failing_routes,
    plan_slow_routes,
    slow_counts,
    stored_streaks,
    unknown_routes,
)
from shoal.lib.units import SECOND_NS
from shoal.manager.background_work import BackgroundWork
from shoal.manager.reconciler import Reconciler
from shoal.manager.sessions.monitoring import NodeLinks
from shoal.model.actions import Action
from shoal.model.monitoring import CheckNode, FromNode, NodeChecked, Problem, RouteCount
from shoal.model.objects import Record
from shoal.model.status.incidents import Absence
from shoal.model.status.kinds import UNCHECKED
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View

# a round is stored when all nodes have answered, or after this time; later answers count in the next
ROUND_SECONDS = 3.0
# while something fails, so that a repair shows soon
TROUBLED_PAUSE_SECONDS = 3.0
# keeps the share of the leader's processor the same in large swarms
PAUSE_PER_NODE_SECONDS = 0.25
MAX_ASKED_AT_ONCE = 20
SILENT_SECONDS = 20.0
MAX_ACTIONS = 100


@dataclass
class _Answers:
    """The last two answers in a node's session. `asked_at`: since when it owes one."""

    last: tuple[Problem, ...] | None = None
    before: tuple[Problem, ...] = ()
    asked_at: float | None = None
    absences: tuple[Absence, ...] = ()


def _sets_pace(change: Change) -> bool:
    changed = change.new or change.old
    return not isinstance(changed, Record) or changed.topic == PATH_REPORTS.topic


class NodeChecks:
    """A listener of `NodeLinks`."""

    def __init__(self, store: Store, links: NodeLinks) -> None:
        self._store = store
        self._links = links
        self._answers: dict[str, _Answers] = {}
        self._counts: dict[str, list[RouteCount]] = {}
        self._last_counts: dict[str, list[RouteCount]] = {}
        self._bypasses: Bypasses = {}
        self._streaks = stored_streaks(store.view, store.clock.now_ns())
        self._slow_streaks = stored_streaks(store.view, store.clock.now_ns(), SLOW_ROUTES)
        self._awaited: set[str] = set()
        self._all_answered = asyncio.Event()
        # with this key, a new period applies at once, and a path that has just failed is checked at once
        work = BackgroundWork(lambda view: {(waits_of(view).check_ns, bool(failing_paths(view))): self._check})
        self.loop = Reconciler(
            "node checks", store, store.clock, ("cluster", "record"), only=_sets_pace, background=work
        )

    def on_session_opened(self, node_id: str) -> None:
        node = self._store.view.node(node_id)
        self._answers.pop(node_id, None)
        if node is not None:
            self._answers[node_id] = _Answers()

    def handle(self, node_id: str, message: FromNode) -> None:
        answers = self._answers.get(node_id)
        if isinstance(message, NodeChecked) and answers is not None and answers.asked_at is not None:
            self._answers[node_id] = _Answers(
                meaningful(self._store.view, message.problems), answers.last or (), absences=message.absences
            )
            self._counts.setdefault(node_id, []).extend(message.routes)
            self._awaited.discard(node_id)
            if not self._awaited:
                self._all_answered.set()

    async def _check(self) -> float:
        store = self._store
        if self._answers:
            await self._ask()
            counts_by_node, self._counts = self._counts, {}
            counts = [each for of_node in counts_by_node.values() for each in of_node]
            confinement, clock = Confinement(), store.clock
            with confinement.to("routes"):
                self._last_counts |= counts_by_node
                unknown = unknown_routes(store.view, self._last_counts, counts_by_node)
                self._streaks = next_streaks(
                    store.view, self._streaks, counts, clock.now_ns(), clock.speed(), unknown=unknown
                )
                self._slow_streaks = next_streaks(
                    store.view, self._slow_streaks, slow_counts(counts), clock.now_ns(), clock.speed(), SLOW_SHARE
                )
                self._bypasses = next_bypasses(store.view, self._bypasses, counts_by_node, clock.monotonic())
            self.loop.failures.set_confined("streaks", confinement.errors)
        await store.update(self._plan)
        return self._pause_seconds()

    def _pause_seconds(self) -> float:
        view = self._store.view
        seconds = waits_of(view).check_ns / SECOND_NS
        problems = (each for node_id in self._answers for each in stored_problems(view, node_id))
        if view.records(FAILING_ROUTES.topic) or failing_paths(view) or any(not each.is_risk for each in problems):
            seconds = min(seconds, TROUBLED_PAUSE_SECONDS)
        return max(seconds, len(self._answers) * PAUSE_PER_NODE_SECONDS)

    async def _ask(self) -> None:
        self._answers = {each: self._answers[each] for each in self._links.node_ids() if each in self._answers}
        node_ids = list(self._answers)
        for start in range(0, len(node_ids), MAX_ASKED_AT_ONCE):
            self._awaited.clear()
            self._all_answered.clear()
            for node_id in node_ids[start : start + MAX_ASKED_AT_ONCE]:
                if (answers := self._answers.get(node_id)) is not None:
                    now_seconds = self._store.clock.monotonic()
                    answers.asked_at = answers.asked_at or now_seconds
                    question = CheckNode(served_elsewhere=routes_served_elsewhere(self._bypasses, node_id, now_seconds))
                    self._awaited.add(node_id)
                    self._links.begin(node_id, partial(self._links.send, node_id, question))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(ROUND_SECONDS):
                    await self._all_answered.wait()

    def _plan(self, view: View) -> list[Action]:
        now_ns, silent_before = self._store.clock.now_ns(), self._store.clock.monotonic() - SILENT_SECONDS
        checked = {node.id for node in view.nodes()}
        actions = [NODE_PROBLEMS.remove(view, node_id) for node_id in NODE_PROBLEMS.all(view) if node_id not in checked]
        reporters = map(ABSENCES.key_of, view.records(ABSENCES.topic))
        actions += [ABSENCES.remove(view, node_id) for node_id in reporters if view.node(node_id) is None]
        confinement = Confinement()
        for node_id, answers in self._answers.items():
            if node_id not in checked:
                continue
            with confinement.to(node_id):
                actions += plan_absences(view, node_id, answers.absences)
                if answers.asked_at is not None and answers.asked_at < silent_before:
                    problems = (*stored_problems(view, node_id), Problem(kind=UNCHECKED))
                    actions += plan_report(view, node_id, problems, problems, now_ns)
                elif answers.last is not None:
                    actions += plan_report(view, node_id, answers.last, answers.before, now_ns)
        with confinement.to("routes"):
            actions += plan_failing_routes(view, self._streaks, now_ns)
            actions += plan_slow_routes(view, self._slow_streaks)
            actions += plan_request_incidents(view, self._streaks)
        self.loop.failures.set_confined("reports", confinement.errors)
        return actions[:MAX_ACTIONS]
