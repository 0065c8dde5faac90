"""Says what a change of the store means for the history."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple, TypeVar

import msgspec

from shoal.core.deployments.outcome import outcome_of
from shoal.core.history.absences import incident_of_absence
from shoal.core.history.records import ABSENCES, INCIDENTS, REQUEST_INCIDENTS
from shoal.core.orchestrate.comparison import is_same_release, is_same_spec
from shoal.core.services.defaults import is_replicated, wanted_replicas
from shoal.core.services.scheduled_runs import for_next_run, has_scheduled_runs
from shoal.core.services.stack import stack_of
from shoal.core.settings.service import ONE_OFF
from shoal.core.status.failed_tasks import cause_of
from shoal.core.status.nodes import FULL_DISKS
from shoal.core.status.silences import SILENCES
from shoal.lib.units import moment_text
from shoal.model.backups import BACKUPS
from shoal.model.base import Struct, replace
from shoal.model.deployments import DEPLOYMENT_HEADS
from shoal.model.events import BACKED_UP, DEPLOYED, DEPLOYMENT_ENDED, INCIDENT, RAN, TASK_FAILED
from shoal.model.objects import Cluster, Config, Node, Record, Revision, Secret, Service, Task, node_name, revision_id
from shoal.model.records import RecordKind
from shoal.model.states import NodeState, Promotion, TaskState, UpdateState
from shoal.model.status.finding import FOREVER_NS
from shoal.model.status.incidents import Absences, Incident
from shoal.model.volumes.moves import MOVES
from shoal.store.apply import Change
from shoal.store.audit import changed_names
from shoal.store.view import View

Value = TypeVar("Value", bound=Struct)


class Happening(NamedTuple):
    """`at_ns`: 0 for the time of the change. `needs_author`: it is only worth an entry if a person has asked for it."""

    kind: str
    id: str
    action: str
    attributes: dict[str, str]
    at_ns: int = 0
    needs_author: bool = False


def happenings_of(change: Change, view: View) -> Iterable[Happening]:
    old, new = change.old, change.new
    if isinstance(old, Task) and isinstance(new, Task):
        return _of_task(old, new, view) if old.status.state != new.status.state else ()
    if isinstance(value := new or old, Service):
        happenings = _of_service(old if isinstance(old, Service) else None, value, view) if new else [("removed", {})]
        names = {"name": value.spec.name, "stack": stack_of(view, value.spec)}
        return (Happening("service", value.id, action, names | about) for action, about in happenings)
    if isinstance(old, Node):
        happenings = _of_node(old, new) if isinstance(new, Node) else [("removed", {})]
        return (
            Happening("node", old.id, action, {"name": node_name(old, old.id)} | about) for action, about in happenings
        )
    if isinstance(old, Cluster | Secret | Config) and isinstance(new, type(old)) and old.spec != new.spec:
        name, stack = ("swarm", "") if isinstance(old, Cluster) else (old.spec.name, stack_of(view, old.spec))
        about = {"name": name, "stack": stack, "fields": changed_names(old.spec, new.spec)}
        return (Happening(change.kind, old.id, "edited", about),)
    return _of_record(value, change, view) if isinstance(value, Record) else ()


def _of_task(old: Task, new: Task, view: View) -> Iterator[Happening]:
    has_failed = new.status.state in (TaskState.FAILED, TaskState.REJECTED)
    lacks_data = bool(new.data_notice) and old.status.state < TaskState.STARTING <= new.status.state
    is_complete = new.status.state == TaskState.COMPLETE
    if not (has_failed or lacks_data or is_complete) or (service := view.service(new.service_id)) is None:
        return
    names = {"name": service.spec.name, "stack": stack_of(view, service.spec)}
    about = names | {"node": node_name(view.node(new.node_id), new.node_id)}
    if is_complete and has_scheduled_runs(service.spec) and _ends_run(new, service, view):
        yield Happening("service", service.id, RAN, names)
    if is_complete and ONE_OFF.is_set(service.spec.labels):
        yield Happening("service", service.id, "exited", about)
    if has_failed:
        failure = {"task": new.id, "revision": str(new.spec_version), "text": _cause(new, view)}
        yield Happening("service", service.id, TASK_FAILED, about | failure | {"output": new.status.health_output})
    if lacks_data and new.status.state not in (TaskState.REJECTED, TaskState.SHUTDOWN, TaskState.ORPHANED):
        yield Happening("service", service.id, "without-data", about | {"text": new.data_notice})


def _cause(task: Task, view: View) -> str:
    # the same log entry may have removed the task with its revision
    has_revision = view.get(Revision, revision_id(task.service_id, task.spec_version)) is not None
    return cause_of(view, task) if has_revision else task.status.err


def _ends_run(task: Task, service: Service, view: View) -> bool:
    """Whether every slot of a task's run has succeeded."""
    run, job = (task.spec_version, task.job_iteration), service.spec.mode.replicated_job
    peers = [each for each in view.tasks_of_service(service.id) if (each.spec_version, each.job_iteration) == run]
    done = {each.slot or each.node_id for each in peers if each.status.state == TaskState.COMPLETE}
    wanted_count = (job.total_completions or 0) if job is not None else 0
    return len(done) >= wanted_count and done.issuperset(each.slot or each.node_id for each in peers)


