"""Lets the usual plans work on a scheduled run: on its own revision and nodes (see core/services/scheduled_runs.py)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.model.actions import Action, PatchService, SwitchTraffic
from shoal.model.base import replace
from shoal.model.objects import Node, Service
from shoal.model.states import Availability


def nodes_for_run(service: Service, nodes: Mapping[str, Node]) -> dict[str, Node]:
    """Return the nodes with those paused that have joined or become suitable since the run began."""
    own_ids = frozenset(nodes if service.run_node_ids is None else service.run_node_ids)
    return {
        id_: replace(node, spec=replace(node.spec, availability=Availability.PAUSE))
        if id_ not in own_ids and node.spec.availability == Availability.ACTIVE
        else node
        for id_, node in nodes.items()
    }


def for_stored_service(actions: Iterable[Action], stored: Service) -> list[Action]:
    """Return the actions of a plan for `stored.as_running`, with preconditions that the stored service meets."""
    return [
        replace(each, spec_version=stored.spec_version) if isinstance(each, PatchService | SwitchTraffic) else each
        for each in actions
    ]
