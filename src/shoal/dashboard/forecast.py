"""Asks the manager what an action would do, as `stack plan` does. `losses` are those that need a person's consent."""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from urllib.parse import quote

import msgspec

from shoal.client.connection import Client
from shoal.compose.wording import with_network_names
from shoal.core.effects.harm import harmful
from shoal.core.effects.wording import summary_lines, warning_text
from shoal.dashboard.details import all_changes, network_names
from shoal.errors import InvalidArgument
from shoal.language.values import parse_uint
from shoal.lib.json_types import Json
from shoal.model.stacks.effects import Effect, RemovalPlan


def forecast(client: Client, action: str, service_id: str, values: Mapping[str, str]) -> Json:
    """Return the changes, and the fate of the tasks. Blocking. Raises what the action itself would be refused with."""
    service = client.get(f"/services/{service_id}")
    if action in ("rollback", "rollback-to"):
        query = {"to": values["revision"].strip()} if action == "rollback-to" else {}
        found = client.get(f"/shoal/services/{service_id}/rollback", query)
    else:
        plan = client.post("/shoal/stacks/plan", {"Services": [changed_spec(service["Spec"], action, values)]})
        if plan.get("Refusals"):
            raise InvalidArgument("; ".join(each["Text"] for each in plan["Refusals"]))
        found = plan["Services"][0]
    networks = network_names(client)
    before, after = (with_network_names(found[key], networks) for key in ("Before", "After"))
    return {
        "changes": all_changes(before, after, hides_values=True),
        "replaced": found["Replaced"],
        "stopped": found["Stopped"],
        "started": found["Started"],
        "kept": len(found["Kept"]),
        "canaries": found["Canaries"] if action != "promote" else 0,
        "warnings": found["Warnings"],
        "losses": _losses(msgspec.convert(found.get("Losses", ()), list[Effect])),
    }


def stack_forecast(client: Client, stack: str, deployment: str) -> Json:
    """Return the effects of a stack's rollback, in the form of `forecast`. Blocking."""
    plan = client.post(
        f"/shoal/stacks/{quote(stack, safe='')}/rollback", query={"to": deployment.strip(), "dryRun": True}
    )
    effects = msgspec.convert(plan.get("Effects", ()), list[Effect])
    of_steps = [f"{step['Name']}: {text}" for step in plan["Services"] for text in step.get("Warnings", ())]
    return _without_tasks([*summary_lines(stack, effects), *_losses(effects), *of_steps], _losses(effects))


def removal_forecast(client: Client, service_ids: Sequence[str]) -> Json:
    """Return what other stacks lose with these services, in the form of `forecast`. Blocking."""
    plan = msgspec.convert(client.post("/shoal/removals/plan", {"Services": service_ids}), RemovalPlan)
    return _without_tasks(_losses(plan.effects), _losses(plan.effects))


def _losses(effects: Sequence[Effect]) -> list[str]:
    return list(dict.fromkeys(map(warning_text, harmful(effects))))


def _without_tasks(warnings: list[str], losses: list[str]) -> Json:
    tasks = {"replaced": [], "stopped": [], "started": 0, "kept": 0, "canaries": 0}
    return {"changes": [], **tasks, "warnings": warnings, "losses": losses}


def changed_spec(spec: Json, action: str, values: Mapping[str, str]) -> Json:
    """Return the spec that an action's command would send. Pure. Raises InvalidArgument."""
    spec = copy.deepcopy(spec)
    template = spec["TaskTemplate"]
    if action == "scale":
        mode, field = (
            ("Replicated", "Replicas") if "Replicated" in spec["Mode"] else ("ReplicatedJob", "TotalCompletions")
        )
        try:
            spec["Mode"].setdefault(mode, {})[field] = parse_uint(values["replicas"].strip())
        except ValueError as error:
            raise InvalidArgument(f"replicas: {error}") from None
    elif action == "image":
        # what the same tag means by now is only found out by the command
        if (image := values["image"].strip()) != template["ContainerSpec"]["Image"].partition("@")[0]:
            template["ContainerSpec"]["Image"] = image
    elif action == "restart":
        template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1
    return spec
