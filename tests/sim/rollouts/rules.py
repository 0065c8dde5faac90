"""What must hold for every release. It imports nothing of Shoal, and sees only what a client could."""

from __future__ import annotations

from typing import NamedTuple

from tests.sim.rollouts.configurations import Configuration

RULES = {
    "trial-limits": "a release that hasn't passed or been promoted gets no more slots or traffic than its trial allows",
    "last-task-stays": "with start-first, the last working task is stopped only if a person asked for none",
    "completed-works": "completed means that every slot runs the release, and that it works",
    "good-completes": "in a calm swarm, a good release completes without an operator",
    "bad-is-undone": "in a calm swarm, a bad release is undone or reported without an operator",
    "edits-keep-the-phase": "scaling and labels change no phase",
    "history-decides-nothing": "the limit on task history changes no decision",
}
UNDER_WAY = ("updating", "promoted", "rollback_started")
UNPROMOTED = ("awaited", "held")
COMPLETED = ("completed", "rollback_completed")


class Broken(Exception):
    """The arguments are a rule and what has happened."""


def check(rule: str, holds: object, what: str) -> None:
    if not holds:
        raise Broken(rule, what)


class Replica(NamedTuple):
    """A task that should run. `is_reachable`: its node isn't down."""

    place: int | str
    release: str
    is_ready: bool
    is_reachable: bool
    is_withheld: bool

    @property
    def serves(self) -> bool:
        return self.is_ready and self.is_reachable and not self.is_withheld


class Sight(NamedTuple):
    """A service at one moment. `state`: that of its update, or of its promotion. `size`: the slots that can run."""

    release: str
    state: str
    size: int
    replicas: tuple[Replica, ...]

    @property
    def serving(self) -> set[str]:
        return {each.release for each in self.replicas if each.serves}

    def without_withheld(self) -> Sight:
        return self._replace(replicas=tuple(each for each in self.replicas if not each.is_withheld))

    def places_of(self, release: str) -> set[int | str]:
        return {each.place for each in self.replicas if each.release == release}


class Ledger(NamedTuple):
    """What the rules remember.

    `lasted`: the releases of which a task has worked for a monitoring period. `approved`: those that may spread.
    `is_troubled`: a task or a node has failed. `has_canary_failed`: since the wait for the promotion began.
    """

    lasted: frozenset[str] = frozenset("A")
    approved: frozenset[str] = frozenset("A")
    is_troubled: bool = False
    has_canary_failed: bool = False

    def approving(self, release: str) -> Ledger:
        return self._replace(approved=self.approved | {release})


def after_period(configuration: Configuration, ledger: Ledger, sight: Sight) -> Ledger:
    # a task on a silent node goes on working
    lasted = ledger.lasted | {each.release for each in sight.replicas if each.is_ready}
    return ledger._replace(lasted=lasted, approved=ledger.approved | (set() if configuration.has_canary else lasted))


def after_failure(ledger: Ledger, sight: Sight, release: str) -> Ledger:
    is_canary = sight.state in UNPROMOTED and release == sight.release
    return ledger._replace(is_troubled=True, has_canary_failed=ledger.has_canary_failed or is_canary)


def judge_edit(before: Sight, after: Sight) -> None:
    # as in Docker, any change clears the status of a finished update
    is_kept = after.state == before.state or (before.state in COMPLETED and not after.state)
    check("edits-keep-the-phase", is_kept, f"{before.state} has become {after.state or 'nothing'}")


def judge_plan(configuration: Configuration, ledger: Ledger, before: Sight, after: Sight) -> Ledger:
    """Judge what one plan has done by itself."""
    if before.state in UNPROMOTED and after.state == "promoted":
        is_due = configuration.strategy == "timed-canary" and after.release in before.serving & ledger.lasted
        check("trial-limits", is_due and not ledger.has_canary_failed, "a canary is promoted that hasn't worked")
        ledger = ledger.approving(after.release)
    if after.release != before.release:
        check("bad-is-undone", after.release in ledger.approved, f"the rollback returns to {after.release}")
    if after.release not in ledger.approved:
        _judge_spread(configuration, ledger, before, after)
    if configuration.starts_first and before.serving and after.size:
        check("last-task-stays", after.serving, "no task is left that works")
    if after.state in COMPLETED and before.state != after.state:
        working = {each.place for each in after.replicas if each.serves and each.release == after.release}
        is_whole = len(working) >= after.size and after.serving <= {after.release}
        check("completed-works", is_whole and after.release in ledger.approved, f"it works in {working or 'no slot'}")
    return ledger if {before.state, after.state} <= {*UNPROMOTED} else ledger._replace(has_canary_failed=False)


def _judge_spread(configuration: Configuration, ledger: Ledger, before: Sight, after: Sight) -> None:
    release = after.release
    # members have data, so the highest slots go, whichever release they have
    may_choose = after.size and configuration.kind != "quorum"
    if may_choose and after.state in ("paused", *UNPROMOTED) and before.serving & ledger.approved:
        is_own_slot = {each.place for each in before.replicas} == {each.place for each in after.replicas}
        check("trial-limits", after.serving != {release} or is_own_slot, f"scaling leaves all traffic to {release}")
    if configuration.strategy == "blue-green":
        is_withheld = all(each.is_withheld for each in after.replicas if each.release == release)
        check("trial-limits", is_withheld, f"{release} gets traffic")
        return
    if configuration.strategy == "defaults":
        before, after = before.without_withheld(), after.without_withheld()
    goes_on = configuration.action == "continue" and ledger.is_troubled and not configuration.has_canary
    if after.places_of(release) - before.places_of(release) and not goes_on:
        places = {each.place for each in after.replicas if each.release == release and each.is_reachable}
        check("trial-limits", len(places) <= 1, f"{release} gets the slots {sorted(places)}")


def judge_end(configuration: Configuration, ledger: Ledger, sight: Sight, is_whole: bool) -> None:
    """Judge a state that a calm swarm never leaves, or keeps returning to. `is_whole`: no node is down."""
    what = f"{sight.release} stays {sight.state or 'without a status'}"
    if configuration.strategy == "defaults" and sight.state not in UNDER_WAY:
        check("completed-works", sight == sight.without_withheld(), "a spare task is left over")
    is_shrinking = len({each.place for each in sight.replicas}) > sight.size
    if not sight.size or (configuration.kind == "quorum" and (is_shrinking or not is_whole)):
        # members wait for their majority without a deadline, and a finding says so
        return
    if sight.state in UNPROMOTED and not any(
        each.is_reachable and each.release == sight.release for each in sight.replicas
    ):
        # scaling or a lost node has left no canary, so a person decides
        return
    if sight.release == "B" and configuration.flaw != "none":
        is_reported = sight.state in ("paused", "held") and configuration.action != "rollback"
        check("bad-is-undone", is_reported or sight.state == "rollback_paused", what)
        return
    check("good-completes", sight.state not in UNDER_WAY, what)
    if sight.state == "awaited":
        check("good-completes", configuration.strategy == "canary", what)
    elif not ledger.is_troubled:
        check("good-completes", sight.state in (*COMPLETED, "") and sight.serving == {sight.release}, what)
