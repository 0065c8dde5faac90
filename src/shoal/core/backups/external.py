"""Data that its service saves by itself. The command in `shoal.backup.external` says up to which time."""

from __future__ import annotations

import re
from collections.abc import Iterator

from shoal.core.cluster.recovery import is_rehearsal
from shoal.core.settings.service import BACKUP_EXTERNAL
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.language.texts import age_text
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.objects import Service, TaskStatus
from shoal.model.status.finding import Finding
from shoal.model.status.kinds import BACKUP

PERIOD_SECONDS, TIMEOUT_SECONDS = 30.0, 20.0
MAX_AGE_NS = 300 * SECOND_NS
# instead of a command: the service makes its data anew, so there is no time to tell
DISPOSABLE = "disposable"


def command_of(labels: dict[str, str]) -> str:
    command = BACKUP_EXTERNAL.of(labels)
    return "" if command == DISPOSABLE else command


def after_report(status: TaskStatus, output: str, error: str) -> TaskStatus:
    """Return the status after a run of the command. A task that has nothing to say, as a standby, prints nothing."""
    text = output.strip()
    if re.fullmatch(r"[0-9]{1,9}|[1-8][0-9]{9}", text):
        return replace(status, saved_until_ns=int(text) * SECOND_NS, saving_error=error)
    if text and not error:
        error = f"the command in {BACKUP_EXTERNAL} must print seconds since 1970, like `date +%s`"
    return replace(status, saving_error=error)


def saved_times(view: SwarmView) -> Iterator[tuple[Service, int]]:
    """Yield the services that save their own data, each with the time up to which it has; 0 if that is unknown."""
    for service in view.services():
        if command_of(service.spec.labels):
            yield service, max((each.status.saved_until_ns for each in view.tasks_of_service(service.id)), default=0)


def external_findings(view: SwarmView, now_ns: int) -> Iterator[Finding]:
    for service, until_ns in () if is_rehearsal(view) else saved_times(view):
        name = service.spec.name
        tasks = (each for each in view.tasks_of_service(service.id) if not is_down(view.node(each.node_id)))
        running = [each for each in tasks if each.is_wanted and each.running_since_ns]
        if not running:
            continue
        since_ns = max(until_ns, min(each.running_since_ns for each in running))
        error = next((each.status.saving_error for each in running if each.status.saving_error), "")
        if error or now_ns - since_ns > MAX_AGE_NS:
            age = age_text(max(0, now_ns - until_ns) / SECOND_NS).lower()
            state = f"its data is only safe up to {age} ago" if until_ns else "none of its data is known to be safe"
            yield Finding(
                kind=BACKUP,
                subject_id=f"{name}/external",
                subject=name,
                since_ns=since_ns,
                text=": ".join(filter(None, (name, state, error))),
                remedy=f"remove the cause before the disk fills up; see `shoal service logs {name}`",
                over_text=f"{name} saves its data again",
                services=(name,),
                check=f"backup of {name}",
            )
