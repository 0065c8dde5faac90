"""Data that its service saves by itself. The command in `shoal.backup.external` says up to which time."""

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
            overruling = [each for each in _running(view, service) if each.status.overrules_saved_times]
            tasks = overruling or view.tasks_of_service(service.id)
            yield service, max((each.status.saved_until_ns for each in tasks), default=0)


def _running(view: SwarmView, service: Service) -> list[Task]:
    tasks = (each for each in view.tasks_of_service(service.id) if not is_down(view.node(each.node_id)))
    return [each for each in tasks if each.is_wanted and each.running_since_ns]


def external_findings(view: SwarmView, now_ns: int) -> Iterator[Finding]:
    for service, until_ns in () if is_rehearsal(view) else saved_times(view):
        running = _running(view, service)
        if not running:
            continue
        yield from _risks(service, running, now_ns)
        since_ns = max(until_ns, min(each.running_since_ns for each in running))
        error = next((each.status.saving_error for each in running if each.status.saving_error), "")
        if error or now_ns - since_ns > MAX_AGE_NS:
            age = age_text(max(0, now_ns - until_ns) / SECOND_NS).lower()
            state = f"its data is only safe up to {age} ago" if until_ns else "none of its data is known to be safe"
            yield causes.UNSAVED_DATA.about(service, since_ns, why=f"{state}: {error}" if error else state)


def _risks(service: Service, running: list[Task], now_ns: int) -> Iterator[Finding]:
    reports = [each.status.saving_remarks for each in running if each.status.saving_remarks is not None]
    for text in sorted({line.removeprefix(_RISK) for each in reports for line in each if line.startswith(_RISK)}):
        # accepting one risk must not cover the next
        yield causes.SAVING_AT_RISK.about(
            service, service.meta.created_at_ns, why=text, digest=zlib.crc32(text.encode())
        )
    is_recipe = service.spec.labels.get(RECIPE_LABEL) == RECIPE_MEMBER
    if is_recipe and (text := max((_image_risk(each, now_ns) for each in reports), default="")):
        yield causes.OLD_RECIPE.about(service, service.meta.created_at_ns, why=text)


def _image_risk(remarks: tuple[str, ...], now_ns: int) -> str:
    built = re.search(rf"(?m)^{_BUILT}([0-9]{{1,10}})$", "\n".join(remarks))
    if built is None:
        return "its image has the recipe of Shoal 0.5, which can call data safe that can't be restored"
    age_seconds = now_ns / SECOND_NS - int(built[1])
    if age_seconds > MAX_IMAGE_AGE_SECONDS:
        return f"its image was built {age_text(age_seconds).lower()} ago, and lacks the security fixes since"
    return ""
