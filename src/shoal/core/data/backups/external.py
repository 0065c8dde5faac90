"""Data that its service saves by itself. The command in `shoal.backup.external` says up to which time.

For example, PostgreSQL sends its log to a bucket, and Shoal makes no backup of it. Its node runs the command twice a
minute. If that fails, or the time that it prints is over five minutes old, the service gets a finding.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterator

from shoal.core.cluster.recovery import is_rehearsal
from shoal.core.settings.service import BACKUP_EXTERNAL
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.language.stack_labels import RECIPE_LABEL, RECIPE_MEMBER
from shoal.language.texts import age_text
from shoal.lib.safe_text import printable_line
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.objects import Service, Task, TaskStatus
from shoal.model.status.finding import Finding

PERIOD_SECONDS, TIMEOUT_SECONDS = 30.0, 20.0
MAX_AGE_NS = 300 * SECOND_NS
# instead of a command: the service makes its data anew, so there is no time to tell
DISPOSABLE = "disposable"
# PostgreSQL has a release with fixes every three months
MAX_IMAGE_AGE_SECONDS = 120 * 86400
_RISK, _BUILT = "risk: ", "built: "


def command_of(labels: dict[str, str]) -> str:
    command = BACKUP_EXTERNAL.of(labels)
    return "" if command == DISPOSABLE else command


def after_report(status: TaskStatus, output: str, error: str, remarks: str = "") -> TaskStatus:
    """Return the status after a run of the command. A task that has nothing to say, as a standby, prints nothing."""
    text = output.strip()
    if not error:
        lines = (printable_line(line) for line in remarks.splitlines() if line.startswith((_RISK, _BUILT)))
        status = replace(status, saving_remarks=tuple(lines))
    # seconds since 1970, but no more than fit into 64 bits as nanoseconds
    if re.fullmatch(r"[0-9]{1,9}|[1-8][0-9]{9}", text):
        return replace(
            status, saved_until_ns=int(text) * SECOND_NS, saving_error=error, overrules_saved_times=bool(error)
        )
    if text and not error:
        error = f"the command in {BACKUP_EXTERNAL} must print seconds since 1970, like `date +%s`"
    return replace(status, saving_error=error, overrules_saved_times=False)


def saved_times(view: SwarmView) -> Iterator[tuple[Service, int]]:
    """Yield the services that save their own data, each with the time up to which it has; 0 if that is unknown."""
    for service in view.services():
        if command_of(service.spec.labels):
            # a time that comes with an error counts, even if other tasks have reported a later one
            overruling = [task for task in _running(view, service) if task.status.overrules_saved_times]
            tasks = overruling or view.tasks_of_service(service.id)
            yield service, max((task.status.saved_until_ns for task in tasks), default=0)


def _running(view: SwarmView, service: Service) -> list[Task]:
    tasks = (task for task in view.tasks_of_service(service.id) if not is_down(view.node(task.node_id)))
    return [task for task in tasks if task.is_wanted and task.running_since_ns]


def external_findings(view: SwarmView, now_ns: int) -> Iterator[Finding]:
    if is_rehearsal(view):
        return
    for service, until_ns in saved_times(view):
        running = _running(view, service)
        if not running:
            continue
        yield from _risks(service, running, now_ns)
        # a service that has just started gets time for its first report
        since_ns = max(until_ns, min(task.running_since_ns for task in running))
        error = next((task.status.saving_error for task in running if task.status.saving_error), "")
        if error or now_ns - since_ns > MAX_AGE_NS:
            age = age_text(max(0, now_ns - until_ns) / SECOND_NS).lower()
            state = f"its data is only safe up to {age} ago" if until_ns else "none of its data is known to be safe"
            if error:
                state += f": {error}"
            yield causes.UNSAVED_DATA.about(service, since_ns, why=state)


def _risks(service: Service, running: list[Task], now_ns: int) -> Iterator[Finding]:
    """Yield the risks that the command has printed, and that of a recipe's old image."""
    reports = [task.status.saving_remarks for task in running if task.status.saving_remarks is not None]
    risks = set()
    for report in reports:
        risks |= {line.removeprefix(_RISK) for line in report if line.startswith(_RISK)}
    for text in sorted(risks):
        # accepting one risk must not cover the next
        yield causes.SAVING_AT_RISK.about(
            service, service.meta.created_at_ns, why=text, digest=zlib.crc32(text.encode())
        )
    if service.spec.labels.get(RECIPE_LABEL) != RECIPE_MEMBER:
        return
    text = max((_image_risk(report, now_ns) for report in reports), default="")
    if text:
        yield causes.OLD_RECIPE.about(service, service.meta.created_at_ns, why=text)


def _image_risk(remarks: tuple[str, ...], now_ns: int) -> str:
    built = re.search(rf"(?m)^{_BUILT}([0-9]{{1,10}})$", "\n".join(remarks))
    if built is None:
        return "its image has the recipe of Shoal 0.5, which can call data safe that can't be restored"
    age_seconds = now_ns / SECOND_NS - int(built[1])
    if age_seconds > MAX_IMAGE_AGE_SECONDS:
        return f"its image was built {age_text(age_seconds).lower()} ago, and lacks the security fixes since"
    return ""
