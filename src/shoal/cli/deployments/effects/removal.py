"""What `service rm` and `stack rm` do before and while they remove services."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec

from shoal.cli.deployments.effects.consent import Consent
from shoal.cli.dry_runs import print_lines
from shoal.cli.services.stop_order import await_removed, in_stop_order
from shoal.cli.session import fail_with
from shoal.client.connection import Client, UnknownRequest
from shoal.core.effects.harm import harmful
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.model.stacks.effects import Effect, RemovalPlan

NOTHING_REMOVED = "nothing was removed"


def check_removal(client: Client, ids: Mapping[str, Sequence[str]], given: ReadOnlyJson) -> None:
    """Raise ShoalError if any of these objects, given by kind, can't go, or if nobody accepts the harm."""
    try:
        effects = _effects_of_removal(client, ids)
    except UnknownRequest:
        # Docker
        return
    Consent(given).obtain(harmful(effects), "Remove anyway?", NOTHING_REMOVED)


def print_removal(
    client: Client, ids: Mapping[str, Sequence[str]], names: Mapping[str, Iterable[str]], given: ReadOnlyJson
) -> None:
    """Print the dry run. Raises ShoalError if a script would be refused. `names`: by kind, like `ids`."""
    effects = _effects_of_removal(client, ids)
    print_lines(f"Would remove {kind} {name}." for kind, of_kind in names.items() for name in of_kind)
    Consent(given, is_dry_run=True).obtain(effects, "", "nothing would be removed")


def _effects_of_removal(client: Client, ids: Mapping[str, Sequence[str]]) -> Sequence[Effect]:
    answer = client.post("/shoal/removals/plan", {f"{kind.capitalize()}s": each for kind, each in ids.items()})
    plan = msgspec.convert(answer, RemovalPlan)
    if plan.obstacles:
        fail_with([*plan.obstacles, NOTHING_REMOVED])
    return plan.effects


def remove_in_order(client: Client, services: Mapping[str, Json], remove: Callable[[str], bool]) -> None:
    """Call `remove`, which tells whether it has succeeded, with each key.

    A service loses its names as soon as it is removed, so those that depend on it must have ended by then.
    """
    removed_ids: list[str] = []
    for keys in in_stop_order(client, services):
        await_removed(client, removed_ids)
        removed_ids = [services[key]["ID"] for key in keys if remove(key)]
