"""Decides which services of a failed deployment go back without a person's word.

Going back can do harm. Say a deployment has upgraded PostgreSQL and run a migration, and then the site crashes. The
site goes back. PostgreSQL keeps the new release, since the old one may not read its files any more. The migration stays
too, since giving it its old spec would run it again. Uploads hold nothing back (`core/data/volumes/kinds.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.core.data.volumes.kinds import VolumeKinds
from shoal.core.deployments.folder_versions import filled_sources
from shoal.core.deployments.kept_services import held_by_kept
from shoal.core.deployments.manual_changes import has_other_release_since
from shoal.core.deployments.release_steps import has_yet_to_begin
from shoal.core.deployments.safe_updates import has_unnamed_state
from shoal.core.deployments.service_reports import Condition
from shoal.core.deployments.verdict import reports_on
from shoal.core.images.pins import images_that_ran, pins_of
from shoal.core.images.shared import images_of
from shoal.core.orchestrate.comparison import is_same_but_reached_otherwise, is_same_but_restarted
from shoal.core.orchestrate.phase import FINISHED, is_rollback, phase_of
from shoal.core.orchestrate.slots import is_dirty
from shoal.core.orchestrate.trial import has_started
from shoal.core.services.data_sources import overlap, written_mounts
from shoal.core.services.database_images import is_database_server
from shoal.core.services.declarations import declaration_of, recorded_declaration
from shoal.core.services.defaults import container_of
from shoal.core.services.kinds import as_observed, decide_kind, is_meant_to_end
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import QUORUM
from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.deployments import DeploymentHead, DeploymentState, ServiceChange
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import DeployedService, ServiceKind
from shoal.model.volumes.kinds import VolumeKind

KEEPS_DATA = "keeps the new release, which may have changed its data"
KEEPS_DATA_WITH_EARLIER_FILES = f"{KEEPS_DATA}, but a folder that it shares has the earlier files again"
RUNS_ONCE = "isn't undone, because it runs once"
CANCELLED = "is cancelled, and runs with the next deployment"
# the reasons are stored, so rewording one takes a migration
RUNS_ONCE_REASONS = (RUNS_ONCE, CANCELLED)
CHANGED_MEANWHILE = "isn't undone, because somebody has changed it meanwhile"
WAS_BROKEN = "isn't undone, because it didn't work before either"


class Undoing(Struct):
    """`kept` has the reasons. `undecided`: a new release works on their data, and is left to reach its verdict."""

    returning: dict[str, ServiceChange]
    kept: dict[str, str]
    undecided: list[str]


def choose_what_to_undo(
    view: SwarmView, deployment: DeploymentHead, changes: Mapping[str, ServiceChange], now_ns: int
) -> Undoing:
    """`changes`: all of the deployment. The result leaves out those that an earlier step has decided."""
    state, found = deployment.state, Undoing(returning={}, kept={}, undecided=[])
    created = [name for name, change in changes.items() if change.before is None]
    changes = {name: change for name, change in changes.items() if name not in (*state.returned, *state.kept)}
    conditions = {report.name: report.condition for report in reports_on(view, deployment, changes, now_ns)}
    culprit = deployment.state.failure.service if deployment.state.failure else ""
    for name, change in changes.items():
        service = view.service_named(name)
        has_failed = name == culprit or conditions.get(name) in (Condition.FAILED, Condition.CRASHING)
        if state.failure is not None and state.failure.is_requested and service is not None:
            # as at its progress deadline
            has_failed |= not _has_working_task(view, service)
        if _was_changed_by_a_person(service, change, deployment):
            found.kept[name] = CHANGED_MEANWHILE
        elif service is None or has_scheduled_runs(service.spec):
            found.returning[name] = change
        elif name in deployment.state.broken_before and conditions[name] != Condition.WAITING_FOR_NODE:
            found.kept[name] = WAS_BROKEN
        elif would_run_again(view, service, change, now_ns):
            found.kept[name] = CANCELLED if has_yet_to_begin(view, service) else RUNS_ONCE
        elif _may_return(view, service, change, has_failed=has_failed):
            found.returning[name] = change
        elif conditions[name] == Condition.BUSY:
            found.undecided.append(name)
        else:
            found.kept[name] = KEEPS_DATA
    on_earlier_release = [name for name in state.watched if name not in changes and name not in state.kept]
    earlier_specs = [service.spec for service in filter(None, map(view.service_named, on_earlier_release))]
    earlier_folders = {source for spec in earlier_specs for source in filled_sources(spec)}
    found = _with_shared_folders(view, found, changes, earlier_folders)
    _keep_what_is_held(view, found, state, created, culprit)
    return found


def _has_working_task(view: SwarmView, service: Service) -> bool:
    tasks = view.tasks_of_service(service.id)
    return any(task.is_ready and not is_dirty(task, service, view.revision_of, None) for task in tasks)


def _keep_what_is_held(
    view: SwarmView, found: Undoing, state: DeploymentState, created: list[str], culprit: str
) -> None:
    """Modify `found`, so that a service shares the fate of a staying one that holds it (`kept_services.py`)."""
    # what has failed is of no use to anybody
    removable = {name: change for name, change in found.returning.items() if name != culprit}
    staying = [name for name, reason in (state.kept | found.kept).items() if reason not in RUNS_ONCE_REASONS]
    specs = [service.spec for service in filter(None, map(view.service_named, [*staying, *found.undecided]))]
    for name, holder in held_by_kept(view, removable, specs, created).items():
        del found.returning[name]
        if holder in found.undecided:
            found.undecided.append(name)
        else:
            found.kept[name] = f"isn't undone, because {holder} keeps the new release"


def _may_return(view: SwarmView, service: Service, change: ServiceChange, *, has_failed: bool) -> bool:
    """Whether its data lets a service go back. A release that fails during its own update always may."""
    if not _may_refuse_earlier_release(view, service, change):
        return True
    if has_failed and not _has_upgraded_data(view, service):
        return True
    return not _may_have_changed_data(view, service, change)


def _may_refuse_earlier_release(view: SwarmView, service: Service, change: ServiceChange) -> bool:
    """Whether a service's data may be of no use to the earlier release, going by the kinds of its volumes."""
    kind = kind_that_holds_back(view, service)
    if kind == VolumeKind.OTHER:
        return change.before is None or not _runs_same_image(view, service, change.before)
    return kind is not None


