"""How the phase of an update affects the rest of the orchestrator. Derived from the service alone."""

from __future__ import annotations

from shoal.core.services.defaults import update_config
from shoal.core.settings.service import BLUE_GREEN, CANARY, STRATEGY
from shoal.model.objects import Service
from shoal.model.states import Promotion, UpdateState

STANDING_STATES = (UpdateState.PAUSED, UpdateState.ROLLBACK_PAUSED)
FINISHED_STATES = (UpdateState.COMPLETED, UpdateState.ROLLBACK_COMPLETED)
ROLLBACK_STATES = (UpdateState.ROLLBACK_STARTED, UpdateState.ROLLBACK_PAUSED, UpdateState.ROLLBACK_COMPLETED)


def is_rollback(service: Service) -> bool:
    """Whether a service is being rolled back, or was by its last update."""
    status = service.update_status
    return status is not None and status.state in ROLLBACK_STATES


def is_under_way(service: Service) -> bool:
    """Whether an update or a rollback has begun, and has neither paused nor finished."""
    status = service.update_status
    return status is not None and status.state in (UpdateState.UPDATING, UpdateState.ROLLBACK_STARTED)


def stands_still(service: Service) -> bool:
    """Whether the update is paused, so that slots keep the task that is running."""
    status = service.update_status
    return status is not None and status.state in STANDING_STATES


def awaits_promotion(service: Service) -> bool:
    """Whether the canaries are running and the rest waits for promotion."""
    status = service.update_status
    return stands_still(service) and status is not None and status.promotion in (Promotion.AWAITED, Promotion.HELD)


def starts_beside(service: Service) -> bool:
    """Whether new tasks start while the old ones are still running: start-first, and the update isn't paused."""
    if withholds(service):
        return True
    return not stands_still(service) and update_config(service.spec, is_rollback(service)).order == "start-first"


def withholds(service: Service) -> bool:
    """Whether new tasks of an update get no traffic yet, because all of it is switched at once."""
    if STRATEGY.of(service.spec.labels) != BLUE_GREEN:
        return False
    status = service.update_status
    return status is None or status.state not in FINISHED_STATES


def is_canary_phase(service: Service) -> bool:
    """Whether only canaries may have the newest spec: an update with a canary that isn't promoted yet."""
    if not CANARY.is_set(service.spec.labels):
        return False
    status = service.update_status
    return status is None or (
        status.state in (UpdateState.UPDATING, UpdateState.PAUSED) and status.promotion != Promotion.GIVEN
    )