def _is_run(service: Service, view: View) -> bool:
    revision = view.get(Revision, revision_id(service.id, service.spec_version))
    return revision is not None and revision.origin is not None


def _is_run_by_hand(old: Service, new: Service) -> bool:
    """Whether a write only starts a run of a scheduled job, for which it may have to give it replicas."""
    is_forced = new.spec.task_template.force_update > old.spec.task_template.force_update
    return is_forced and has_scheduled_runs(new.spec) and is_same_spec(old.spec, for_next_run(old.spec, new.spec))


def _of_service(old: Service | None, new: Service, view: View) -> Iterable[tuple[str, dict[str, str]]]:
    container, status = new.spec.task_template.container_spec, new.update_status
    revision = {"revision": str(new.spec_version), "image": container.image.partition("@")[0] if container else ""}
    if old is None:
        yield "created", revision
        return
    if new.handles_due_time(old):
        return
    if _is_run_by_hand(old, new):
        yield "run-started", {}
        return
    is_scaled = is_replicated(new.spec) and wanted_replicas(old) != wanted_replicas(new)
    if old.spec_version != new.spec_version:
        if status is not None and status.state == UpdateState.ROLLBACK_STARTED and status != old.update_status:
            yield "rolled-back", revision | {"text": status.cause}
        elif not is_same_release(old.spec, new.spec):
            yield "released", revision | {"fields": changed_names(old.spec, new.spec)}
        elif not is_scaled:
            yield "changed", revision | {"fields": changed_names(old.spec, new.spec)}
    elif status is not None and (old.update_status is None or status.state != old.update_status.state):
        if status.state in (UpdateState.PAUSED, UpdateState.ROLLBACK_PAUSED):
            is_canary = status.promotion == Promotion.AWAITED
            yield "awaits-promotion" if is_canary else "paused", {"text": status.message}
        elif status.state == UpdateState.COMPLETED and not _is_run(new, view):
            yield "completed", {"revision": revision["revision"]}
    if is_scaled:
        reason = ""
        # a replayed log of Shoal 0.6 has the trigger only in the reason, after the numbers: "1 to 2: TRIGGER"
        before = old.scaling and replace(old.scaling, trigger="")
        if new.scaling and replace(new.scaling, trigger="") != before:
            reason = new.scaling.trigger or new.scaling.reason.partition(": ")[2]
        yield "scaled", {"from": str(wanted_replicas(old)), "to": str(wanted_replicas(new)), "text": reason}


def _of_node(old: Node, new: Node) -> Iterable[tuple[str, dict[str, str]]]:
    if old.status.state != new.status.state:
        if new.status.state == NodeState.DOWN:
            yield "down", {"text": new.status.message}
        elif old.status.state == NodeState.DOWN:
            yield "back", {}
    if old.spec.availability != new.spec.availability:
        yield "availability", {"to": str(new.spec.availability)}
    if old.spec.role != new.spec.role:
        yield "role", {"to": str(new.spec.role)}
    if old.description.engine_version not in ("", new.description.engine_version):
        yield "upgraded", {"from": old.description.engine_version, "to": new.description.engine_version}


def _of_record(record: Record, change: Change, view: View) -> Iterable[Happening]:
    tell = _RECORDS.get(record.topic)
    return tell(record.id.partition("/")[2], change, view) if tell is not None else ()


def _of_move(_key: str, change: Change, view: View) -> Iterator[Happening]:
    before, move = _decoded(MOVES, change.old), _decoded(MOVES, change.new)
    if move is None or (before is not None and before.has_ended == move.has_ended):
        return
    work, done = ("restore", "restored") if move.is_restore else ("move", "moved")
    action = f"{work}-failed" if move.error else done if move.has_ended else f"{work}-started"
    about = _about_services(sorted({name for name, _ in move.slots}), view) | {
        "from": node_name(view.node(move.source_id), move.source_id),
        "to": node_name(view.node(move.target_id), move.target_id),
        "text": move.error,
    }
    if move.is_import:
        about["origin"] = "import"
    if move.lost_from_ns:
        about |= {"origin": "failover", "copy": moment_text(move.lost_from_ns)}
    for volume in move.volumes:
        yield Happening("volume", volume, action, about | {"name": volume}, needs_author=not move.has_ended)


