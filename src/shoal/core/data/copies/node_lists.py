"""`Node.data_homes`: the form in which Shoal up to 0.4 stores which slots use the data of a node.

A manager of such a version may lead at any time during an upgrade, and knows nothing else. So every change of a record
is repeated in these lists, and where a list differs from the record, the list is newer.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.services.data_sources import is_volume_name
from shoal.core.view import SwarmView
from shoal.model.actions import Action, Replace
from shoal.model.base import replace
from shoal.model.objects import DataHome, Node
from shoal.model.volumes.records import DataCopy


def listed_users(view: SwarmView) -> dict[str, dict[str, list[DataHome]]]:
    """Return the users of all data, by source and node."""
    users: dict[str, dict[str, list[DataHome]]] = {}
    for node in view.nodes():
        for home in node.data_homes:
            users.setdefault(home.source, {}).setdefault(node.id, []).append(home)
    return users


def plan_lists(nodes: list[Node], copies: Mapping[str, tuple[DataCopy, ...]]) -> list[Action]:
    """Return the writes that make the lists of nodes agree with these copies, which are by source."""
    users: dict[str, list[DataHome]] = {}
    for of_source in copies.values():
        for copy in of_source:
            users.setdefault(copy.node_id, []).extend(copy.users)
    actions: list[Action] = []
    for node in nodes:
        homes = (*(each for each in node.data_homes if each.source not in copies), *users.get(node.id, ()))
        if set(homes) != set(node.data_homes):
            actions.append(Replace(object=replace(node, data_homes=homes), expected_version=node.meta.version))
    return actions


def may_have(node: Node, source: str) -> bool:
    """Whether a source may be on a node: not if the volume was removed, or turned out to be on a server."""
    return node.volumes is None or not is_volume_name(source) or source in node.volumes


def with_volumes(view: SwarmView, node: Node, volumes: tuple[str, ...] | None) -> Node:
    """Return a node that has these volumes. A volume that is removed after its service is given up, not lost."""
    changed = replace(node, volumes=volumes)

    def is_given_up(home: DataHome) -> bool:
        is_removed_now = may_have(node, home.source) and not may_have(changed, home.source)
        return is_removed_now and view.service_named(home.service_name) is None

    return replace(changed, data_homes=tuple(home for home in node.data_homes if not is_given_up(home)))
