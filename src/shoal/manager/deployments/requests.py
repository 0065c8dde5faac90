"""Plans the beginning of a deployment, which its client asks for before its first write.

If deployment 5 has no verdict yet when 6 begins, 6 replaces it, and also answers for the services that 5 has written.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.deployments import history
from shoal.core.deployments.baseline import with_baseline
from shoal.core.deployments.deployed_services import plan_guards
from shoal.core.deployments.phases import Event, advance
from shoal.core.deployments.site_checks import with_earlier_standard, with_statuses_before
from shoal.core.deployments.transitions import MAX_TEXT_CHARACTERS, verdict_so_far
from shoal.core.effects.wording import lines_to_store
from shoal.core.losses.live import live_release, with_known_repository
from shoal.core.orchestrate.phase import is_rollback, is_unfinished
from shoal.core.project_files.private import returning_files
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.errors import Conflict
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.manager.control.service_plans import current_release, previous_spec
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.deployments import DeploymentPhase, DeploymentStart, DeploymentState, StackDeployment
from shoal.model.objects import Service
from shoal.model.routes import SiteAnswer
from shoal.model.specs import ServiceSpec
from shoal.store.store import Planned
from shoal.store.view import View


def plan_beginning(
    view: View, stack: str, start: DeploymentStart, actor: str, answers: Mapping[str, SiteAnswer | None], now_ns: int
) -> Planned[int]:
    """Return the actions that record a deployment and end the one before it, with its number. Raises Conflict.

    `answers`: of the stack's routes, by address.
    """
    last = history.last_deployment(view, stack)
    if last is not None and start.after not in (None, last.number):
        raise Conflict(f"nothing was deployed, because {last.author} has changed stack {stack} meanwhile: deploy again")
    if not start.withholds_private_files and (paths := returning_files(live_release(view, stack), start.sources)):
        raise Conflict(f"nothing was deployed, because this command would send {paths[0]} with its folder: upgrade it")
    record, actions = new_record(view, stack, start.services, start.author, now_ns), list[Action]()
    state = DeploymentState(
        phase_since_ns=now_ns,
        client_id=start.client_id[:MAX_TEXT_CHARACTERS],
        actor=actor,
        undoes_failure=start.undoes_failure and history.has_services(view, stack),
        watched=start.services,
        to_prune={
            service.spec.name: service.id
            for service in history.services_of(view, stack)
            if service.spec.name in start.to_prune
        },
    )
    never_worked, cut_short = list[str](), None
    if last is not None and record.number > 1:
        before = advance(verdict_so_far(view, last, now_ns), Event.REPLACE, now_ns)
        if before != last.state:
            actions += history.plan_state(view, history.with_specs(view, last), before)
        if not before.was_live:
            # what has yet to pass is a part of this deployment, even if it isn't written again
            watched = (*start.services, *(name for name in start.unchanged if name in before.watched))
            never_worked = [name for name in watched if _has_never_worked(view, view.service_named(name), now_ns)]
            state = replace(state, watched=watched, follows_failure=before.failure is not None)
        state = with_earlier_standard(state, before)
        cut_short = last if before.phase == DeploymentPhase.REPLACED else None
    state = with_baseline(view, stack, state, now_ns, never_worked=never_worked, cut_short=cut_short)
    record = replace(
        _with_declarations(record, start),
        state=with_statuses_before(state, answers),
        home_id=start.home_id if view.node(start.home_id) else "",
        commit=start.commit[:MAX_TEXT_CHARACTERS],
        commit_subject=start.commit_subject[:MAX_TEXT_CHARACTERS],
        has_uncommitted_files=start.has_uncommitted_files,
        inputs=start.inputs,
        origin=with_known_repository(view, stack, start.origin),
        sources=start.sources,
        members=(*start.services, *start.unchanged),
        effects=lines_to_store(start.effects or ()),
        has_shown_effects=start.effects is not None,
    )
    if start.undoes_failure:
        actions += plan_guards(view, start.unchanged, now_ns)
    return Planned([*actions, *history.plan_storing(view, record)], record.number)


def _with_declarations(record: StackDeployment, start: DeploymentStart) -> StackDeployment:
    return replace(
        record,
        may_finish=start.may_finish,
        awaited=start.awaited,
        exposed_ports=start.exposed_ports,
        image_ports=start.image_ports,
        builds=start.builds,
        sharing=tuple(spec for spec in start.sharing if spec.labels.get(NAMESPACE_LABEL) == record.stack),
        guards_updates=start.undoes_failure,
    )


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
