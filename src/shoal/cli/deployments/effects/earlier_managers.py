"""Finds the effects of a deployment if the manager tells none: it is of Shoal 0.7, or the plan is too large for it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from shoal.cli.stacks.state import CurrentStack
from shoal.compose.plan import REMOVE, PlannedChange
from shoal.core.effects.comparison import Circumstances, compare
from shoal.core.effects.mounts import emptied_volume
from shoal.core.effects.release import Release, ValueKey, values_in_spec
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect


def effects_without_manager(
    current: CurrentStack, specs: Mapping[str, ReadOnlyJson], changes: Sequence[PlannedChange], forecast: ReadOnlyJson
) -> list[Effect]:
    """Only the manager knows which values the stack has had, and which files a secret carries."""
    removed = {change.name for change in changes if change.action == REMOVE}
    live = {name: item["Spec"] for name, item in current.by_kind["service"].items()}
    wanted = {name: spec for name, spec in live.items() if name not in removed} | dict(specs)
    for service in forecast.get("Services", ()):
        live[service["Name"]], wanted[service["Name"]] = service["Before"], service["After"]
    by_hand = {change.name: change.by_hand for change in changes if change.by_hand is not None}
    effects = compare(_release(live.values()), _release(wanted.values()), Circumstances(by_hand=by_hand))
    for service in forecast.get("Services", ()):
        effects += [emptied_volume(service["Name"], target) for target in service.get("EmptiedTargets", ())]
    return effects + [Effect(text=f"{change.kind} {change.name} changes") for change in changes if change.has_new_data]


def _release(specs_as_json: Iterable[ReadOnlyJson]) -> Release:
    specs = msgspec.convert(list(specs_as_json), list[ServiceSpec])
    values: dict[ValueKey, bytes] = {}
    for spec in specs:
        values |= values_in_spec(spec, has_data=False)
    return Release({spec.name: spec for spec in specs}, values)
