"""Converts a project to a stack: the requests that create its objects, with the name of the stack as a prefix.

Services refer to secrets and configs by name; their ids are added when the stack is deployed. `advice` lists
everything that a swarm can't do.
"""

from __future__ import annotations

import base64
import posixpath
import shlex
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import NamedTuple

from shoal.compose.converting.aliases import add_aliases, name_services
from shoal.compose.converting.conversion import Conversion, Fields
from shoal.compose.converting.deploy import NESTED_KEYS
from shoal.compose.converting.folders import creatable_folders
from shoal.compose.converting.pre_start import add_steps, finish_step
from shoal.compose.converting.services import KEYS, PREDEFINED_NETWORKS, convert_service, service_fields
from shoal.compose.converting.start_order import order_services
from shoal.compose.converting.surprises import warn_of_surprises
from shoal.compose.file_choices import file_choices
from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Position
from shoal.compose.loading.encryption import STILL_ENCRYPTED, encrypted_values
from shoal.compose.loading.environment import ReadFile
from shoal.compose.loading.paths import check_is_linux_path
from shoal.compose.loading.project import Project
from shoal.compose.masking import passwords_in
from shoal.compose.object_names import full_name, usual_name
from shoal.compose.places import Places
from shoal.compose.problems import Problems
from shoal.errors import NotFound
from shoal.language.port_addresses import PortKey
from shoal.language.sops import is_encrypted
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.json_types import Json
from shoal.lib.user_text import lenient_text
from shoal.model.base import Struct, replace
from shoal.model.stacks.effects import Effect, file_advice

DEFAULT_NETWORK = "default"
COMMAND_KEY = "x-command"

_NETWORK_KEYS = frozenset(
    {
        "name", "driver", "driver_opts", "ipam", "external", "internal", "attachable", "labels",
        "enable_ipv6", "enable_ipv4",
    }
)  # fmt: skip
_IPAM_KEYS = frozenset({"driver", "config", "options"})
_POOL_KEYS = frozenset({"subnet", "ip_range", "gateway", "aux_addresses"})
# drivers for a single node, and prefixes of their options
_LOCAL_DRIVERS = frozenset({"bridge", "default"})
_BRIDGE_OPTIONS = ("com.docker.network.bridge.", "com.docker.network.container_iface_prefix")
_KEYS_OF_SERVERS = frozenset({"deploy", "scale", "ports", "expose", "healthcheck"})
_VOLUME_KEYS = frozenset({"name", "driver", "driver_opts", "external", "labels"})
_SECRET_KEYS = frozenset(
    {"name", "file", "environment", "content", "external", "labels", "driver", "driver_opts", "template_driver"}
)
_SOURCES = ("file", "environment", "content", "driver")
_KEYS = {"network": _NETWORK_KEYS, "volume": _VOLUME_KEYS, "secret": _SECRET_KEYS, "config": _SECRET_KEYS}


class SecretCommand(Struct):
    """The `x-command` whose output is a secret's value. `where`: its file, line and key.

    `folder`: that of its file, which an included project has its scripts in.
    """

    words: tuple[str, ...]
    folder: str
    where: str


