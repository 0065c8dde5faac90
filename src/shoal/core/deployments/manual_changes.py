"""Remembers what people change in a stack's services without a deployment, such as a hotfix by `service update`. Pure.

Specs can't tell that afterwards, because the swarm changes them too: for each scheduled run, and to follow a tag. So
the request that a person sends leaves a mark on the service, until the next deployment or rollback writes it.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.core.deployments.history import last_deployment, services_of
from shoal.core.deployments.phases import RUNNING
from shoal.core.orchestrate.comparison import is_same_but_restarted, is_same_spec
from shoal.core.orchestrate.phase import is_rollback, stored_rollout
from shoal.core.services.kinds import kind_of, with_present_kind
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.deployments import DeploymentHead, ServiceChange
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import ManualChange, ServiceKind


def as_changed_by_hand(view: SwarmView, before: Service, after: Service, now_ns: int) -> Service:
    """Return a service that a person has updated or rolled back. A mere restart is no change."""
    last = last_deployment(view, stack_label(before.spec))
    restarted = replace(before.spec.task_template, force_update=after.spec.task_template.force_update)
    if last is None or is_same_spec(replace(before.spec, task_template=restarted), after.spec):
        return after
    mark = replace(before.manual_change or ManualChange(at_ns=0), at_ns=now_ns)
    if not is_same_but_restarted(before.spec, after.spec):
        deployed_spec = _spec_before_hotfix(before, last) or before.spec
        mark = replace(mark, release_at_ns=now_ns, deployed_spec=deployed_spec)
    return replace(after, manual_change=mark)


def with_new_payload(
    view: SwarmView, service: Service, renewed: Callable[[ServiceSpec], ServiceSpec], now_ns: int
) -> Service:
    """Return a service that gets new data of a secret or config from somebody else than its own deployment.

    `renewed` gives a spec that data, so that undoing a hotfix doesn't undo the rotation of a secret.
    """
    last = last_deployment(view, stack_label(service.spec))
    if last is None:
        return service
    deployed_spec = _spec_before_hotfix(service, last)
    mark = ManualChange(at_ns=now_ns, release_at_ns=now_ns, deployed_spec=deployed_spec and renewed(deployed_spec))
    return replace(service, manual_change=mark)


def has_other_release_since(service: Service, since_ns: int) -> bool:
    """Whether a person has given a service another release since then, and it hasn't been rolled back."""
    mark = service.manual_change
    return mark is not None and mark.release_at_ns >= since_ns and not is_rollback(service)


def hotfixes(view: SwarmView, last: DeploymentHead) -> dict[str, ServiceChange]:
    """Return the releases that people have made since a stack's last deployment ended, and that still run."""
    found = {}
    for service in services_of(view, last.stack):
        deployed_spec = _spec_before_hotfix(service, last)
        if deployed_spec is None or kind_of(with_present_kind(view, service, last.at_ns)) == ServiceKind.ONE_SHOT:
            continue
        if not is_same_but_restarted(deployed_spec, service.spec):
            found[service.spec.name] = ServiceChange(
                before=deployed_spec, after=service.spec, deployed=service.deployed
            )
    return found


def failed_hotfixes(view: SwarmView, last: DeploymentHead) -> list[str]:
    """Return the services whose hotfix was rolled back automatically, and still has its finding."""
    names = []
    for service in services_of(view, last.stack):
        rollout = stored_rollout(service)
        if _spec_before_hotfix(service, last) is not None and rollout is not None and rollout.cause:
            names.append(service.spec.name)
    return names


def _spec_before_hotfix(service: Service, last: DeploymentHead) -> ServiceSpec | None:
    mark = service.manual_change
    if mark is None or last.state.phase in RUNNING or mark.release_at_ns <= last.state.phase_since_ns:
        return None
    return mark.deployed_spec
