"""`/shoal/status`: the swarm's findings, their silences, and the heartbeat. Not in Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.endpoints.history import count_recent_incidents
from shoal.api.findings import current_findings
from shoal.api.requests import flag, read_view, require_manager
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.core.data.backups.external import saved_times
from shoal.core.status.notifications.formats import TaskOutput
from shoal.core.status.notifications.settings import heartbeat_of, settings_of
from shoal.core.status.silences import SILENCES, plan_reset, plan_silence
from shoal.errors import InvalidArgument
from shoal.lib.json_types import Json
from shoal.lib.supervise import gather
from shoal.lib.units import format_time, parse_duration_ns
from shoal.manager.status.task_output import read_output
from shoal.model.objects import Node, Service, Task
from shoal.model.status.finding import FAILURE, FOREVER_NS, RISK, UNKNOWN, Finding, Summary
from shoal.model.status.kinds import KINDS
from shoal.model.status.remedies import RemedyStep
from shoal.model.tokens import ADMIN, READ

# each is a request to a node
MAX_OUTPUTS = 10
SECTIONS = {FAILURE: "Alerts", UNKNOWN: "Unknown", RISK: "Risks"}


async def status(request: web.Request) -> web.Response:
    """Return the findings by severity. Any manager answers, also without a leader."""
    view, manager = await read_view(request), require_manager(request)
    findings = await current_findings(request)
    failing = (view.get(Task, each.task_id) for each in findings if each.needs_person and manager.has_quorum)
    tasks = [task for task in failing if task is not None][:MAX_OUTPUTS]
    outputs = await gather(*(read_output(manager.remote_containers, manager.store, task) for task in tasks))
    by_task = {task.id: output for task, output in zip(tasks, outputs, strict=True)}
    sections: dict[str, list[Json]] = {name: [] for name in (*SECTIONS.values(), "Silenced")}
    for each in findings:
        section = "Silenced" if each.silenced_until_ns else SECTIONS[each.severity]
        sections[section].append(_finding_view(each, by_task.get(each.task_id, TaskOutput())))
    return json_response(
        {
            **sections,
            "Nodes": view.count(Node),
            "Services": view.count(Service),
            "Notifies": settings_of(view.cluster()) is not None,
            "HasHeartbeat": heartbeat_of(view.cluster()) is not None,
            "HasLeader": manager.has_quorum,
            "SavedUntil": {each.spec.name: format_time(at_ns) for each, at_ns in saved_times(view) if at_ns},
            "RecentIncidents": count_recent_incidents(request),
        }
    )


def _finding_view(finding: Finding, output: TaskOutput) -> Json:
    return {
        "Kind": finding.kind,
        "Subject": finding.subject,
        "Text": output.added_to(finding.text),
        "Remedy": finding.remedy,
        "Title": KINDS[finding.kind],
        "Severity": finding.severity,
        "Since": format_time(finding.since_ns),
        "Services": finding.services,
        "Log": output.log,
        "Expected": 0 < finding.patience_ns < FOREVER_NS,
        "ClosedPort": finding.has_closed_port,
        "Cause": finding.cause,
        "Key": finding.key,
        "ExplainedBy": finding.explained_by,
        "Steps": _steps_view(finding.steps),
        "Summary": _summary_view(finding.summary) if finding.summary is not None else None,
        **(_silence_view(finding.silenced_until_ns) if finding.silenced_until_ns else {}),
    }


def _summary_view(summary: Summary) -> Json:
    return {
        "Visitors": summary.visitors,
        "Effects": summary.effects,
        "Steps": _steps_view(summary.steps),
        "Outages": summary.outages,
    }


def _steps_view(steps: tuple[RemedyStep, ...]) -> list[Json]:
    return [{"Text": each.text, "Command": each.command} for each in steps]


def _silence_view(until_ns: int) -> Json:
    return {"Accepted": until_ns == FOREVER_NS, "Until": None if until_ns == FOREVER_NS else format_time(until_ns)}


async def list_silences(request: web.Request) -> web.Response:
    """Return the silences and acceptances in force, also of findings that don't hold at present."""
    view, now_ns = await read_view(request), require_manager(request).store.clock.now_ns()
    found = {(each.kind, each.subject, each.until_ns) for each in SILENCES.all(view).values() if each.until_ns > now_ns}
    return json_response(
        [{"Kind": kind, "Subject": subject, **_silence_view(until_ns)} for kind, subject, until_ns in sorted(found)]
    )


async def silence(request: web.Request) -> web.Response:
    """Silence the findings of a `kind` and `subject` for a `duration`, or `accept` them."""
    kind, subject, duration = (request.query.get(name, "") for name in ("kind", "subject", "duration"))
    try:
        duration_ns = None if flag(request, "accept") else parse_duration_ns(duration)
    except ValueError:
        raise InvalidArgument(f'"{duration}" is not a duration, such as 2h') from None
    store = require_manager(request).store
    findings = await current_findings(request)
    await store.update(lambda view: plan_silence(view, findings, kind, subject, duration_ns, store.clock.now_ns()))
    return empty_response()


async def reset(request: web.Request) -> web.Response:
    """End the silence or acceptance of a `kind` and `subject`."""
    kind, subject = request.query.get("kind", ""), request.query.get("subject", "")
    await require_manager(request).store.update(lambda view: plan_reset(view, kind, subject))
    return empty_response()


async def heartbeat(request: web.Request) -> web.Response:
    """Return the last call that the receiver accepted from this leader, and why none is made at present."""
    beat = require_manager(request).leader.heartbeat
    accepted = format_time(beat.accepted_at_ns) if beat.accepted_at_ns else None
    return json_response({"LastAccepted": accepted, "WithheldBecause": beat.withheld_because})


async def test_notifications(request: web.Request) -> web.Response:
    """Send a test message, from the node that sends the real ones."""
    await require_manager(request).leader.notifier.send_test()
    return empty_response()


ROUTES = (
    Route("GET", "/shoal/status", status, READ),
    Route("GET", "/shoal/silences", list_silences, ADMIN),
    Route("POST", "/shoal/silences", silence, ADMIN, Scope.LEADER),
    Route("DELETE", "/shoal/silences", reset, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/heartbeat", heartbeat, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/notifications/test", test_notifications, ADMIN, Scope.LEADER),
)
