"""The phases of a rollout: the table of transitions, and Docker's `UpdateStatus` as a view of them.

The view is stored beside the rollout, because Docker's API and the events show it.
"""

from __future__ import annotations

from enum import StrEnum

from shoal.core.services.defaults import update_config
from shoal.core.settings.service import BLUE_GREEN, CANARY, STRATEGY
from shoal.model.actions import PatchService
from shoal.model.base import replace
from shoal.model.objects import Service, UpdateStatus
from shoal.model.rollouts import Rollout
from shoal.model.states import Phase, Promotion, UpdateState


class Event(StrEnum):
    """What moves a rollout on. The values label the arrows of the manual's diagram."""

    BEGIN = "there is a slot to update"
    EMPTY = "no slot is left"
    SPREAD = "the trial passes"
    AWAIT = "the canaries pass"
    PROMOTE = "promoted"
    FAIL = "fails"
    UNDO = "fails, with the action rollback"
    FINISH = "every slot works"
    RESEND = "deployed again"
    RESTAGE = "other canaries or strategy"
    EDIT = "scaled or relabelled"


_FORGET = dict.fromkeys((Event.RESEND, Event.RESTAGE, Event.EDIT), Phase.STABLE)
_FAILURES = {Event.FAIL: Phase.PAUSED, Event.UNDO: Phase.ROLLING_BACK}
_DECISIONS = {Event.PROMOTE: Phase.SPREADING, Event.UNDO: Phase.ROLLING_BACK, Event.RESTAGE: Phase.TRIAL}

# An event that a phase doesn't list changes nothing. In every phase, another release or a requested rollback
# replaces the rollout by a new one.
TRANSITIONS: dict[Phase, dict[Event, Phase]] = {
    Phase.ACCEPTED: {Event.BEGIN: Phase.TRIAL},
    Phase.UNTRIED: {Event.BEGIN: Phase.TRIAL},
    Phase.TRIAL: {
        Event.SPREAD: Phase.SPREADING,
        Event.AWAIT: Phase.AWAITING_PROMOTION,
        Event.EMPTY: Phase.UNTRIED,
        **_FAILURES,
    },
    Phase.AWAITING_PROMOTION: {Event.FAIL: Phase.HELD, **_DECISIONS},
    Phase.HELD: _DECISIONS,
    Phase.SPREADING: {Event.FINISH: Phase.COMPLETED, Event.RESTAGE: Phase.TRIAL, **_FAILURES},
    Phase.PAUSED: {Event.RESEND: Phase.TRIAL, Event.RESTAGE: Phase.TRIAL},
    Phase.COMPLETED: _FORGET,
    # whoever deploys what a rollback returns to waits for an update, and would take the rollback for its failure
    Phase.ROLLING_BACK: {
        Event.FINISH: Phase.ROLLED_BACK,
        Event.FAIL: Phase.ROLLBACK_PAUSED,
        Event.RESEND: Phase.SPREADING,
    },
    Phase.ROLLBACK_PAUSED: {Event.RESEND: Phase.SPREADING},
    Phase.ROLLED_BACK: _FORGET,
    Phase.STABLE: {},
}

_VIEWS = {
    Phase.TRIAL: (UpdateState.UPDATING, Promotion.NONE),
    Phase.AWAITING_PROMOTION: (UpdateState.PAUSED, Promotion.AWAITED),
    Phase.HELD: (UpdateState.PAUSED, Promotion.HELD),
    Phase.SPREADING: (UpdateState.UPDATING, Promotion.GIVEN),
    Phase.PAUSED: (UpdateState.PAUSED, Promotion.NONE),
    Phase.COMPLETED: (UpdateState.COMPLETED, Promotion.NONE),
    Phase.ROLLING_BACK: (UpdateState.ROLLBACK_STARTED, Promotion.NONE),
    Phase.ROLLBACK_PAUSED: (UpdateState.ROLLBACK_PAUSED, Promotion.NONE),
    Phase.ROLLED_BACK: (UpdateState.ROLLBACK_COMPLETED, Promotion.NONE),
}
_PHASES_BY_VIEW = {view: phase for phase, view in _VIEWS.items()}

UNDER_WAY = (Phase.TRIAL, Phase.SPREADING, Phase.ROLLING_BACK)
UNPROMOTED = (Phase.AWAITING_PROMOTION, Phase.HELD)
PAUSED = (Phase.PAUSED, Phase.ROLLBACK_PAUSED)
HALTED = (*UNPROMOTED, *PAUSED)
FINISHED = (Phase.COMPLETED, Phase.ROLLED_BACK, Phase.STABLE)
ROLLBACK = (Phase.ROLLING_BACK, Phase.ROLLBACK_PAUSED, Phase.ROLLED_BACK)
# only the update itself may give the candidate a slot
IN_DOUBT = (Phase.TRIAL, Phase.UNTRIED, Phase.PAUSED, *UNPROMOTED)

STARTED_MESSAGE = "update in progress"
PROMOTED_MESSAGE = "update in progress: the canary was promoted"


def accepts(rollout: Rollout, event: Event) -> bool:
    return event in TRANSITIONS[rollout.phase]