def kind_that_holds_back(view: SwarmView, service: Service) -> VolumeKind | None:
    """Return the kind of data on which an earlier image may do harm; None if the service has no such data."""
    spec = service.spec
    kinds = {decision.kind for decision in VolumeKinds(view).written_by(spec).values()}
    if has_unnamed_state(view, service, spec):
        is_server = is_database_server(spec) or QUORUM.of(spec.labels)
        kinds.add(VolumeKind.DATABASE if is_server else VolumeKind.OTHER)
    if VolumeKind.DATABASE in kinds:
        return VolumeKind.DATABASE
    if VolumeKind.OTHER in kinds and not declaration_of(view, service).build:
        return VolumeKind.OTHER
    return None


def _runs_same_image(view: SwarmView, service: Service, before: ServiceSpec) -> bool:
    """A tag that wasn't resolved may have moved, so the images that the tasks have got count too."""
    spec = service.spec
    pins = images_that_ran(spec, view.tasks_of_service(service.id), view.revision_of)
    has_moved = bool(pins_of(before)) and not {pin.id for pin in pins} <= {pin.id for pin in pins_of(before)}
    is_same_name = container_of(before).image == container_of(spec).image
    return is_same_name and images_of(before) == images_of(spec) and not has_moved


def could_stay(view: SwarmView, names: Iterable[str]) -> list[str]:
    """Return the services whose present release runs on their data, and so is a way out if the earlier one doesn't."""
    found = []
    for service in filter(None, map(view.service_named, names)):
        has_data = written_mounts(service.spec, service.id, 1) or has_unnamed_state(view, service, service.spec)
        if has_data and not is_rollback(service) and not is_meant_to_end(service) and _has_working_task(view, service):
            found.append(service.spec.name)
    return found


