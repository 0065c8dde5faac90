"""What `service rm` and `stack rm` do before and while they remove services."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

import msgspec

from shoal.cli.deployments.effects.consent import Consent
from shoal.cli.services.stop_order import await_removed, in_stop_order
from shoal.cli.session import fail_with
from shoal.client.connection import Client, UnknownRequest
from shoal.lib.json_types import Json
from shoal.model.stacks.effects import RemovalPlan

NOTHING_REMOVED = "nothing was removed"


def check_removal(client: Client, ids: Mapping[str, Sequence[str]], *, accepts_losses: bool) -> None:
    """Raise ShoalError if any of these objects, given by kind, can't go, or if nobody accepts the harm."""
    try:
        answer = client.post("/shoal/removals/plan", {f"{kind.capitalize()}s": each for kind, each in ids.items()})
    except UnknownRequest:
        # Docker
        return
    plan = msgspec.convert(answer, RemovalPlan)
    if plan.obstacles:
        fail_with([*plan.obstacles, NOTHING_REMOVED])
    Consent(is_given=accepts_losses).obtain(plan.effects, "Remove anyway?", NOTHING_REMOVED)


def remove_in_order(client: Client, services: Mapping[str, Json], remove: Callable[[str], bool]) -> None:
    """Call `remove`, which tells whether it has succeeded, with each key.

    A service loses its names as soon as it is removed, so those that depend on it must have ended by then.
    """
    removed_ids: list[str] = []
    for keys in in_stop_order(client, services):
        await_removed(client, removed_ids)
        removed_ids = [services[key]["ID"] for key in keys if remove(key)]