class Stack(Struct):
    """Bodies of requests by full name, in the order in which to send them.

    `external_networks`, `external_secrets` and `external_configs` are names of objects that must already exist.
    `folders`: the sources of bind mounts that may be created. `relative_folders`: their paths, by their names in
    the files, once the swarm has chosen them.
    """

    name: str
    services: dict[str, Json]
    networks: dict[str, Json]
    secrets: dict[str, Json]
    configs: dict[str, Json]
    places: Places
    external_networks: tuple[str, ...] = ()
    external_secrets: tuple[str, ...] = ()
    external_configs: tuple[str, ...] = ()
    folders: tuple[str, ...] = ()
    # sources of bind mounts with `:rw`
    written_paths: frozenset[str] = frozenset()
    relative_folders: dict[str, str] = {}
    # those of these paths that get the project's files, and what `x-shoal-files` says about paths in this checkout
    filled_paths: tuple[str, ...] = ()
    file_choices: dict[str, str] = {}
    external_volumes: tuple[str, ...] = ()
    # sources of bind mounts, each with a variable in it that is not set
    incomplete_paths: dict[str, str] = {}
    advice: tuple[Effect, ...] = ()
    # the services that have finished if they exit with 0 (core/tasks/identity.py)
    may_finish: tuple[str, ...] = ()
    # the ports for which a file writes the address 0.0.0.0, each after its service
    ports_meant_public: frozenset[tuple[str, PortKey]] = frozenset()
    # values of variables that a plan must not print
    passwords: frozenset[str] = frozenset()
    has_stored_variables: bool = False
    # by the secret's full name; its body has no data until the command has run
    secret_commands: dict[str, SecretCommand] = {}


def make_stack(
    project: Project, name: str, read: ReadFile, builds: bool = False, problems: Problems | None = None
) -> Stack:
    """Return the stack that a project describes.

    Args:
        project: as loaded.
        name: of the stack.
        read: returns the content of a file, for secrets and configs.
        builds: the images that the project describes are built before the stack is deployed.
        problems: gets the errors; the stack then lacks the settings concerned.

    Raises:
        InvalidArgument: without `problems`, all errors in the project; names file, line and key of each.
    """
    top = Cursor(project.values, "", Position())
    conversion = Conversion(name, problems or Problems(), project.advice, builds=builds)
    _refuse_encrypted(top, conversion.problems)
    _refuse_secret_references(top, conversion.problems)
    commands: dict[str, SecretCommand] = {}
    payloads = _payloads(conversion, top, partial(_data, read=read, project=project, warn=conversion.warn), commands)
    networks = _objects(conversion, top, "network", partial(_network, warn=conversion.warn))
    volumes = _objects(conversion, top, "volume", _volume)
    conversion.volumes = {key: (each.name, each.body) for key, each in volumes.items()}
    conversion.networks = {key: each.name for key, each in networks.items()}
    conversion.payloads = {kind: {key: each.name for key, each in found.items()} for kind, found in payloads.items()}
    services = _services(conversion, _section(top, "services"), project)
    full = f"{name}_{DEFAULT_NETWORK}"
    for key in sorted(set(networks) - conversion.networks_used):
        conversion.advice.append(file_advice(f"network {key} is unused, and is not created"))
    networks.setdefault(DEFAULT_NETWORK, _Object(full, _network(top, full, name, {}, conversion.warn)))
    used = [each for key, each in networks.items() if key in conversion.networks_used]
    choices = file_choices(project, conversion.problems)
    if problems is None:
        conversion.problems.raise_any()
    return Stack(
        name=name,
        services=services,
        networks=_own(used),
        secrets=_own(payloads["secret"].values()),
        configs=_own(payloads["config"].values()),
        places=conversion.places,
        external_networks=tuple(
            each.name for each in used if each.is_external and each.name not in PREDEFINED_NETWORKS
        ),
        external_secrets=tuple(each.name for each in payloads["secret"].values() if each.is_external),
        external_configs=tuple(each.name for each in payloads["config"].values() if each.is_external),
        external_volumes=tuple(each.name for each in volumes.values() if each.is_external),
        incomplete_paths=project.incomplete_paths,
        folders=creatable_folders(services.values(), conversion.folders),
        file_choices=choices,
        written_paths=frozenset(conversion.written_paths),
        may_finish=tuple(conversion.may_finish),
        ports_meant_public=frozenset(conversion.ports_meant_public),
        advice=tuple(dict.fromkeys(conversion.advice)),
        passwords=frozenset(passwords_in(project.variables, project.names_from_stored)),
        has_stored_variables=project.stored is not None,
        secret_commands=commands,
    )


