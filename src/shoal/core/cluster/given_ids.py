"""Nodes that keep the ids they have in a Docker Swarm, so that constraints which name them stay valid."""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.core.settings.swarm import EXPECTED_NODES
from shoal.errors import InvalidArgument


def check_node_id(node_id: str) -> None:
    """Raise InvalidArgument unless the text has the form of an id."""
    if not re.fullmatch(r"[a-z0-9]{25}", node_id):
        raise InvalidArgument(f'NodeID "{node_id}" is invalid: use 25 digits and small letters, or omit it')


def check_expected(node_id: str, labels: Mapping[str, str], is_taken: bool) -> None:
    """Refuse an id that no manager has announced: a token must not be enough to pose as a node that was removed."""
    check_node_id(node_id)
    if node_id not in EXPECTED_NODES.of(labels):
        raise InvalidArgument(
            f"NodeID {node_id} isn't listed in the swarm's label {EXPECTED_NODES}: add it, or omit it"
        )
    if is_taken:
        raise InvalidArgument(f"NodeID {node_id} is taken: remove that node with shoal node rm first")
