"""Tells from the API's answer that a command has started no run of a scheduled service, and so needn't wait."""

from __future__ import annotations

from shoal.cli.services.progress import is_job
from shoal.core.settings.service import SCHEDULE, has_schedule
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.states import AWAITS_NEXT_RUN


def awaits_next_run(service: ReadOnlyJson) -> bool:
    """Whether the last change of a service has left its run alone, or has created it without one."""
    if SCHEDULE.is_set(service["Spec"].get("Labels") or {}) and "PreviousSpec" not in service:
        return True
    return (service.get("UpdateStatus") or {}).get("Message") == AWAITS_NEXT_RUN


def has_scheduled_runs(service: ReadOnlyJson) -> bool:
    labels = service["Spec"].get("Labels") or {}
    if not has_schedule(labels):
        return False
    policy = service["Spec"]["TaskTemplate"].get("RestartPolicy") or {}
    return is_job(service) or policy.get("Condition") in ("none", "on-failure")
