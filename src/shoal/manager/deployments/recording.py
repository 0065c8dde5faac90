"""Makes the record of a deployment: a draft while the leader plans its services, and then what is stored.

If deployment 5 has no verdict yet when 6 is written, 6 replaces it, and also answers for the services of 5.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence

from shoal.core.deployments import history
from shoal.core.deployments.baseline import with_baseline
from shoal.core.deployments.folder_versions import files_of_members
from shoal.core.deployments.outcome import outcome_of
from shoal.core.deployments.phases import Event, advance
from shoal.core.deployments.site_checks import with_earlier_standard
from shoal.core.deployments.transitions import MAX_TEXT_CHARACTERS, verdict_so_far
from shoal.core.orchestrate.phase import is_rollback, is_unfinished
from shoal.core.services.data_sources import all_mounts
from shoal.core.services.declarations import declaration_of
from shoal.core.services.defaults import container_of, is_job
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import DEPENDS_ON, HOME
from shoal.core.settings.values import COMPLETED
from shoal.manager.control.service_plans import current_release, previous_spec
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.containers.spec import ContainerSpec
from shoal.model.deployments import DeploymentPhase, DeploymentState, StackDeployment
from shoal.model.objects import Service
from shoal.model.releases import ReleaseRequest
from shoal.model.specs import ServiceSpec, TaskSpec
from shoal.store.view import View


def draft_of(
    view: View, stack: str, release: ReleaseRequest, removed: Sequence[str], to_prune: Sequence[Service], now_ns: int
) -> StackDeployment:
    """Return what the services of a release must know about it. `removed`: the services that go before the others."""
    specs = release.services
    dependencies = [dependency for spec in specs for dependency in DEPENDS_ON.of(spec.labels)]
    home_id = next((HOME.of(spec.labels) for spec in specs if HOME.is_set(spec.labels)), "")
    state = DeploymentState(
        phase=DeploymentPhase.WATCHING,
        phase_since_ns=now_ns,
        client_id=release.client_id[:MAX_TEXT_CHARACTERS],
        undoes_failure=release.undoes_failure and history.has_services(view, stack),
        to_prune={service.spec.name: service.id for service in to_prune},
    )
    return replace(
        new_record(view, stack, tuple(removed), release.author, now_ns),
        state=state,
        home_id=home_id if view.node(home_id) else "",
        members=tuple(spec.name for spec in specs),
        may_finish=release.may_finish,
        awaited=tuple(sorted({name for name, condition in dependencies if condition == COMPLETED})),
        exposed_ports=release.exposed_ports,
        image_ports=release.image_ports,
        builds=release.builds,
        sharing=_sharing_services(specs),
        guards_updates=release.undoes_failure,
    )


def _sharing_services(specs: Sequence[ServiceSpec]) -> tuple[ServiceSpec, ...]:
    """Return what decides the kinds of volumes, of the services that mount one which another service mounts too."""
    sources = {spec.name: {mount.source for mount in all_mounts(spec)} - {""} for spec in specs}
    user_counts = Counter(source for own in sources.values() for source in own)
    outlines = []
    for spec in specs:
        if any(user_counts[source] > 1 for source in sources[spec.name]):
            container = ContainerSpec(image=container_of(spec).image, mounts=container_of(spec).mounts)
            template = TaskSpec(container_spec=container, placement=spec.task_template.placement)
            outlines.append(ServiceSpec(name=spec.name, labels=spec.labels, mode=spec.mode, task_template=template))
    return tuple(outlines)


def finished_record(
    before: View, after: View, draft: StackDeployment, written: Sequence[str], release: ReleaseRequest
) -> tuple[StackDeployment, list[Action]]:
    """Return the record to store, and the actions that end the deployment before it."""
    stack, now_ns, provenance = draft.stack, draft.at_ns, release.provenance
    last, actions = history.last_deployment(before, stack), list[Action]()
    state = replace(draft.state, watched=tuple(written))
    never_worked, cut_short = list[str](), None
    if last is not None and draft.number > 1:
        ended = advance(verdict_so_far(before, last, now_ns), Event.REPLACE, now_ns)
        if ended != last.state:
            actions += history.plan_state(before, history.with_specs(before, last), ended)
        if not ended.was_live:
            # what has yet to pass is a part of this deployment, even if it isn't written again
            unproven = (name for name in draft.members if name in ended.watched)
            watched = tuple(dict.fromkeys((*written, *unproven)))
            never_worked = [name for name in watched if _has_never_worked(before, before.service_named(name), now_ns)]
            state = replace(state, watched=watched, follows_failure=ended.failure is not None)
        state = with_earlier_standard(state, ended)
        cut_short = last if ended.phase == DeploymentPhase.REPLACED else None
    record = replace(
        draft,
        changes=new_record(before, stack, tuple(written), draft.author, now_ns).changes,
        state=with_baseline(before, stack, state, now_ns, never_worked=never_worked, cut_short=cut_short),
        commit=provenance.commit[:MAX_TEXT_CHARACTERS],
        commit_subject=provenance.commit_subject[:MAX_TEXT_CHARACTERS],
        has_uncommitted_files=provenance.has_uncommitted_files,
        inputs=provenance.inputs,
        origin=provenance.origin,
        sources=provenance.sources,
        folders=files_of_members(after, draft.members),
    )
    return history.with_actual_changes(after, record), actions


def is_worth_recording(view: View, record: StackDeployment, release: ReleaseRequest, written: Collection[str]) -> bool:
    """Whether a deployment enters the history. An unchanged one does only if its verdict may be news."""
    services = [service for service in map(view.service_named, written) if service is not None]
    # a release that is sent twice must not run a job twice
    runs_job = any(is_job(service.spec) and not has_scheduled_runs(service.spec) for service in services)
    if record.changes or record.state.to_prune or runs_job:
        return True
    follows_doubt = record.state.follows_failure or bool(record.state.broken_sites)
    if not (release.undoes_failure or release.awaits_verdict or follows_doubt):
        return False
    last = history.last_deployment(view, record.stack) if record.number > 1 else None
    if written or last is None or last.state.unchecked_sites:
        return True
    if not release.undoes_failure:
        # after a failure, it is news that the files and the swarm agree
        return outcome_of(last.state) in ("failed", "undone")
    members = filter(None, map(view.service_named, record.members))
    lacks_guard = any(not declaration_of(view, service).is_always_guarded for service in members)
    return lacks_guard or outcome_of(last.state) != "live"


def new_record(view: View, stack: str, names: tuple[str, ...], author: str, now_ns: int) -> StackDeployment:
    """Return a record that also has the last stable spec of each service whose present release is still on trial."""
    record = history.new_deployment(view, stack, names, author[:MAX_TEXT_CHARACTERS], now_ns)
    for service in filter(None, map(view.service_named, names)):
        # a run in progress looks like an update, but it is no release on trial
        if has_scheduled_runs(service.spec):
            continue
        if is_unfinished(service) and not current_release(view, service, now_ns).is_stable:
            name = service.spec.name
            record.changes[name] = replace(record.changes[name], stable=_proven_predecessor(view, service))
    return record


def _proven_predecessor(view: View, service: Service) -> ServiceSpec | None:
    unproven = service.rollout.unproven_versions if service.rollout is not None else ()
    return None if service.previous_spec_version in unproven else previous_spec(view, service)


def _has_never_worked(view: View, service: Service | None, now_ns: int) -> bool:
    if service is None or is_meant_to_end(service) or is_rollback(service):
        return False
    return not current_release(view, service, now_ns).is_stable and _proven_predecessor(view, service) is None