def _of_deployment(_key: str, change: Change, _view: View) -> Iterator[Happening]:
    before, head = _decoded(DEPLOYMENT_HEADS, change.old), _decoded(DEPLOYMENT_HEADS, change.new)
    if head is None:
        return
    about = {"name": head.stack, "stack": head.stack, "number": str(head.number)}
    if before is None or before.at_ns != head.at_ns:
        release = {"commit": head.commit, "subject": head.commit_subject, "restored": str(head.restored_number or "")}
        yield Happening("stack", head.stack, DEPLOYED, about | release)
    elif before.state.phase != head.state.phase and (outcome := outcome_of(head.state)) != "running":
        yield Happening("stack", head.stack, DEPLOYMENT_ENDED, about | {"outcome": outcome})


def _of_backup(key: str, change: Change, view: View) -> Iterator[Happening]:
    earlier, state = _decoded(BACKUPS, change.old), _decoded(BACKUPS, change.new)
    if state is not None and earlier is not None and state.results > earlier.results:
        name = key.rpartition("/")[0]
        about = _about_services([name], view) | {"name": name, "text": state.error or state.warning}
        yield Happening("backup", key, "backup-failed" if state.error else BACKED_UP, about)


def _of_disk(node_id: str, change: Change, view: View) -> Iterator[Happening]:
    if (change.old is None or change.new is None) and (node := view.node(node_id)) is not None:
        report = _decoded(FULL_DISKS, change.new)
        about = {"name": node_name(node, node.id), "text": report.text if report is not None else ""}
        yield Happening("node", node.id, "disk-freed" if change.new is None else "disk-full", about)


def _of_silence(key: str, change: Change, _view: View) -> Iterator[Happening]:
    if (silence := _decoded(SILENCES, change.new)) is not None:
        action = "accepted" if silence.until_ns == FOREVER_NS else "silenced"
        yield Happening("finding", key, action, {"name": silence.subject, "finding": silence.kind})


def _of_incident(key: str, change: Change, view: View) -> Iterator[Happening]:
    if (incident := _decoded(INCIDENTS, change.new)) is not None:
        yield _incident(key, incident, view)


def _of_absences(node_id: str, change: Change, view: View) -> Iterator[Happening]:
    known, reported = (_decoded(ABSENCES, each) or Absences() for each in (change.old, change.new))
    name = node_name(view.node(node_id), node_id)
    for absence in reported.absences:
        if absence not in known.absences:
            yield _incident(f"{absence.kind}/{node_id}", incident_of_absence(name, absence), view)


def _incident(key: str, incident: Incident, view: View) -> Happening:
    numbers = {"end": incident.ended_ns, "failed": incident.failed_requests, "requests": incident.requests}
    about = {"name": incident.subject, "finding": incident.kind, "text": incident.text, "remedy": incident.remedy}
    optional = numbers | {"cause": incident.explained_by, "visitors": incident.visitors}
    about |= {name: str(value) for name, value in optional.items() if value}
    return Happening(
        INCIDENT, key, incident.severity, about | _about_services(incident.services, view), incident.began_ns
    )


def _about_services(names: Sequence[str], view: View) -> dict[str, str]:
    """An entry belongs to a stack, whose tokens may read it, only if all its services do."""
    stacks = {stack_of(view, service.spec) if service else "" for service in map(view.service_named, names)}
    return {"services": " ".join(names), "stack": stacks.pop() if len(stacks) == 1 else ""}


_RECORDS: dict[str, Callable[[str, Change, View], Iterable[Happening]]] = {
    MOVES.topic: _of_move,
    BACKUPS.topic: _of_backup,
    FULL_DISKS.topic: _of_disk,
    SILENCES.topic: _of_silence,
    INCIDENTS.topic: _of_incident,
    REQUEST_INCIDENTS.topic: _of_incident,
    ABSENCES.topic: _of_absences,
    DEPLOYMENT_HEADS.topic: _of_deployment,
}


def _decoded(kind: RecordKind[Value], record: object) -> Value | None:
    """A later version may have stored what this one can't read, and applying an entry must not fail for that."""
    try:
        return kind.decode(record) if isinstance(record, Record) else None
    except msgspec.DecodeError:
        return None
