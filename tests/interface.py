"""Lists what other programs and other releases rely on: what users call, and what is stored or sent between nodes.

What is stored, or named in docs/reference/stability.md, stays: `scripts/interface` adds it to `interface.txt`. Messages
between nodes must only suit the predecessor. Entries are found in the code rather than named here, so that the same
search works on its source.
"""

from __future__ import annotations

import ast
import enum
import importlib
import re
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import click
import msgspec
import msgspec.inspect

import shoal
from shoal.core.settings.service import SERVICE
from shoal.core.settings.setting import PREFIX
from shoal.core.settings.swarm import SWARM

LIST = Path(__file__).with_name("interface.txt")
SOURCE = Path(shoal.__file__).parent

# These modules store or send every struct that they define, through functions that take the type as an argument.
_RECORD_MODULES = ("shoal.model.", "shoal.network.records", "shoal.network.names.messages")
# Their structs are only sent, unless a stored one contains them.
_MESSAGE_MODULES = (
    "shoal.model.containers.image_lookups",
    "shoal.model.messages",
    "shoal.model.monitoring",
    "shoal.model.node_port",
    "shoal.model.relay",
    "shoal.model.releases",
    "shoal.model.routes",
    "shoal.model.route_steps",
    "shoal.model.volumes.calls",
)
_TEXTS = {
    "header": re.compile(r"X-Shoal-[\w-]+"),
    "label": re.compile(r"shoal\.(?!cli\.)[a-z][a-z.-]*[a-z]"),
    "variable": re.compile(r"SHOAL_[A-Z_]+"),
}


def entries() -> set[str]:
    """Return one line for each part of the interface."""
    found = {*_commands(), *_routes(), *_settings()}
    found.update(f"label {label}" for label in SERVICE | SWARM if label.startswith(PREFIX))
    seen: set[type] = set()
    for module, tree in _modules():
        found.update(_named_texts(module, tree))
        for record in _records(module, tree):
            found.update(_fields(msgspec.inspect.type_info(record), seen))
    return found


def lasting(found: set[str]) -> set[str]:
    """Leave out what only nodes send to each other."""
    stored: set[str] = set()
    seen: set[type] = set()
    for module, tree in _modules():
        for record in _records(module, tree):
            stored.update(_stored_fields(msgspec.inspect.type_info(record), seen))
    return {
        entry for entry in found if entry in stored or not entry.startswith(("field", "record", "value", "node-port"))
    }


def _stored_fields(info: Any, seen: set[type]) -> Iterator[str]:
    for member in getattr(info, "types", (info,)):
        if getattr(member, "cls", type).__module__ not in _MESSAGE_MODULES:
            yield from _fields(member, seen)


def listed() -> set[str]:
    return set(LIST.read_text().splitlines()) if LIST.exists() else set()


def _modules() -> Iterator[tuple[ModuleType, ast.Module]]:
    for path in sorted(SOURCE.rglob("*.py")):
        if not path.name.startswith("__"):
            name = ".".join(path.relative_to(SOURCE.parent).with_suffix("").parts)
            yield importlib.import_module(name), ast.parse(path.read_text())


def _commands() -> Iterator[str]:
    from shoal.cli.main import shoal as client
    from shoal.daemon.main import main as daemon

    yield from _flags(client, "shoal")
    yield from _flags(daemon, "shoald")


def _flags(command: click.Command, name: str) -> Iterator[str]:
    yield f"command {name}"
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            yield from (f"flag {name} {flag}" for flag in (*parameter.opts, *parameter.secondary_opts))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for below in command.list_commands(context):
            yield from _flags(command.get_command(context, below), f"{name} {below}")


def _routes() -> Iterator[str]:
    from shoal.api.endpoint_table import all_routes

    for route in all_routes():
        yield f"route {route.method} {_without_names(route.path)}"


def _without_names(path: str) -> str:
    return re.sub(r"\{[^/]*\}", "*", path)


def _settings() -> Iterator[str]:
    for module, _ in _modules():
        if module.__name__.startswith("shoal.daemon."):
            for table in ("FILE_KEYS", "KEYS", "FIXED"):
                yield from (f"setting {key}" for key in getattr(module, table, ()))


def _named_texts(module: ModuleType, tree: ast.Module) -> Iterator[str]:
    """Yield the headers, labels, variables, metrics and paths of the node port that a module spells out."""
    for name, value in vars(module).items():
        if not name.isupper() or not isinstance(value, str):
            continue
        yield from (f"{kind} {value}" for kind, pattern in _TEXTS.items() if pattern.fullmatch(value))
        if name.endswith("_PATH") and module.__name__.split(".")[1] in ("daemon", "manager", "rpc"):
            yield f"node-port {_without_names(value)}"
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            if _TEXTS["header"].fullmatch(node.value):
                yield f"header {node.value}"
            if module.__name__.endswith(".metrics") and re.fullmatch(r"shoal_\w+", node.value):
                yield f"metric {node.value}"


def _records(module: ModuleType, tree: ast.Module) -> Iterator[Any]:
    """Yield the types that a module decodes from disk or from the network."""
    if module.__name__.startswith(_RECORD_MODULES):
        for value in vars(module).values():
            if isinstance(value, type) and issubclass(value, msgspec.Struct) and value.__module__ == module.__name__:
                yield value
    for call in (node for node in ast.walk(tree) if isinstance(node, ast.Call)):
        function = ast.unparse(call.func)
        if function.endswith((".decode", ".convert")):
            expressions = [keyword.value for keyword in call.keywords if keyword.arg == "type"]
        elif function.endswith(".Decoder") or "read_records" in ast.unparse(call).partition(".glob")[0]:
            expressions = call.args[-1:]
        else:
            continue
        for expression in expressions:
            names = {node.id for node in ast.walk(expression) if isinstance(node, ast.Name)}
            if names - {"tuple", "dict", "list", "str"} <= vars(module).keys():  # otherwise the caller's choice
                yield eval(ast.unparse(expression), vars(module))


def _fields(info: Any, seen: set[type]) -> Iterator[str]:
    """Yield the tags, fields and values of a type and of all types in it, as they are encoded."""
    if isinstance(info, msgspec.inspect.StructType):
        if info.cls in seen:
            return
        seen.add(info.cls)
        name = info.cls.__name__ if info.tag is None else f"{info.tag_field}={info.tag}"
        yield f"record {name}"
        for position, field in enumerate(info.fields):
            place = f" at {position}" if info.array_like else ""
            yield f"field {name} {field.encode_name}{place}"
            yield from _fields(field.type, seen)
    elif isinstance(info, msgspec.inspect.EnumType):
        members: list[enum.Enum] = list(info.cls)
        yield from (f"value {info.cls.__name__} {member.name}={member.value}" for member in members)
    else:
        inner = [getattr(info, name, None) for name in ("type", "item_type", "key_type", "value_type")]
        for one in (*inner, *getattr(info, "types", ()), *getattr(info, "item_types", ())):
            if one is not None:
                yield from _fields(one, seen)


if __name__ == "__main__":
    LIST.write_text("".join(f"{entry}\n" for entry in sorted(listed() | lasting(entries()))))