def with_deployed_values(stack: Stack) -> Stack:
    """Return a stack that runs no command, and uses those secrets as the swarm has them."""
    others = {name: body for name, body in stack.secrets.items() if name not in stack.secret_commands}
    return replace(stack, secrets=others, external_secrets=(*stack.external_secrets, *stack.secret_commands))


def _refuse_encrypted(top: Cursor, problems: Problems) -> None:
    objects = (each for kind in ("service", *_KEYS) for each in _section(top, f"{kind}s").values())
    # searching the text first is much faster than a cursor for each value
    values = (value for each in objects if is_encrypted(str(each.value)) for value in encrypted_values(each))
    if (first := next(values, None)) is not None:
        problems.add(f"{first.where}: the value {STILL_ENCRYPTED}")


def _refuse_secret_references(top: Cursor, problems: Problems) -> None:
    """Uncloud replaces `secret://NAME` by a secret's value. Here, that very text would become the password."""
    names = {f"secret://{name}": name for name in _section(top, "secrets")}
    for service in _section(top, "services").values() if names else ():
        variables = service.field("environment") if service.is_mapping else None
        for variable in variables.fields().values() if variables is not None and variables.is_mapping else ():
            if isinstance(variable.value, str) and (name := names.get(variable.value)):
                problems.add(
                    f"{variable.where}: {variable.value} would be the value itself; add `secrets: [{name}]` to the "
                    f"service, and let it read /run/secrets/{name}, as with a variable such as POSTGRES_PASSWORD_FILE"
                )


def check_keys(project: Project, problems: Problems) -> None:
    """Report the unknown keys of a project's objects. Their values can't be checked while variables remain in them."""
    top = Cursor(project.values, "", Position())
    for kind, known in {"service": KEYS, **_KEYS}.items():
        for cursor in _section(top, f"{kind}s").values():
            cursor.fields(known, NESTED_KEYS if kind == "service" else None, problems)


def _services(conversion: Conversion, cursors: Mapping[str, Cursor], project: Project) -> dict[str, Json]:
    fields = {key: service_fields(conversion, cursor) for key, cursor in cursors.items()}
    steps = add_steps(conversion, fields)
    conversion.steps = {step.key for step in steps}
    cursors = {**cursors, **{step.key: step.cursor for step in steps}}
    name_services(conversion, cursors)
    specs = {key: convert_service(conversion, key, cursor, fields[key]) for key, cursor in cursors.items()}
    for step in steps:
        finish_step(conversion, step, specs)
    add_aliases(conversion, fields, specs, (conversion.stack, project.name_in_files))
    order = order_services(conversion, fields, specs)
    warn_of_surprises(conversion, fields, specs)
    left_open = (specs[key] for key in specs if _KEYS_OF_SERVERS.isdisjoint(fields[key]))
    conversion.may_finish = [each["Name"] for each in left_open if "RestartPolicy" not in each["TaskTemplate"]]
    return {specs[key]["Name"]: specs[key] for key in order}


def _section(top: Cursor, key: str) -> dict[str, Cursor]:
    section = top.field(key)
    return section.fields() if section is not None else {}


class _Object(NamedTuple):
    """A network, volume, secret or config by its full name. It has no body if it is external or has an error."""

    name: str
    body: Json | None = None
    is_external: bool = False


def _objects(
    conversion: Conversion, top: Cursor, kind: str, body_of: Callable[[Cursor, str, str, Fields], Json]
) -> dict[str, _Object]:
    """Return the objects of a section by their names in the file."""
    found = {}
    for key, cursor in _section(top, f"{kind}s").items():
        usual = usual_name(conversion.stack, kind, key)
        found[key] = _Object(usual)
        with conversion.problems.caught():
            known = cursor.fields(_KEYS[kind], problems=conversion.problems)
            fields = {field: each for field, each in known.items() if each.value is not None}
            name, is_external = full_name(fields, usual, key)
            if (
                kind == "network"
                and "." in key
                and name == usual
                and key.replace(".", "-") in _section(top, "networks")
            ):
                raise cursor.error(
                    "dots become hyphens, so this is the name of another network, too; rename one of them"
                )
            conversion.places.note(cursor, name, kind=kind)
            _warn_of_ignored(conversion, kind, fields, is_external)
            found[key] = _Object(
                name, None if is_external else body_of(cursor, name, conversion.stack, fields), is_external
            )
    return found