def advance(rollout: Rollout, event: Event, now_ns: int, message: str = STARTED_MESSAGE) -> Rollout:
    """Return a rollout after an event."""
    if not accepts(rollout, event):
        return rollout
    phase = TRANSITIONS[rollout.phase][event]
    if event == Event.SPREAD:
        return replace(rollout, phase=phase)
    moved = replace(rollout, phase=phase, message=message, is_promoted=phase == Phase.SPREADING)
    if phase in UNDER_WAY or not rollout.cause:
        # the text that has named the task is replaced
        moved = replace(moved, blamed=None)
    if phase in UNDER_WAY:
        # a new attempt: earlier failures and deadlines no longer count
        return replace(without_verdicts(moved), started_at_ns=now_ns, completed_at_ns=0, cause="")
    if phase in FINISHED:
        moved = replace(without_verdicts(moved), committed=())
    return replace(moved, completed_at_ns=now_ns, is_trusted=False)


def without_verdicts(rollout: Rollout) -> Rollout:
    return replace(rollout, trials=(), passed=(), failed=(), blocked_since_ns=0, has_started_spares=False)


def status_of(rollout: Rollout) -> UpdateStatus | None:
    """Return what clients see of a rollout."""
    if rollout.phase not in _VIEWS:
        return None
    state, promotion = _VIEWS[rollout.phase]
    if promotion == Promotion.GIVEN and not rollout.is_promoted:
        # the end of the first batch's trial is no event for clients
        promotion = Promotion.NONE
    return UpdateStatus(
        state=state,
        started_at_ns=rollout.started_at_ns,
        completed_at_ns=rollout.completed_at_ns,
        message=rollout.message,
        promotion=promotion,
        cause=rollout.cause,
    )


def with_rollout(service: Service, rollout: Rollout) -> Service:
    """Return a service with a rollout of its spec, and with the view of that rollout."""
    rollout = replace(rollout, candidate_version=service.spec_version)
    return replace(service, rollout=rollout, update_status=status_of(rollout))


def storing(service: Service, rollout: Rollout) -> PatchService:
    """Return the action that gives a stored service a rollout."""
    patch = PatchService(
        id=service.id, spec_version=service.spec_version, rollout=rollout, seen_version=service.meta.version
    )
    status = status_of(rollout)
    if status == service.update_status:
        return patch
    return replace(patch, update_status=status, clear_update_status=status is None, seen_version=None)


def stored_rollout(service: Service) -> Rollout | None:
    """Return a service's rollout, unless its spec or its status has gone on without it."""
    rollout = service.rollout
    if rollout is None or rollout.candidate_version != service.as_running.spec_version:
        return None
    return rollout if status_of(rollout) == service.update_status else None


def rollout_of(service: Service) -> Rollout:
    return stored_rollout(service) or rollout_from_status(service)


def rollout_from_status(service: Service) -> Rollout:
    """Return the rollout of a service that has none stored, such as a new one."""
    status, phase = service.update_status, shown_phase(service)
    rollout = Rollout(phase=phase, first_version=service.spec_version, candidate_version=service.spec_version)
    if status is None:
        return rollout
    return replace(
        rollout,
        is_trusted=phase == Phase.ROLLING_BACK,
        is_promoted=phase == Phase.SPREADING,
        spares_a_slot=phase == Phase.AWAITING_PROMOTION,
        started_at_ns=status.started_at_ns,
        completed_at_ns=status.completed_at_ns,
        message=status.message,
        cause=status.cause,
    )


def shown_phase(service: Service) -> Phase:
    """Return the phase as far as the view tells: SPREADING may look like TRIAL, and no view like ACCEPTED."""
    status = service.update_status
    return Phase.ACCEPTED if status is None else _PHASES_BY_VIEW[status.state, status.promotion]


def phase_of(service: Service) -> Phase:
    rollout = stored_rollout(service)
    return shown_phase(service) if rollout is None else rollout.phase


def is_rollback(service: Service) -> bool:
    """Whether a service is being rolled back, or was by its last update."""
    return shown_phase(service) in ROLLBACK


def is_under_way(service: Service) -> bool:
    """Whether an update or a rollback has begun, and has neither paused nor finished."""
    return shown_phase(service) in UNDER_WAY


def is_halted(service: Service) -> bool:
    """Whether the update is paused or awaits promotion, so that slots keep the task that is running."""
    return shown_phase(service) in HALTED


def is_unfinished(service: Service) -> bool:
    """Whether an update or a rollback has begun, and hasn't finished."""
    return phase_of(service) not in (Phase.ACCEPTED, *FINISHED)


def awaits_promotion(service: Service) -> bool:
    """Whether the canaries have had their trial, and the rest waits for promotion."""
    return shown_phase(service) in UNPROMOTED


def starts_beside(service: Service) -> bool:
    """Whether new tasks start while the old ones are still running: start-first, and the update isn't paused."""
    if withholds(service):
        return True
    config = update_config(service.spec, is_rollback(service), service.update_defaults)
    return not is_halted(service) and config.order == "start-first"


def withholds(service: Service) -> bool:
    """Whether new tasks of an update get no traffic yet, because all of it is switched at once."""
    return STRATEGY.of(service.spec.labels) == BLUE_GREEN and phase_of(service) not in FINISHED


def is_canary_phase(service: Service) -> bool:
    """Whether only canaries may have the newest spec: an update with a canary that isn't promoted yet."""
    return CANARY.is_set(service.spec.labels) and phase_of(service) in (Phase.ACCEPTED, *IN_DOUBT)
