"""The job in `shoal.address.job`: it runs on the holder, and learns from variables who that is."""

from __future__ import annotations

from shoal.core.cluster.recovery import is_rehearsal
from shoal.core.orchestrate.plan import map_new_tasks
from shoal.core.orchestrate.slots import age_key
from shoal.core.settings.swarm import ADDRESS, ADDRESS_JOB
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.floating_address import HOLDER_KEY, HOLDERS, Holder
from shoal.model.objects import Service, node_name
from shoal.model.states import Availability, TaskState

# a call of an earlier holder may reach the provider late
REPEAT_NS = 300 * SECOND_NS
RETRY_NS = 15 * SECOND_NS


def holder_of(view: SwarmView) -> Holder:
    return HOLDERS.get(view, HOLDER_KEY) or Holder()


def address_settings(view: SwarmView) -> tuple[str, str]:
    """Return the address and the name of the job; either may be empty. A rehearsal must leave both alone."""
    cluster = view.cluster()
    labels = cluster.spec.labels if cluster is not None and not is_rehearsal(view) else {}
    return ADDRESS.of(labels), ADDRESS_JOB.of(labels)


def address_job(view: SwarmView) -> Service | None:
    service = view.service_named(address_settings(view)[1])
    return service if service is not None and service.spec.mode.replicated_job is not None else None


def _variables(view: SwarmView, holder: Holder) -> tuple[str, ...]:
    return (
        f"SHOAL_ADDRESS={address_settings(view)[0]}",
        f"SHOAL_HOLDER={node_name(view.node(holder.node_id), holder.node_id)}",
        f"SHOAL_HOLDER_ADDRESSES={' '.join(holder.node_addresses)}",
    )


def on_holder(view: SwarmView, service: Service, actions: list[Action]) -> list[Action]:
    """Send the new tasks of the job to the holder, whatever has caused the run. Its spec stays the user's."""
    holder = holder_of(view)
    if not holder.node_id or service is not address_job(view):
        return actions
    node = view.node(holder.node_id)
    # a holder that takes no tasks is still announced, from another node
    node_id = node.id if node is not None and node.spec.availability == Availability.ACTIVE else ""
    return map_new_tasks(actions, lambda task: replace(task, node_id=node_id, variables=_variables(view, holder)))


def next_run_ns(view: SwarmView, job: Service) -> int | None:
    """Return when to run the job again; None while there is no holder, or its last run has yet to get a task."""
    holder, iteration = holder_of(view), job.job_status and job.job_status.iteration
    last = max(
        (task for task in view.tasks_of_service(job.id) if task.job_iteration == iteration), key=age_key, default=None
    )
    if not holder.node_id or last is None:
        return None
    if last.variables != _variables(view, holder):
        return 0
    has_failed = last.status.state.is_terminal and last.status.state != TaskState.COMPLETE
    return last.status.applied_at_ns + (RETRY_NS if has_failed else REPEAT_NS)
