"""Asks the manager what an action would do to a service's tasks, as `stack plan` does."""

from __future__ import annotations

import copy
from collections.abc import Mapping

from shoal.client.connection import Client
from shoal.compose.wording import with_network_names
from shoal.dashboard.details import all_changes, network_names
from shoal.errors import InvalidArgument
from shoal.language.values import parse_uint
from shoal.lib.json_types import Json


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
    }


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