def _warn_of_ignored(conversion: Conversion, kind: str, fields: Fields, is_external: bool) -> None:
    for key, cursor in fields.items():
        if is_external and key not in ("name", "external"):
            conversion.warn(cursor, f"{key} is ignored: an external {kind} is used as it is")
        elif key == "driver_opts" and kind in ("secret", "config") and "driver" not in fields:
            conversion.warn(cursor, f"{key} is ignored without a driver")


def _own(objects: Iterable[_Object]) -> dict[str, Json]:
    return {each.name: each.body for each in objects if each.body is not None}


def _labels(fields: Mapping[str, Cursor], stack: str) -> dict[str, str]:
    return (fields["labels"].labels() if "labels" in fields else {}) | {NAMESPACE_LABEL: stack}


def _network(_cursor: Cursor, name: str, stack: str, fields: Fields, warn: Callable[[Cursor, str], None]) -> Json:
    body: Json = {"Name": name, "Driver": "overlay", "Labels": _labels(fields, stack)}
    if "driver" in fields and fields["driver"].value:
        body["Driver"] = fields["driver"].text()
    options = fields["driver_opts"].labels() if "driver_opts" in fields else {}
    if body["Driver"] in _LOCAL_DRIVERS:
        warn(fields["driver"], "bridge networks become overlay networks")
        body["Driver"] = "overlay"
        options = {option: value for option, value in options.items() if not option.startswith(_BRIDGE_OPTIONS)}
    if options:
        body["Options"] = options
    switches = (("internal", "Internal"), ("attachable", "Attachable"), ("enable_ipv6", "EnableIPv6"))
    for key, field in (*switches, ("enable_ipv4", "EnableIPv4")):
        if key in fields:
            body[field] = fields[key].boolean()
    if body["Driver"] == "overlay":
        body["Scope"] = "swarm"
    if "ipam" in fields:
        body["IPAM"] = _ipam(fields["ipam"])
        if not body.get("EnableIPv6"):
            # Docker's bridges ignore such a subnet
            body["IPAM"]["Config"] = [each for each in body["IPAM"]["Config"] if ":" not in each.get("Subnet", "")]
    return body


def _ipam(cursor: Cursor) -> Json:
    fields = cursor.fields(_IPAM_KEYS)
    pools = []
    for each in fields["config"].elements() if "config" in fields else []:
        pool = each.fields(_POOL_KEYS)
        found: Json = {
            field: pool[key].text()
            for key, field in (("subnet", "Subnet"), ("ip_range", "IPRange"), ("gateway", "Gateway"))
            if key in pool
        }
        if "aux_addresses" in pool:
            found["AuxiliaryAddresses"] = pool["aux_addresses"].labels()
        pools.append(found)
    body: Json = {"Driver": fields["driver"].text() if "driver" in fields else "default", "Config": pools}
    if "options" in fields:
        body["Options"] = fields["options"].labels()
    return body


def _volume(_cursor: Cursor, _name: str, stack: str, fields: Fields) -> Json:
    """Return the mount options of a volume."""
    options: Json = {"Labels": _labels(fields, stack)}
    driver: Json = {"Name": fields["driver"].text()} if "driver" in fields and fields["driver"].value else {}
    if "driver_opts" in fields and fields["driver_opts"].value:
        driver["Options"] = fields["driver_opts"].labels()
    if driver:
        options["DriverConfig"] = driver
    return options


