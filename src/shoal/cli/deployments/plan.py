"""Compares a stack with the swarm. The manager predicts which tasks a deployment would replace.

Comparing specs here wouldn't do. For example, new data in a secret restarts its services, although their specs in the
files are the same, and only the manager can compare that data. So the client compares specs only for a service
that the manager would refuse.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from shoal.cli.stacks.project_files.plan_lines import with_file_names
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.cli.stacks.state import CurrentStack
from shoal.compose.plan import CREATE, KEEP, REMOVE, PlannedChange, forecast_change, payload_change, service_change
from shoal.compose.stack import Stack
from shoal.compose.wording import with_network_names
from shoal.core.losses.listings import FileChanges
from shoal.core.services.label_proxies import is_label_proxy
from shoal.core.settings.service import DEPENDS_ON
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.base import replace
from shoal.model.deployments import ChangesByHand, Remark
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, ValueOrigins


class Plan(NamedTuple):
    """`changes`: in the order of their writes. `refusals`: the writes that the manager's dry run has refused."""

    changes: list[PlannedChange]
    refusals: list[Remark]
    effects: list[Effect]


def plan_deploy(
    current: CurrentStack,
    stack: Stack,
    specs: Mapping[str, ReadOnlyJson],
    logins: SentLogins,
    *,
    removed: list[str],
    files: Mapping[str, FileChanges],
    origins: ValueOrigins,
) -> Plan:
    """Return what a deployment would do.

    Args:
        current: state of the stack in the swarm.
        stack: its desired state.
        specs: of its services, as they will be sent.
        logins: the credentials that will be sent with them.
        removed: the services to prune.
        files: what changes in the project's mounts, by their names.
        origins: of the values that no commit explains.
    """
    names = _in_order(current, stack)
    forecast = _request_preview(current, stack, [specs[name] for name in names], removed, logins, origins)
    current.unchanged_at = dict.fromkeys(forecast["Unchanged"], str(forecast["Time"]))
    changes = [PlannedChange(kind="service", name=name, action=REMOVE) for name in removed]
    for name in stack.networks:
        action = KEEP if name in current.by_kind["network"] else CREATE
        changes.append(PlannedChange(kind="network", name=name, action=action))
    payloads = {(payload["Kind"], payload["Name"]): payload for payload in forecast["Payloads"]}
    for kind, desired in (("secret", stack.secrets), ("config", stack.configs)):
        for name, body in desired.items():
            item = current.by_kind[kind].get(name)
            changes.append(payload_change(kind, body, item["Spec"] if item else None, payloads.get((kind, name))))
    services = {predicted["Name"]: predicted for predicted in forecast["Services"]}
    by_hand = msgspec.convert(forecast["ChangedByHand"], dict[str, ChangesByHand])
    for name in names:
        change = replace(_service_change(current, stack, name, services.get(name)), by_hand=by_hand.get(name))
        changes.append(with_file_names(change, stack, files))
    changes += [
        forecast_change(predicted, is_outside=True) for name, predicted in services.items() if name not in specs
    ]
    effects = msgspec.convert(forecast["Effects"], list[Effect])
    return Plan(changes, msgspec.convert(forecast["Refusals"], list[Remark]), effects)


def _request_preview(
    current: CurrentStack,
    stack: Stack,
    specs: list[ReadOnlyJson],
    removed: list[str],
    logins: SentLogins,
    origins: ValueOrigins,
) -> ReadOnlyJson:
    auths = {}
    for spec in specs:
        for auth in logins.headers(spec["Labels"][IMAGE_LABEL]).values():
            auths[spec["Name"]] = auth
    body = {
        "Services": specs,
        "Secrets": list(stack.secrets.values()),
        "Configs": list(stack.configs.values()),
        "Networks": list(stack.networks),
        "Removed": removed,
        "RegistryAuths": auths,
        "Stack": stack.name,
        "Origins": msgspec.to_builtins(origins),
    }
    forecast: ReadOnlyJson = current.client.post("/shoal/stacks/plan", body)
    return forecast


def _service_change(current: CurrentStack, stack: Stack, name: str, forecast: ReadOnlyJson | None) -> PlannedChange:
    """Return the change that the manager predicts or, without a forecast, the difference of the two specs."""
    desired = stack.services[name]
    if forecast is not None:
        named = {key: with_network_names(forecast[key], current.networks) for key in ("Before", "After")}
        return forecast_change(
            {**forecast, **named},
            is_built=desired["Labels"][IMAGE_LABEL] in current.built,
            passwords=stack.passwords,
            hides_variables=stack.has_stored_variables,
        )
    item = current.by_kind["service"].get(name)
    deployed = None if item is None else _in_file_terms(item["Spec"], current.networks)
    return service_change(name, desired, deployed, stack.passwords, hides_variables=stack.has_stored_variables)


def _in_order(current: CurrentStack, stack: Stack) -> list[str]:
    """Return the services in the order of their writes: first those that free a port, which another may take over.

    Their dependencies are written even earlier, or they would mistake the previous migration for the new one.
    """
    first: set[str] = set()
    awaited: set[str] = set()
    for name, spec in reversed(stack.services.items()):
        before = _published((current.by_kind["service"].get(name) or {}).get("Spec", {}))
        frees_port = bool(before - _published(spec))
        takes_port = bool(_published(spec) - before)
        if frees_port or (name in awaited and not takes_port):
            first.add(name)
        if name in first or name in awaited:
            awaited.update(dict(DEPENDS_ON.of(spec["Labels"])))
    # sites are placed as soon as they are written, and can only join a proxy that exists
    new = (name for name in stack.services if name not in current.by_kind["service"])
    proxies = {name for name in new if is_label_proxy(msgspec.convert(stack.services[name], ServiceSpec))}
    return sorted(stack.services, key=lambda name: (name not in first, name not in proxies))


def _published(spec: ReadOnlyJson) -> set[tuple[str, int]]:
    ports = (spec.get("EndpointSpec") or {}).get("Ports") or ()
    return {(port.get("Protocol") or "tcp", port["PublishedPort"]) for port in ports if port.get("PublishedPort")}


def _in_file_terms(spec: ReadOnlyJson, networks: Mapping[str, str]) -> ReadOnlyJson:
    """Return a spec like files define it: with names of networks, and without the digest of the image."""
    template = with_network_names(spec, networks)["TaskTemplate"]
    container = dict(template.get("ContainerSpec") or {})
    container["Image"] = (spec.get("Labels") or {}).get(IMAGE_LABEL, container.get("Image", ""))
    return {**spec, "TaskTemplate": {**template, "ContainerSpec": container}}
