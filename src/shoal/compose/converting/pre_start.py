"""Converts `pre_start`: each step becomes a service that runs once, and its service waits for it.

    web: {image: shop, pre_start: [{command: migrate}, {command: seed}]}

gives `web-pre-start-1`, then `web-pre-start-2`, then `web`. So a step is a migration like any other: a failure fails
the deployment, and a rollback doesn't run it again.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

from shoal.compose.builds import built_name
from shoal.compose.converting.conversion import Conversion, Fields
from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Map
from shoal.language.stack_labels import IMAGE_LABEL, STEP_LABEL
from shoal.lib.json_types import Json, ReadOnlyJson

# of a step's container: a digest of what the service's tasks get
RELEASE_LABEL = "io.shoal.pre-start.release"
_RELEASE_DIGITS = 12
_BEFORE_NUMBER = "-pre-start-"
_STEP_KEYS = frozenset({"command", "image", "user", "privileged", "working_dir", "environment", "per_replica"})
# what a step needs to see the same files and hosts as its service
_INHERITED = (
    "volumes", "tmpfs", "secrets", "configs", "network_mode", "extra_hosts", "dns", "dns_search", "dns_opt", "links",
    "depends_on", "working_dir", "logging", "platform",
)  # fmt: skip
_INHERITED_WITH_IMAGE = ("image", "pull_policy", "user", "group_add")
# Compose allows these in a step too
_ONLY_OF_SERVICES = frozenset(
    (*_INHERITED, *_INHERITED_WITH_IMAGE, "entrypoint", "env_file", "networks", "labels", "cap_add", "cap_drop",
     "devices", "read_only", "init", "sysctls", "ulimits", "umask", "security_opt", "shm_size", "mem_limit", "cpus")
) - _STEP_KEYS  # fmt: skip
# labels that say where the data is, who may use it, and whether it matters
_DATA_LABELS = ("shoal.home", "shoal.shared-data", "shoal.backup.skip", "shoal.replaceable", "shoal.stateful")
# a step waits for the earlier ones as long as its service does
_INHERITED_LABELS = (*_DATA_LABELS, "shoal.update.progress-deadline")


class PreStartStep(NamedTuple):
    """`key` is its name as a service of the file."""

    key: str
    service: str
    cursor: Cursor
    fields: dict[str, Cursor]


def add_steps(conversion: Conversion, services: dict[str, dict[str, Cursor]]) -> list[PreStartStep]:
    """Add the steps to the services, and let each service wait for its last step."""
    steps = []
    for name in [name for name, fields in services.items() if "pre_start" in fields]:
        with conversion.problems.caught():
            own_steps = list(_steps(conversion.stack, name, services[name], services.keys()))
            for step in own_steps:
                services[step.key] = step.fields
            if own_steps:
                services[name]["depends_on"] = _awaiting(own_steps[-1], services[name])
            steps += own_steps
    return steps


def _steps(stack: str, name: str, service: Fields, taken: Collection[str]) -> Iterator[PreStartStep]:
    previous = None
    for number, cursor in enumerate(service["pre_start"].elements(), 1):
        key = f"{name}{_BEFORE_NUMBER}{number}"
        if key in taken:
            raise cursor.error(f"this step needs the name of the service {key}; rename that")
        fields = _step_fields(cursor, service, built_name(stack, name))
        if previous is not None:
            fields["depends_on"] = _awaiting(previous, service)
        previous = PreStartStep(key, name, cursor, fields)
        yield previous


def _step_fields(step: Cursor, service: Fields, built_image: str) -> dict[str, Cursor]:
    for key in sorted(step.fields().keys() & _ONLY_OF_SERVICES):
        raise step.fields()[key].error(
            f"{key} isn't available for a step: make the step a service of its own, and wait for it with depends_on "
            "and service_completed_successfully"
        )
    own = {key: field for key, field in step.fields(_STEP_KEYS).items() if field.value not in (None, "")}
    if "per_replica" in own and own.pop("per_replica").boolean():
        raise step.error("per_replica isn't available: a step runs once; remove it, or use the service's entrypoint")
    image_of_service = service["image"].value if "image" in service else built_image
    has_other_image = "image" in own and own["image"].value != image_of_service
    has_command = "command" in own and bool(own["command"].value)
    if not (has_command or has_other_image):
        raise step.error("command is missing; without it, the step would run the service's own program")
    inherited = _INHERITED if has_other_image else (*_INHERITED, *_INHERITED_WITH_IMAGE)
    fields = {key: service[key] for key in inherited if key in service} | own
    if "image" not in fields or not fields["image"].value:
        fields["image"] = _at(step, built_image)
    variables = [each["environment"].pairs() for each in (service, own) if "environment" in each]
    fields["environment"] = _at(step, Map({name: value for pairs in variables for name, value in pairs.items()}))
    if "networks" in service:
        # with the aliases, a step would get the service's requests
        fields["networks"] = _at(service["networks"], Map(dict.fromkeys(service["networks"].fields())))
    if "deploy" in service:
        fields["deploy"] = _placed_like(service["deploy"])
    # the image's check is meant for its server
    return fields | {"restart": _at(step, "no"), "healthcheck": _at(step, Map({"disable": True}))}


def _placed_like(deploy: Cursor) -> Cursor:
    placement, labels = deploy.field("placement"), deploy.field("labels")
    constraints = placement.field("constraints") if placement is not None else None
    found = Map()
    if constraints is not None:
        found["placement"] = Map({"constraints": constraints.value})
    if labels is not None:
        found["labels"] = Map({name: text for name, text in labels.labels().items() if name in _INHERITED_LABELS})
    return _at(deploy, found)


def _awaiting(step: PreStartStep, service: Fields) -> Cursor:
    others = service.get("depends_on") or _at(step.cursor, Map())
    dependencies = {name: cursor.value for name, cursor in others.fields().items()}
    dependencies[step.key] = Map({"condition": "service_completed_successfully"})
    return _at(others, Map(dependencies, others.value.positions))


def _at(place: Cursor, value: Any) -> Cursor:
    return Cursor(value, place.path, place.position)


def finish_step(conversion: Conversion, step: PreStartStep, specs: Mapping[str, Json]) -> None:
    """Label a converted step, and report the mounts that it can't share with its service."""
    spec, service = specs[step.key], specs[step.service]
    spec["Labels"][STEP_LABEL] = service["Name"]
    _warn_of_variables_without_value(conversion, step)
    for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()):
        source = mount.get("Source", "")
        if mount["Type"] == "volume" and (not source or "{{" in source):
            conversion.problems.add(
                f"{step.cursor.where}: the step can't get the volume at {mount['Target']}, which belongs to a single "
                "task; give that volume a fixed name"
            )
        elif mount["Type"] != "tmpfs" and not mount.get("ReadOnly") and _may_span_nodes(service):
            conversion.warn(
                step.cursor,
                f"the step runs once, on one node; tasks on other nodes see what it writes to "
                f"{mount['Target']} only if that is shared storage",
            )


