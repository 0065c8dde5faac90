"""The stored state of a service's update."""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Struct
from shoal.model.states import Phase, Verdict

# a slot's number, or for a global service the id of its node
SlotKey = int | str


class UpdateDefaults(StrEnum):
    """The order of a service whose update config names none. Except with Docker's, a failure is rolled back too."""

    DOCKER = ""
    STOP_FIRST = "stop-first"
    START_FIRST = "start-first"


class SlotTrial(Struct):
    """A slot with the candidate that a rollout still watches."""

    place: SlotKey
    verdict: Verdict = Verdict.PENDING
    # the progress deadline counts from here; 0: the slot has no deadline at present
    waiting_since_ns: int = 0
    # the update's delay counts from here; it no longer changes once the slot has passed
    ready_at_ns: int = 0
    # how often the slot has stopped working
    setback_count: int = 0
    # since when its task has had a bad page although the other services work; 0: it hasn't
    bad_page_since_ns: int = 0


class BlamedTask(Struct):
    """The task that has made a rollout fail. `text`: what the rollout's message or cause says after naming it."""

    id: str
    text: str = ""


class EarlierRuns(Struct):
    """How the tasks before a rollout's candidate have behaved; see core/tasks/regular_exits.py."""

    longest_ns: int = 0
    # they end by themselves, instead of running until they are stopped
    end_regularly: bool = False


class Rollout(Struct):
    """The way of one release into the slots of a service. Versions are those of the service's revisions."""

    phase: Phase = Phase.ACCEPTED
    # the candidate's revisions: the one that began the rollout, and the present one after scaling and other edits
    first_version: int = 0
    candidate_version: int = 0
    # what slots get while the candidate is in doubt; 0: nothing has worked before
    stable_version: int = 0
    # earlier revisions that were left before they had become stable
    unproven_versions: tuple[int, ...] = ()
    # a rollback's candidate was stable once, and the rollback hasn't failed
    is_trusted: bool = False
    is_promoted: bool = False
    # the canaries began beside other replicas, so scaling down leaves a slot to the stable release
    spares_a_slot: bool = False
    # see core/orchestrate/spares.py; an attempt starts them only once
    has_started_spares: bool = False
    earlier_runs: EarlierRuns = EarlierRuns()

    trials: tuple[SlotTrial, ...] = ()
    # slots in which a task of the candidate has passed, or has failed; a slot can be in both
    passed: tuple[SlotKey, ...] = ()
    failed: tuple[SlotKey, ...] = ()
    # slots that only a rollback returns to the stable release, since a later one may have changed their data
    committed: tuple[SlotKey, ...] = ()
    # since when restarts of outdated tasks hold the update up while it waits for another service; 0: they don't
    blocked_since_ns: int = 0

    # see `UpdateStatus`
    started_at_ns: int = 0
    completed_at_ns: int = 0
    message: str = ""
    cause: str = ""
    # the task that `cause` names or, without a cause, `message`
    blamed: BlamedTask | None = None
