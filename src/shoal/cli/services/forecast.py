"""Prints what the manager expects of a change to a service, for `--dry-run`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from shoal.cli.dry_runs import print_lines
from shoal.cli.effects import print_effects
from shoal.cli.services.sending import print_warnings
from shoal.client.connection import Client
from shoal.compose.wording import changes, unwritten_changes, with_network_names
from shoal.errors import InvalidArgument
from shoal.language.texts import counted
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.model.stacks.effects import Effect
from shoal.model.status.finding import listed

MAX_TASKS_NAMED = 20


def print_update(client: Client, spec: Json, *, is_promotion: bool = False) -> None:
    """Raises what the update would be refused with."""
    plan = client.post("/shoal/stacks/plan", {"Services": [spec]})
    if plan.get("Refusals"):
        raise InvalidArgument("; ".join(each["Text"] for each in plan["Refusals"]))
    (forecast,) = plan["Services"]
    print_forecast(client, forecast | {"Canaries": 0} if is_promotion else forecast)
    print_warnings(forecast)


def print_forecast(client: Client, forecast: Json) -> None:
    """The values of variables are hidden."""
    networks = {each["Id"]: each["Name"] for each in client.get("/networks")}
    before, after = (with_network_names(forecast[key], networks) for key in ("Before", "After"))
    # a run by hand changes only the replicas, and not for good
    print_lines(
        []
        if forecast.get("IsRun") and _only_runs(before, after)
        else [*changes(before, after, hides_values=True), *unwritten_changes(before, after)]
    )
    print_lines(list(_task_lines(forecast)) or ["No task would be affected."])
    print_effects(msgspec.convert(forecast.get("Effects", ()), list[Effect]))


def _only_runs(before: ReadOnlyJson, after: ReadOnlyJson) -> bool:
    return not changes(before, {**after, "Mode": before["Mode"]}, hides_values=True)


def _task_lines(forecast: Json) -> Iterator[str]:
    def names(places: Sequence[str]) -> str:
        return listed([f"{forecast['Name']}.{place}" for place in places], MAX_TASKS_NAMED)

    if forecast.get("IsRun"):
        yield "The job would run again, in place of a run in progress."
        return
    if forecast["Replaced"]:
        yield f"Would replace {names(forecast['Replaced'])}."
    if 0 < forecast["Canaries"] < len(forecast["Replaced"]):
        yield f"Would wait for promotion after {forecast['Canaries']} of them."
    if forecast["Stopped"]:
        yield f"Would stop {names(forecast['Stopped'])}."
    if forecast["Started"]:
        yield f"Would start {counted(forecast['Started'], 'new task')}."
    if forecast["Kept"]:
        yield f"Would keep {counted(len(forecast['Kept']), 'task')} running."
