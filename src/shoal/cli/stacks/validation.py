"""Applies the managers' rules to a stack without a daemon, and finds the settings that break them.

A manager refuses a spec at its first error, and knows no lines. So a refused spec is built up again from an empty one.
If adding its second port makes it invalid, that port is reported with its line and left out, and the search goes on.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import msgspec

from shoal.compose.places import FIELDS, detail_of
from shoal.compose.problems import Problems
from shoal.compose.stack import Stack
from shoal.core.containers.names import MAX_SERVICE_NAME, validate_dns_name
from shoal.core.effects.wording import sentence_of
from shoal.core.networks.kinds import PREDEFINED_BY_NAME
from shoal.core.networks.validate import prepare_network
from shoal.core.tasks.container_config import check_placeholders
from shoal.core.validation.payload import validate_config, validate_secret
from shoal.core.validation.service import prepare_service
from shoal.engine.runtime.log_options import DRIVERS
from shoal.errors import ShoalError
from shoal.language.golang_json import decode_body
from shoal.lib.json_types import Json
from shoal.manager.control.runnable import check_runnable
from shoal.model.base import replace
from shoal.model.containers.standalone import HOST
from shoal.model.specs import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec
from shoal.model.stacks.effects import Effect, obstacle
from shoal.store.events import EventRing
from shoal.store.tables import Tables
from shoal.store.view import View

# for messages in Docker's words, which name no remedy
_REMEDIES = {
    "image": "write [REGISTRY/]NAME[:TAG] with the name in lower case; is a variable empty?",
    "constraint": "write KEY==VALUE or KEY!=VALUE",
    "update": "failure_action is pause, continue or rollback, and order is stop-first or start-first",
    "rollback": "failure_action is pause or continue, and order is stop-first or start-first",
    "port": "publish each port once, and with endpoint_mode dnsrr only in mode host",
}
_NETWORK_REMEDY = f"use at most {MAX_SERVICE_NAME} letters, digits, - and _, and no dots"
_NAME_REMEDY = (
    f"rename the service or the stack: together, at most {MAX_SERVICE_NAME} letters, digits, - and _, "
    "with a letter or digit at each end"
)


def split_invalid(stack: Stack) -> tuple[Stack, list[Effect]]:
    """Return a stack without what any swarm would refuse, so that the rest can be checked; and the refusals."""
    refusals: list[Effect] = []
    services = {}
    for name, spec in stack.services.items():
        if _has_valid_name(name, refusals):
            services[name] = _valid_part(spec, refusals)
    networks = _valid("network", stack.networks, lambda body: prepare_network(decode_body(body, NetworkSpec)), refusals)
    _valid("secret", stack.secrets, lambda body: validate_secret(decode_body(body, SecretSpec)), refusals)
    _valid("config", stack.configs, lambda body: validate_config(decode_body(body, ConfigSpec)), refusals)
    return replace(stack, services=services, networks=networks), refusals


def _valid(
    kind: str, bodies: dict[str, Json], check: Callable[[bytes], object], refusals: list[Effect]
) -> dict[str, Json]:
    """Return the objects that pass a check, and add to `refusals` why the others don't."""
    valid = {}
    for name, body in bodies.items():
        try:
            check(msgspec.json.encode(body))
            valid[name] = body
        except ShoalError as error:
            remedy = f"; {_NETWORK_REMEDY}" if kind == "network" and not _has_valid_name(name, []) else ""
            refusals.append(obstacle(object_kind=kind, name=name, text=error.message + remedy))
    return valid


def _has_valid_name(name: str, refusals: list[Effect]) -> bool:
    try:
        validate_dns_name(name)
    except ShoalError:
        refusals.append(obstacle(name=name, text=f'"{name}" is not a valid name; {_NAME_REMEDY}'))
        return False
    return True


def _refusal(body: Json) -> str:
    """Return why a manager would refuse a service; empty if it wouldn't."""
    try:
        spec = decode_body(msgspec.json.encode(body), ServiceSpec)
        container = spec.task_template.container_spec
        assert container is not None
        # ids are known only once the secrets and configs exist
        container = replace(
            container,
            secrets=tuple(replace(secret, secret_id=secret.secret_name) for secret in container.secrets),
            configs=tuple(replace(config, config_id=config.config_name) for config in container.configs),
        )
        prepared = prepare_service(replace(spec, task_template=replace(spec.task_template, container_spec=container)))
        check_placeholders(prepared)
        check_runnable(View(Tables(), EventRing()), _without_swarm(prepared))
    except ShoalError as error:
        return error.message
    return ""


def _without_swarm(spec: ServiceSpec) -> ServiceSpec:
    """Return a spec for an empty swarm: without secrets and configs, and without a log driver that may be a plugin."""
    template, driver = spec.task_template, spec.task_template.log_driver
    assert template.container_spec is not None
    on_host = [
        replace(network, target=PREDEFINED_BY_NAME[HOST].id) for network in template.networks if network.target == HOST
    ]
    template = replace(
        template,
        container_spec=replace(template.container_spec, secrets=(), configs=()),
        log_driver=driver if driver is not None and driver.name in DRIVERS else None,
        networks=tuple(on_host),
    )
    return replace(spec, task_template=template)


def _valid_part(spec: Json, refusals: list[Effect]) -> Json:
    """Return a spec without its invalid settings. These are found by adding one setting after the other."""
    if not _refusal(spec):
        return spec
    part: Json = {"Name": spec["Name"], "Labels": {}, "TaskTemplate": {"ContainerSpec": {"Image": "unknown"}}}
    count = len(refusals)
    for topic, (path, _) in FIELDS.items():
        value: Any = spec
        for key in path:
            value = value.get(key) or {}
        if value and not _refusal(whole := _with(part, path, value)):
            part = whole
            continue
        for detail, piece in _pieces(topic, value):
            larger = _with(part, path, piece)
            text = _refusal(larger)
            if not text:
                part = larger
                continue
            if topic in _REMEDIES and ": use " not in text:
                text += f"; {_REMEDIES[topic]}"
            refusals.append(obstacle(name=spec["Name"], text=text, topic=topic, detail=detail))
    if len(refusals) == count:
        # no single setting is to blame
        refusals.append(obstacle(name=spec["Name"], text=_refusal(spec)))
    return part


def _pieces(topic: str, value: Any) -> Iterator[tuple[str, Any]]:
    """Split a setting into its entries, such as single ports, so that an error can name the line."""
    if isinstance(value, list):
        for element in value:
            yield detail_of(topic, element), [element]
    elif topic == "label":
        for key in sorted(value):
            yield key, {key: value[key]}
    elif value:
        yield "", value


def _with(spec: Json, path: tuple[str, ...], value: Any) -> Json:
    """Return a spec with a value added at a path."""
    changed = copy.copy(spec)
    present = spec.get(path[0])
    if len(path) > 1:
        changed[path[0]] = _with(present or {}, path[1:], value)
    elif isinstance(present, list):
        changed[path[0]] = present + value
    elif isinstance(present, dict):
        changed[path[0]] = present | value
    else:
        changed[path[0]] = value
    return changed


def raise_file_errors(problems: Problems, stack: Stack, obstacles: Iterable[Effect]) -> None:
    """Raise InvalidArgument with the errors in the files and these obstacles, if there are any."""
    for placed in map(stack.places.placed, obstacles):
        if not problems.is_unknown(placed.place.text):
            problems.add(sentence_of(placed))
    problems.raise_any()
