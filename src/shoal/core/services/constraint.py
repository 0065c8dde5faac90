"""Placement constraints: `key==value` and `key!=value`.

Values are compared as a whole, ignoring case. A missing label counts as an empty value. Unlike Docker, Shoal rejects an
unknown key when a service is created, instead of leaving its tasks pending forever. Since Docker accepts such services,
that check is separate from parsing (`check_keys`).
"""

from __future__ import annotations

import ipaddress
import re
from functools import lru_cache

from shoal.errors import InvalidArgument
from shoal.model.base import Struct
from shoal.model.objects import Node
from shoal.model.specs import Placement, ServiceSpec

_KEY = re.compile(r"[a-z_][a-z0-9\-_.]+", re.IGNORECASE)
_VALUE = re.compile(r"[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+", re.IGNORECASE)
NODE_LABEL_PREFIX = "node.labels."
ENGINE_LABEL_PREFIX = "engine.labels."
LABEL_PREFIXES = (NODE_LABEL_PREFIX, ENGINE_LABEL_PREFIX)
KEYS = ("node.id", "node.hostname", "node.role", "node.ip", "node.platform.os", "node.platform.arch")


class Constraint(Struct):
    """One condition on a node. `equal` is False for `!=`."""

    key: str
    equal: bool
    value: str


# plans parse the constraints of every task again, but a swarm has only a few different ones
@lru_cache(maxsize=1024)
def parse(expressions: tuple[str, ...]) -> tuple[Constraint, ...]:
    """Parse constraints.

    Raises:
        InvalidArgument: a missing operator, or an invalid key or value; Docker's message.
    """
    return tuple(_parse_one(expression) for expression in expressions)


def _parse_one(expression: str) -> Constraint:
    for operator, equal in (("==", True), ("!=", False)):
        key, found, value = expression.partition(operator)
        if not found:
            continue
        key, value = key.strip(), value.strip()
        if not _KEY.fullmatch(key):
            raise InvalidArgument(f"key '{key}' is invalid")
        if not _VALUE.fullmatch(value):
            raise InvalidArgument(f"value '{value}' is invalid")
        return Constraint(key=key, equal=equal, value=value)
    raise InvalidArgument("constraint expected one operator from ==, !=")


def check_keys(constraints: tuple[Constraint, ...]) -> None:
    """Reject keys that no node can have. Raises InvalidArgument, listing the valid ones."""
    for each in constraints:
        key = each.key.lower()
        if key in KEYS or any(key.startswith(prefix) and key != prefix for prefix in LABEL_PREFIXES):
            continue
        raise InvalidArgument(
            f"constraint key '{each.key}' is unknown: use {', '.join(KEYS)}, "
            f"{NODE_LABEL_PREFIX}KEY or {ENGINE_LABEL_PREFIX}KEY"
        )


def matches_all(constraints: tuple[Constraint, ...], node: Node) -> bool:
    """Whether a node satisfies all constraints."""
    return all(matches(constraint, node) for constraint in constraints)


def matches(constraint: Constraint, node: Node) -> bool:
    """Whether a node satisfies a constraint. No node satisfies one with an unknown key."""
    key = constraint.key.lower()
    if key == "node.ip":
        return _matches_address(constraint, node.status.address)
    if key.startswith(NODE_LABEL_PREFIX):
        actual = node.spec.labels.get(constraint.key[len(NODE_LABEL_PREFIX) :], "")
    elif key.startswith(ENGINE_LABEL_PREFIX):
        actual = node.description.engine_labels.get(constraint.key[len(ENGINE_LABEL_PREFIX) :], "")
    else:
        attributes = {
            "node.id": node.id,
            "node.hostname": node.description.hostname,
            "node.role": "manager" if node.manager_status else "worker",
            "node.platform.os": node.description.platform.os,
            "node.platform.arch": node.description.platform.architecture,
        }
        if key not in attributes:
            return False
        actual = attributes[key]
    return (actual.lower() == constraint.value.lower()) is constraint.equal


def _matches_address(constraint: Constraint, address: str) -> bool:
    try:
        inside = ipaddress.ip_address(address) in ipaddress.ip_network(constraint.value, strict=False)
    except ValueError:
        return False
    return inside is constraint.equal


def placement_of(spec: ServiceSpec) -> Placement:
    return spec.task_template.placement or Placement()


def may_run_on(spec: ServiceSpec, node: Node | None) -> bool:
    """Whether a node exists and satisfies a service's constraints."""
    return node is not None and matches_all(parse(placement_of(spec).constraints), node)
