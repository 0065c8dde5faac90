"""Converts a service of a Compose file to the body of `POST /services/create`.

For settings that Docker's command supports, both create the same body, so that switching between the commands replaces
no tasks.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

from shoal.compose.builds import built_name
from shoal.compose.converting.conversion import Conversion, Fields
from shoal.compose.converting.deploy import DEPLOY_KEYS, NESTED_KEYS, convert_deploy
from shoal.compose.converting.gpus import gpu_names
from shoal.compose.converting.mounts import convert_mounts
from shoal.compose.converting.ports import convert_ports
from shoal.compose.converting.unavailable import IGNORED, REFUSED, report_unavailable
from shoal.compose.loading.cursor import Cursor
from shoal.compose.pull_policies import pull_policy
from shoal.language.stack_labels import EXPOSE_LABEL, IMAGE_LABEL, NAMESPACE_LABEL
from shoal.language.values import parse_command, parse_positive_duration
from shoal.lib.json_types import Json
from shoal.model.containers.container import NO_ENTRYPOINT

PREDEFINED_NETWORKS = frozenset({"host", "bridge", "none", "default"})

CONVERTED = frozenset(
    {
        "image", "command", "entrypoint", "environment", "env_file", "labels", "hostname", "working_dir", "user",
        "group_add", "tty", "stdin_open", "read_only", "init", "isolation", "stop_signal", "stop_grace_period", "dns",
        "dns_search", "dns_opt", "extra_hosts", "healthcheck", "logging", "networks", "network_mode", "ports",
        "volumes", "tmpfs", "secrets", "configs", "cap_add", "cap_drop", "sysctls", "ulimits", "oom_score_adj",
        "security_opt", "deploy", "depends_on", "restart", "scale", "platform", "mem_limit", "mem_reservation", "cpus",
        "pids_limit", "profiles", "extends", "privileged", "devices", "shm_size", "pid", "ipc", "label_file", "links",
        "container_name", "build", "gpus", "memswap_limit", "mem_swappiness", "pre_start", "pull_policy",
        "cpu_quota", "cpu_period",
    }
)  # fmt: skip
# keys that have no effect on services, and are ignored without a warning
SILENT = frozenset({"expose", "attach", "pull_refresh_after", "annotations", "develop"})
KEYS = CONVERTED | SILENT | IGNORED | frozenset(REFUSED)
# an unset variable often makes these empty
_DEFAULT_IF_EMPTY = frozenset(
    {"restart", "network_mode", "platform", "shm_size", "memswap_limit", "pull_policy", "cpu_quota", "cpu_period"}
)
# stands in for an image that is missing, so that the other settings can still be checked
_ANY_IMAGE = "unknown"
_PLACEHOLDER = re.compile(r"""\{\{.*?\.(Service|Node|Task)\b.*?\}\}|\{\{-? *["`].*?["`] *-?\}\}""", re.DOTALL)


def service_fields(conversion: Conversion, cursor: Cursor) -> dict[str, Cursor]:
    """Return the settings of a service that have a value."""
    known = {}
    with conversion.problems.caught():
        known = cursor.fields(KEYS, NESTED_KEYS, conversion.problems)
    return {
        key: field
        for key, field in known.items()
        if field.value is not None and (field.value != "" or key not in _DEFAULT_IF_EMPTY)
    }


def convert_service(conversion: Conversion, key: str, cursor: Cursor, fields: Fields) -> Json:
    """Return the spec of a service, before aliases and dependencies are added. Invalid settings are left out."""
    name, caught = conversion.services[key], conversion.problems.caught
    conversion.places.note_service(cursor, name)
    report_unavailable(conversion, fields)
    image, deploy, labels = _ANY_IMAGE, {}, {}
    with caught():
        image = _image(conversion, key, cursor, fields)
    with caught():
        deploy = fields["deploy"].fields(DEPLOY_KEYS, problems=conversion.problems) if "deploy" in fields else {}
        labels = deploy["labels"].labels() if "labels" in deploy else {}
    template: Json = {"ContainerSpec": _container(conversion, name, fields, image)}
    with caught():
        _add_exposed_ports(template["ContainerSpec"]["Labels"], fields)
    labels = _with_traefik_labels(labels, template["ContainerSpec"]["Labels"])
    labels |= {IMAGE_LABEL: image, NAMESPACE_LABEL: conversion.stack}
    spec: Json = {"Name": name, "Labels": labels, "TaskTemplate": template, "EndpointSpec": {}}
    with caught():
        template["Networks"] = _networks(conversion, key, fields)
    if "logging" in fields:
        with caught():
            template["LogDriver"] = _log_driver(fields["logging"])
    convert_deploy(spec, deploy, fields, conversion.problems)
    if "ports" in fields:
        with caught():
            _ports(conversion, spec, fields)
    with caught():
        _add_privilege_labels(conversion, spec, fields)
    return spec


def _add_exposed_ports(labels: dict[str, str], fields: Fields) -> None:
    """Traefik takes a container's port from `expose`. Other services keep the spec that Docker gives them."""
    if "expose" in fields and any(label.lower().startswith("traefik.") for label in labels):
        labels[EXPOSE_LABEL] = ",".join(fields["expose"].texts())


def _with_traefik_labels(labels: dict[str, str], of_container: Mapping[str, str]) -> dict[str, str]:
    """Routes come from the labels of a service, where a file for Compose doesn't have Traefik's."""
    if labels.get("shoal.https.traefik", "").lower() != "true" or any(
        each.lower().startswith("traefik.") for each in labels
    ):
        return labels
    return labels | {label: text for label, text in of_container.items() if label.lower().startswith("traefik.")}


def _image(conversion: Conversion, key: str, cursor: Cursor, fields: Fields) -> str:
    policy = pull_policy(fields["pull_policy"]) if "pull_policy" in fields else ""
    if "build" in fields and "image" in fields and not conversion.builds and not policy:
        conversion.warn(
            fields["build"],
            "services with an image are only built with --build; without it, they get what that tag means now, "
            "even if another stack has built it",
        )
    if "image" in fields and fields["image"].value:
        return fields["image"].text()
    if "build" in fields:
        return built_name(conversion.stack, key)
    raise fields.get("image", cursor).error("image is missing; name one, or describe in build how to make it")


def _log_driver(cursor: Cursor) -> Json:
    fields = cursor.fields(frozenset({"driver", "options"}))
    driver: Json = {"Name": fields["driver"].text()} if "driver" in fields else {}
    if "options" in fields and fields["options"].value:
        driver["Options"] = fields["options"].labels()
    return driver


def _ports(conversion: Conversion, spec: Json, fields: Fields) -> None:
    """Add the ports, unless the routing mesh would take them from a program that listens on the node itself."""
    targets = [network["Target"] for network in spec["TaskTemplate"].get("Networks", ())]
    published: Json = {"Name": spec["Name"], "Labels": {}, "EndpointSpec": {}}
    convert_ports(conversion, published, fields["ports"])
    is_in_mesh = any(port["PublishMode"] == "ingress" for port in published["EndpointSpec"].get("Ports", ()))
    if is_in_mesh and targets in (["host"], ["none"]):
        reason = "its program listens on the node's own ports" if targets == ["host"] else "it has no network"
        conversion.warn(fields["ports"], f"ports are ignored: {reason}")
        return
    for part in ("Labels", "EndpointSpec"):
        spec[part] |= published[part]


_TEXTS = {
    "hostname": "Hostname", "working_dir": "Dir", "user": "User", "stop_signal": "StopSignal", "isolation": "Isolation",
}  # fmt: skip
_SWITCHES = {"tty": "TTY", "stdin_open": "OpenStdin", "read_only": "ReadOnly", "init": "Init"}
_DNS = {"dns": "Nameservers", "dns_search": "Search", "dns_opt": "Options"}


def _container(conversion: Conversion, name: str, fields: Fields, image: str) -> Json:
    # even if empty, like Docker's command
    privileges: Json = {"CredentialSpec": None, "SELinuxContext": None, "NoNewPrivileges": False}
    container: Json = {"Image": image, "Privileges": privileges}
    caught = conversion.problems.caught
    readers: dict[str, tuple[str, Callable[[Cursor], Any]]] = {
        **{key: (field, Cursor.text) for key, field in _TEXTS.items()},
        **{key: (field, Cursor.boolean) for key, field in _SWITCHES.items()},
        "labels": ("Labels", Cursor.labels),
        "environment": ("Env", _variables),
        "group_add": ("Groups", Cursor.texts),
        "entrypoint": ("Command", _words),
        "command": ("Args", _words),
        "stop_grace_period": ("StopGracePeriod", lambda cursor: cursor.parsed(parse_positive_duration)),
        "extra_hosts": ("Hosts", _hosts),
        "sysctls": ("Sysctls", Cursor.labels),
        "ulimits": ("Ulimits", lambda cursor: [_ulimit(key, each) for key, each in sorted(cursor.fields().items())]),
        "oom_score_adj": ("OomScoreAdj", Cursor.integer),
        "healthcheck": ("Healthcheck", _healthcheck),
        "secrets": ("Secrets", lambda cursor: _references(conversion, "secret", cursor)),
        "configs": ("Configs", lambda cursor: _references(conversion, "config", cursor)),
    }
    for key, (field, read) in readers.items():
        if key in fields:
            with caught():
                container[field] = read(fields[key])
    with caught():
        container |= _capabilities(fields)
        container["DNSConfig"] = {field: fields[key].texts() for key, field in _DNS.items() if key in fields}
    with caught():
        container["Mounts"] = convert_mounts(conversion, name, fields)
    if "security_opt" in fields:
        with caught():
            _privileges(conversion, container, fields["security_opt"])
    if container.get("Command") in ([], [""]):
        _drop_entrypoint(container)
    container["Labels"] = container.get("Labels", {}) | {NAMESPACE_LABEL: conversion.stack}
    return {field: value for field, value in container.items() if value not in ([], {})}


def _variables(cursor: Cursor) -> list[str]:
    pairs = cursor.pairs().items()
    return sorted(name if value is None else f"{name}={_with_literal_braces(value)}" for name, value in pairs)


def _with_literal_braces(value: str) -> str:
    """Escape `{{` in a value that uses none of the swarm's placeholders, so that it reaches the program."""
    return value if _PLACEHOLDER.search(value) else value.replace("{{", '{{"{{"}}')


def _drop_entrypoint(container: Json) -> None:
    """Apply an empty entrypoint. In a service, an empty list means the image's, so the command takes its place."""
    container["Command"] = container.pop("Args", []) or list(NO_ENTRYPOINT)


def _capabilities(fields: Mapping[str, Cursor]) -> Json:
    """Return the capabilities in the form of Docker's command: with CAP_, sorted, and ALL instead of any others."""
    found = {}
    for key, field in (("cap_add", "CapabilityAdd"), ("cap_drop", "CapabilityDrop")):
        words = {word.strip().upper() for word in fields[key].texts()} if key in fields else set()
        full = {word if word.startswith("CAP_") else f"CAP_{word}" for word in words}
        found[field] = {"ALL"} if "ALL" in words else full
    found["CapabilityDrop"] -= found["CapabilityAdd"]
    return {field: sorted(names) for field, names in found.items() if names}


def _add_privilege_labels(conversion: Conversion, spec: Json, fields: Fields) -> None:
    """Add labels for privileges that Docker's services don't have; the swarm may refuse them."""

    def add(label: str, value: str, cursor: Cursor) -> None:
        spec["Labels"][label] = value
        conversion.places.note(cursor, spec["Name"], "label", label)

    if "privileged" in fields and fields["privileged"].boolean():
        add("shoal.privileged", "true", fields["privileged"])
    devices = [*map(_device, fields["devices"].elements())] if "devices" in fields else []
    if devices := [*devices, *gpu_names(fields)]:
        add("shoal.devices", ",".join(devices), fields.get("devices") or fields.get("gpus") or fields["deploy"])
    for key in ("pid", "ipc"):
        mode = fields[key].text() if key in fields else "private"
        if mode == "host":
            add(f"shoal.{key}-mode", mode, fields[key])
        elif mode.startswith(("service:", "container:")):
            raise fields[key].error("tasks can't share a namespace; remove it, or run both programs in one service")
        elif mode != "private":
            conversion.warn(fields[key], f"{key} is ignored: use private or host")
    if "shm_size" in fields and "shoal.ipc-mode" in spec["Labels"]:
        conversion.warn(fields["shm_size"], "shm_size is ignored: with ipc: host, /dev/shm is the node's")
    elif "shm_size" in fields:
        add("shoal.shm-size", fields["shm_size"].text(), fields["shm_size"])


def _device(cursor: Cursor) -> str:
    """Return a device as `SOURCE[:TARGET[:PERMISSIONS]]`."""
    if not cursor.is_mapping:
        return cursor.text()
    fields = cursor.fields(frozenset({"source", "target", "permissions"}))
    if "source" not in fields:
        raise cursor.error("source is missing")
    source = fields["source"].text()
    target = fields["target"].text() if "target" in fields else source
    return f"{source}:{target}:{fields['permissions'].text() if 'permissions' in fields else 'rwm'}"


def _words(cursor: Cursor) -> list[str]:
    """Return the arguments of a command; a string is split like in a shell."""
    return cursor.texts() if cursor.is_sequence else list(cursor.parsed(parse_command))


def _hosts(cursor: Cursor) -> list[str]:
    """Return lines of /etc/hosts from `host:address` or `host=address`."""
    lines = []
    for each in cursor.elements():
        host, _, address = each.text().partition("=" if "=" in each.text() else ":")
        if not host or not address:
            raise each.error(f'"{each.text()}" is not of the form HOST:ADDRESS')
        lines.append(f"{address.strip('[]')} {host}")
    return lines


def _ulimit(name: str, cursor: Cursor) -> Json:
    if not cursor.is_mapping:
        limit = cursor.integer()
        return {"Name": name, "Soft": limit, "Hard": limit}
    fields = cursor.fields(frozenset({"soft", "hard"}))
    if set(fields) != {"soft", "hard"}:
        raise cursor.error("needs both soft and hard")
    return {"Name": name, "Soft": fields["soft"].integer(), "Hard": fields["hard"].integer()}


def _healthcheck(cursor: Cursor) -> Json:
    fields = cursor.fields(
        frozenset({"test", "interval", "timeout", "retries", "start_period", "start_interval", "disable"})
    )
    if "disable" in fields and fields["disable"].boolean():
        return {"Test": ["NONE"]}
    check: Json = {}
    if "test" in fields:
        test = fields["test"]
        words = test.texts() if test.is_sequence else ["CMD-SHELL", test.text()]
        if words and words[0] not in {"NONE", "CMD", "CMD-SHELL"}:
            raise test.error(f"a list must begin with NONE, CMD or CMD-SHELL, not {words[0]}")
        check["Test"] = words
    for key, field in (
        ("interval", "Interval"), ("timeout", "Timeout"), ("start_period", "StartPeriod"),
        ("start_interval", "StartInterval"),
    ):  # fmt: skip
        if key in fields:
            check[field] = fields[key].parsed(parse_positive_duration)
    if "retries" in fields:
        check["Retries"] = fields["retries"].integer()
    return check


_USUAL_PROFILES = {"seccomp": "builtin", "apparmor": "docker-default"}


def _privileges(conversion: Conversion, container: Json, cursor: Cursor) -> None:
    for each in cursor.elements():
        key, _, value = each.text().replace("=", ":", 1).partition(":")
        if key == "no-new-privileges" and value in {"", "true", "false"}:
            container["Privileges"]["NoNewPrivileges"] = value != "false"
        elif key == "seccomp" and value == "unconfined":
            container["Privileges"]["Seccomp"] = {"Mode": "unconfined"}
        elif key == "apparmor" and value == "unconfined":
            container["Privileges"]["AppArmor"] = {"Mode": "disabled"}
        elif key in _USUAL_PROFILES and value != _USUAL_PROFILES[key]:
            raise each.error(
                f"a profile of your own isn't available for services: remove it, or write {key}=unconfined"
            )
        else:
            conversion.warn(each, f"{each.text()} is ignored: services don't support it")


def _references(conversion: Conversion, kind: str, cursor: Cursor) -> list[Json]:
    names, references = conversion.payloads[kind], []
    for each in cursor.elements():
        fields = (
            each.fields(frozenset({"source", "target", "uid", "gid", "mode"})) if each.is_mapping else {"source": each}
        )
        if "source" not in fields:
            raise each.error("source is missing")
        source = fields["source"].text()
        if source not in names:
            conversion.problems.add(
                f"{fields['source'].where}: undefined {kind} {source}: define it in the {kind}s section"
            )
            continue
        file = {
            "Name": fields["target"].text() if "target" in fields else source,
            "UID": fields["uid"].text() if "uid" in fields else "0",
            "GID": fields["gid"].text() if "gid" in fields else "0",
            "Mode": fields["mode"].mode() if "mode" in fields else 0o444,
        }
        references.append({f"{kind.capitalize()}Name": names[source], "File": file})
    return sorted(references, key=lambda reference: str(reference[f"{kind.capitalize()}Name"]))


_NETWORK_KEYS = frozenset(
    {
        "aliases", "driver_opts", "ipv4_address", "ipv6_address", "link_local_ips", "mac_address", "priority",
        "gw_priority", "interface_name", "use_service_name_alias",
    }
)  # fmt: skip


def _networks(conversion: Conversion, name: str, fields: Mapping[str, Cursor]) -> list[Json]:
    mode = fields.get("network_mode")
    if mode is not None and mode.text() in {"host", "none"}:
        if "networks" in fields:
            raise mode.error("network_mode and networks cannot be combined; remove one of them")
        return [{"Target": mode.text()}]
    if mode is not None and mode.text() not in {"bridge", "default"}:
        raise mode.error(
            f'"{mode.text()}" is not available: tasks cannot share a network stack; '
            "remove network_mode to give the service its own, or run these containers with docker compose"
        )
    listed = fields["networks"].fields() if "networks" in fields else {}
    if not listed:
        conversion.networks_used.add("default")
        return [{"Target": conversion.networks.get("default", f"{conversion.stack}_default"), "Aliases": [name]}]
    found = []
    for key, cursor in listed.items():
        if key not in conversion.networks and key != "default":
            conversion.problems.add(f"{cursor.where}: undefined network {key}: define it in the networks section")
            continue
        conversion.networks_used.add(key)
        options = cursor.fields(_NETWORK_KEYS)
        for unusable in sorted(set(options) - {"aliases", "driver_opts", "use_service_name_alias"}):
            conversion.warn(options[unusable], f"{unusable} is ignored: tasks get their addresses from the swarm")
        target = conversion.networks.get(key, f"{conversion.stack}_{key}")
        network: Json = {"Target": target}
        if target not in PREDEFINED_NETWORKS:
            has_own_name = "use_service_name_alias" not in options or options["use_service_name_alias"].boolean()
            network["Aliases"] = [*(options["aliases"].texts() if "aliases" in options else []), *[name] * has_own_name]
        if "driver_opts" in options:
            network["DriverOpts"] = options["driver_opts"].labels()
        found.append(network)
    return sorted(found, key=lambda each: str(each["Target"]))