def _payloads(
    conversion: Conversion,
    top: Cursor,
    data_of: Callable[[Cursor, str, Cursor], bytes],
    commands: dict[str, SecretCommand],
) -> dict[str, dict[str, _Object]]:
    secret_body = partial(_secret, data_of=data_of, commands=commands, warn=conversion.warn)
    return {
        "secret": _objects(conversion, top, "secret", secret_body),
        "config": _objects(conversion, top, "config", partial(_payload, "config", data_of=data_of)),
    }


def _secret(
    cursor: Cursor,
    name: str,
    stack: str,
    fields: Fields,
    data_of: Callable[[Cursor, str, Cursor], bytes],
    commands: dict[str, SecretCommand],
    warn: Callable[[Cursor, str], None],
) -> Json:
    """Return a secret's body. If a command gives its value, add that to `commands`."""
    command = cursor.field(COMMAND_KEY)
    sources = [source for source in _SOURCES if source in fields]
    if command is not None and sources:
        warn(command, f"{COMMAND_KEY} is ignored; to use it, remove {sources[0]}")
    if command is None or sources:
        return _payload("secret", cursor, name, stack, fields, data_of)
    words = tuple(command.texts() if command.is_sequence else command.parsed(_split_command))
    if not words or not words[0] or any("\0" in word for word in words):
        raise command.error("name a program and its arguments, such as `op read op://shop/payment/key`")
    commands[name] = SecretCommand(words=words, folder=posixpath.dirname(command.position.file), where=command.where)
    return _payload("secret", cursor, name, stack, {**fields, "content": command}, lambda *_: b"")


def _split_command(text: str) -> list[str]:
    """An unquoted pipe would become an argument, and the secret would be the output of only the first program."""
    lexer = shlex.shlex(text, punctuation_chars="|;<>&")
    lexer.whitespace_split, lexer.commenters = True, ""
    words = shlex.split(text)
    if any(set(word) <= set(lexer.punctuation_chars) for word in lexer):
        raise ValueError("no shell runs this command: write sh -c '...' for a pipe or a redirection")
    return words


def _payload(
    kind: str, cursor: Cursor, name: str, stack: str, fields: Fields, data_of: Callable[[Cursor, str, Cursor], bytes]
) -> Json:
    body: Json = {"Name": name, "Labels": _labels(fields, stack)}
    sources = [source for source in _SOURCES if source in fields]
    if len(sources) != 1:
        given = " and ".join(sources) if sources else "none of them"
        raise cursor.error(f"a {kind} needs one of file, environment, content, driver or external, and has {given}")
    source = fields[sources[0]]
    if sources[0] == "driver" and kind == "config":
        raise source.error("a config has no driver; use file, environment or content")
    if sources[0] == "driver":
        body["Driver"] = {
            "Name": source.text(),
            "Options": fields["driver_opts"].labels() if "driver_opts" in fields else {},
        }
    else:
        body["Data"] = base64.b64encode(data_of(cursor, sources[0], source)).decode()
    if "template_driver" in fields:
        body["Templating"] = {"Name": fields["template_driver"].text()}
    return body


def _data(
    payload: Cursor, kind: str, source: Cursor, read: ReadFile, project: Project, warn: Callable[[Cursor, str], None]
) -> bytes:
    if kind == "file":
        try:
            content = read(source.parsed(check_is_linux_path))
        except NotFound as error:
            raise source.error(f"{error.message}; create it, or correct the path") from None
        if is_encrypted(lenient_text(content)):
            warn(source, "the file is still encrypted by SOPS; decrypt it first, unless the service does that")
        return content
    if kind == "content":
        return source.text().encode()
    section, _, key = payload.path.partition(".")
    value = project.variable_of(section, key, source.text())
    if value is None:
        raise source.error(f"the variable {source.text()} is not set; set it in the environment or in .env")
    if is_encrypted(value):
        raise source.error(f"the variable {source.text()} {STILL_ENCRYPTED}")
    return value.encode()
