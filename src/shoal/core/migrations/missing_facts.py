"""Stores what earlier releases didn't, as far as it follows from the rest of the state."""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.images.shared import known_images, newest_by_platform
from shoal.core.images.tags import TAGS, meaning, tag_name, taggings
from shoal.core.orchestrate.phase import FINISHED, rollout_from_status, stored_rollout, storing
from shoal.core.orchestrate.slots import RevisionOf, age_key, is_dirty
from shoal.core.orchestrate.trial import has_started, has_worked_for
from shoal.core.services.defaults import UPDATE_MONITOR_NS, is_job
from shoal.core.services.update_order import updates_start_first
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.containers.swarm_images import Tag
from shoal.model.deployments import DEPLOYMENT_HEADS, DEPLOYMENTS, DeploymentPhase, DeploymentState
from shoal.model.objects import Service, Task
from shoal.model.rollouts import Rollout


def deployment_states(view: SwarmView) -> list[Action]:
    """Nobody knows whether a deployment of Shoal 0.5 has worked. The rollouts do, and try a release that never did."""
    actions = []
    for record in view.records(DEPLOYMENTS.topic):
        head = DEPLOYMENT_HEADS.decode(record)
        if head.is_finished and not head.state.phase_since_ns:
            state = DeploymentState(phase=DeploymentPhase.LIVE, was_live=True, phase_since_ns=head.at_ns)
            deployment = replace(DEPLOYMENTS.decode(record), state=state)
            actions.append(DEPLOYMENTS.put(view, DEPLOYMENTS.key_of(record), deployment))
    return actions


def rollouts(view: SwarmView) -> list[Action]:
    """Shoal 0.4 stored only Docker's view of an update. Trials and deadlines of an unfinished one begin anew."""
    actions: list[Action] = []
    for service in view.services():
        if stored_rollout(service) is None and not is_job(service.spec):
            running = service.as_running
            rollout = rollout_from_status(running)
            if rollout.phase not in FINISHED and running.spec_version != 1:
                rollout = _with_past(rollout, running, view.tasks_of_service(service.id), view.revision_of)
                actions.append(storing(service, rollout))
    return actions


def _with_past(rollout: Rollout, service: Service, tasks: Collection[Task], revision_of: RevisionOf) -> Rollout:
    """Guess from the history of tasks which release has worked, and which slots have left it."""
    started = sorted(filter(has_started, tasks), key=age_key)
    outdated = {task.id: task for task in started if is_dirty(task, service, revision_of, None)}
    worked = (task for task in outdated.values() if has_worked_for(task, UPDATE_MONITOR_NS, service.meta.updated_at_ns))
    earlier_versions = [task.spec_version for task in worked if task.spec_version <= service.previous_spec_version]
    last_started = {task.slot or task.node_id: task for task in started}
    committed = tuple(place for place, task in last_started.items() if task.id not in outdated)
    return replace(
        rollout,
        stable_version=max(earlier_versions, default=0),
        committed=() if updates_start_first(service.spec, service.update_defaults) else committed,
    )


def tags(view: SwarmView) -> list[Action]:
    """Shoal 0.7 recorded no tags. Among the taggings that no record accounts for, the nodes' clocks decide."""
    nodes, actions = list(view.nodes()), []
    for name in sorted({tag_name(image) for image in known_images(nodes) if image.tag}):
        tag = TAGS.get(view, name) or Tag()
        unseen = {
            node.id: image for node, image in taggings(nodes, name) if tag.seen.get(node.id) != image.tagged_at_ns
        }
        if unseen:
            for image in newest_by_platform(unseen.values()):
                tag = meaning(tag, image)
            seen = tag.seen | {node_id: image.tagged_at_ns for node_id, image in unseen.items()}
            actions.append(TAGS.put(view, name, replace(tag, seen=seen)))
    return actions