def _with_shared_folders(
    view: SwarmView, undoing: Undoing, changes: Mapping[str, ServiceChange], earlier_folders: set[str]
) -> Undoing:
    """A folder has one version, so the services that share it go back together, unless they have other data.

    `earlier_folders`: those of the services that have returned already, or that a lost client has never written.
    """
    returning, kept, undecided = dict(undoing.returning), dict(undoing.kept), list(undoing.undecided)
    staying = [*undecided, *(name for name, reason in kept.items() if reason == KEEPS_DATA)]
    # a service that joins those which go back may have further folders
    while True:
        earlier_specs = [change.before for change in returning.values() if change.before is not None]
        going_back = earlier_folders | {source for spec in earlier_specs for source in filled_sources(spec)}
        sharing = [name for name in staying if overlap(going_back, _changed_folders(changes[name]))]
        if not sharing:
            return Undoing(returning=returning, kept=kept, undecided=undecided)
        for name in sharing:
            staying.remove(name)
            undecided = [other for other in undecided if other != name]
            service = view.service_named(name)
            if service is not None and _has_data_beside_folders(view, service):
                kept[name] = KEEPS_DATA_WITH_EARLIER_FILES
            else:
                kept.pop(name, None)
                returning[name] = changes[name]


def _changed_folders(change: ServiceChange) -> set[str]:
    if change.before is None or change.after is None:
        return set()
    before, after = filled_sources(change.before), filled_sources(change.after)
    return {source for source in before.keys() & after.keys() if before[source].content != after[source].content}


def _has_upgraded_data(view: SwarmView, service: Service) -> bool:
    """Whether the update of a service with data has succeeded. A later crash doesn't make it safe to downgrade."""
    return phase_of(service) in FINISHED and not is_rollback(service) and _has_data_beside_folders(view, service)


def _has_data_beside_folders(view: SwarmView, service: Service) -> bool:
    spec = service.spec
    other_sources = written_mounts(spec, service.id, 1).keys() - filled_sources(spec).keys()
    kinds = VolumeKinds(view)
    has_more_than_files = any(kinds.of(each).kind != VolumeKind.FILES for each in other_sources)
    return has_more_than_files or has_unnamed_state(view, service, spec)


def would_run_again(view: SwarmView, service: Service | None, change: ServiceChange, now_ns: int) -> bool:
    """Whether the way back would repeat work that is done once. The release to which it leads decides."""
    present = as_observed(view, service, now_ns) if service is not None else None
    kind = ServiceKind.UNDECIDED
    if change.deployed is not None:
        kind = change.deployed.kind
    elif change.before is not None:
        # no deployment had written the service, so it had no kind
        facts = present or DeployedService(declaration=recorded_declaration(view, change.before))
        kind = decide_kind(change.before, facts)
    if kind == ServiceKind.UNDECIDED and present is not None:
        kind = present.kind
    return kind == ServiceKind.ONE_SHOT


def _was_changed_by_a_person(service: Service | None, change: ServiceChange, deployment: DeploymentHead) -> bool:
    if service is None:
        return change.after is not None
    is_back_already = change.before is not None and is_same_but_restarted(service.spec, change.before)
    return has_other_release_since(service, deployment.at_ns) and not is_back_already


def _may_have_changed_data(view: SwarmView, service: Service, change: ServiceChange) -> bool:
    """Whether a task of the new release has started on a service's data."""
    before, spec = change.before, service.spec
    is_same_program = before is not None and is_same_but_reached_otherwise(before, spec) and before.mode == spec.mode
    if is_same_program:
        return False
    tasks = view.tasks_of_service(service.id)
    return any(has_started(task) and not is_dirty(task, service, view.revision_of, None) for task in tasks)