def _warn_of_variables_without_value(conversion: Conversion, step: PreStartStep) -> None:
    environment = step.cursor.field("environment")
    if environment is None or not environment.value:
        return
    for name, value in environment.pairs().items():
        if value is None:
            conversion.warn(
                environment,
                f"{name} has no value, which unsets it in a step, as with Compose; "
                f"write {name}=${{{name}}} for that of the environment or .env",
            )


def _may_span_nodes(service: Json) -> bool:
    return "Global" in service["Mode"] or service["Mode"].get("Replicated", {}).get("Replicas", 1) > 1


def owner_of_step_key(key: str) -> str:
    """Return `web` for `web-pre-start-1`, and an empty text for a name that no step has."""
    owner, _, number = key.rpartition(_BEFORE_NUMBER)
    return owner if number.isdecimal() else ""


def service_of_step(spec: ReadOnlyJson) -> str:
    """Return the full name of the service that a step belongs to; an empty text for other services."""
    return str((spec.get("Labels") or {}).get(STEP_LABEL, ""))


def dropped_steps(services: Mapping[str, ReadOnlyJson], desired: Collection[str]) -> list[str]:
    """Return the deployed steps that their service no longer has. Nobody wrote them, so they need no `--prune`."""
    return [name for name in steps_of(services, desired) if name not in desired]


def steps_of(services: Mapping[str, ReadOnlyJson], owners: Collection[str]) -> list[str]:
    """Return the deployed steps of these services."""
    return [name for name, service in services.items() if service_of_step(service["Spec"]) in owners]


def with_images_of_services(specs: Mapping[str, ReadOnlyJson]) -> dict[str, ReadOnlyJson]:
    """Give a step that names its service's image the very same digest, or it might migrate for another version."""
    found = dict(specs)
    for name, step in specs.items():
        service = specs.get(service_of_step(step))
        if service is not None and service["Labels"][IMAGE_LABEL] == step["Labels"][IMAGE_LABEL]:
            template, image = step["TaskTemplate"], service["TaskTemplate"]["ContainerSpec"]["Image"]
            container = {**template["ContainerSpec"], "Image": image}
            found[name] = {**step, "TaskTemplate": {**template, "ContainerSpec": container}}
    return found


def with_releases(specs: Mapping[str, ReadOnlyJson], present: Mapping[str, ReadOnlyJson]) -> dict[str, ReadOnlyJson]:
    """Make all steps of a service run again whenever its tasks, or one of its steps, get other containers.

    A step with an image of its own would otherwise miss the service's new image. `specs` have resolved images.
    """
    groups: dict[str, list[str]] = {}
    for name, spec in specs.items():
        if (service := service_of_step(spec)) in specs:
            groups.setdefault(service, []).append(name)
    found = dict(specs)
    for service, steps in groups.items():
        containers = [specs[name]["TaskTemplate"]["ContainerSpec"] for name in (service, *steps)]
        release = hashlib.sha256(json.dumps(containers, sort_keys=True).encode()).hexdigest()[:_RELEASE_DIGITS]
        # that is how a deployment renews an image that has no digest
        is_forced = service in present and _force_count(specs[service]) != _force_count(present[service])
        for name in steps:
            template = dict(specs[name]["TaskTemplate"])
            container = template["ContainerSpec"]
            template["ContainerSpec"] = {**container, "Labels": {**container["Labels"], RELEASE_LABEL: release}}
            if is_forced and name in present:
                template["ForceUpdate"] = _force_count(present[name]) + 1
            found[name] = {**specs[name], "TaskTemplate": template}
    return found


def _force_count(spec: ReadOnlyJson) -> int:
    return int(spec["TaskTemplate"].get("ForceUpdate", 0))
