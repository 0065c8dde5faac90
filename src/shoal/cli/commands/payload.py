"""`shoal secret` and `shoal config`: small files that the swarm stores and mounts in containers."""

from __future__ import annotations

import base64
import sys
import time
from collections.abc import Iterator, Mapping
from typing import Any

import click

from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.session import (
    Column,
    connect,
    filter_query,
    for_each,
    labels_text,
    print_inspected,
    print_list,
    print_pretty,
)
from shoal.errors import InvalidArgument
from shoal.language.texts import age_text, go_time_text
from shoal.language.values import parse_pair
from shoal.lib.json_types import ReadOnlyJson
from shoal.lib.units import SECOND_NS, parse_time_ns
from shoal.lib.user_files import read_limited, read_user_bytes

_HERE = "shoal.cli.commands.payload"


def _group(kind: str) -> LazyGroup:
    return LazyGroup(
        kind,
        lazy={
            "create": (f"{_HERE}:create_{kind}", f"Create a {kind} from a file or standard input"),
            "inspect": (f"{_HERE}:inspect_{kind}", f"Show {kind} details"),
            "ls": (f"{_HERE}:list_{kind}s", f"List {kind}s"),
            "rm": (f"{_HERE}:remove_{kind}", f"Remove {kind}s"),
            "update": (f"{_HERE}:update_{kind}", f"Change the data of a {kind}, and update the services that use it"),
        },
        aliases={"list": "ls", "remove": "rm"},
        help=f"Manage {kind}s",
        context_settings={"help_option_names": ["--help"]},
    )


secret = _group("secret")
config = _group("config")


def _read(path: str) -> str:
    """Return the content of a file or of standard input in base64."""
    return base64.b64encode(
        read_limited(sys.stdin.buffer, "standard input") if path == "-" else read_user_bytes(path)
    ).decode()


def _lines(kind: str, item: ReadOnlyJson) -> Iterator[str]:
    """Yield the lines of `inspect --pretty`. Docker aligns configs with tabs and secrets with spaces."""
    spec = item["Spec"]
    gap, long_gap = ("\t\t\t", "            \t") if kind == "config" else (" " * 14, " " * 8)
    yield f"ID:{gap}{item['ID']}"
    yield f"Name:{gap}{spec['Name']}"
    if spec.get("Labels"):
        yield "Labels:"
        yield from (f" - {key}={value}" for key, value in sorted(spec["Labels"].items()))
    if kind == "secret":
        yield f"Driver:            {(spec.get('Driver') or {}).get('Name', '')}"
    yield f"Created at:{long_gap}{go_time_text(item['CreatedAt'])}"
    yield f"Updated at:{long_gap}{go_time_text(item['UpdatedAt'])}"
    if kind == "config":
        yield "Data:"
        yield base64.b64decode(spec.get("Data", "")).decode("utf-8", "replace")


def _create(kind: str, name: str, path: str | None, given: Mapping[str, Any]) -> None:
    body: dict[str, Any] = {"Name": name, "Labels": dict(given["label"])}
    driver = given.get("driver")
    if path is None and not driver:
        raise InvalidArgument(f"the {kind}'s data is missing: name a file, or - for standard input")
    if path is not None:
        body["Data"] = _read(path)
    if driver:
        body["Driver"] = {"Name": driver}
    if given["template_driver"]:
        body["Templating"] = {"Name": given["template_driver"]}
    click.echo(connect().post(f"/{kind}s/create", body)["ID"])


def _update(kind: str, name: str, path: str, *, guards_passwords: bool = False) -> None:
    data, query = _read(path), {"toAll": True, "guardsPasswords": guards_passwords}
    connect().change(f"/{kind}s/{name}", lambda spec: {**spec, "Data": data}, query, always=True)
    click.echo(name)


def _list(kind: str, conditions: tuple[str, ...], template: str | None, *, quiet: bool) -> None:
    found = sorted(connect().get(f"/{kind}s", filter_query(conditions)), key=lambda item: str(item["Spec"]["Name"]))
    if quiet and template is None:
        click.echo("".join(f"{item['ID']}\n" for item in found), nl=False)
        return
    now_ns = time.time_ns()

    def age(key: str, item: ReadOnlyJson) -> str:
        return f"{age_text((now_ns - parse_time_ns(item[key])) / SECOND_NS)} ago"

    def driver(item: ReadOnlyJson) -> str:
        return str((item["Spec"].get("Driver") or {}).get("Name", ""))

    shown = [
        Column("ID", "ID", lambda item: str(item["ID"])),
        Column("Name", "NAME", lambda item: str(item["Spec"]["Name"])),
        *([Column("Driver", "DRIVER", driver)] if kind == "secret" else []),
        Column("CreatedAt", "CREATED", lambda item: age("CreatedAt", item)),
        Column("UpdatedAt", "UPDATED", lambda item: age("UpdatedAt", item)),
        Column("Labels", "LABELS", lambda item: labels_text(item["Spec"].get("Labels")), shown=False),
    ]
    print_list(shown, found, template)


def _inspect(kind: str, names: tuple[str, ...], template: str | None, *, pretty: bool) -> None:
    if pretty and template:
        raise InvalidArgument("--format is incompatible with human friendly format")
    client = connect()

    def find(name: str) -> Any:
        return client.get(f"/{kind}s/{name}")

    if not pretty:
        print_inspected(names, find, template)
        return
    print_pretty(names, find, lambda item: _lines(kind, item))


def _remove(kind: str, names: tuple[str, ...]) -> None:
    client = connect()

    def act(name: str) -> None:
        client.delete(f"/{kind}s/{client.get(f'/{kind}s/{name}')['ID']}")

    for_each(names, act)


@command("create", "[OPTIONS] SECRET [file|-]", "Create a secret from a file or standard input")
@flag("--driver", "string", "Secret driver, instead of the swarm's own store", short="-d")
@flag("--label", "list", "Label", short="-l", parse=parse_pair, many=True)
@flag("--template-driver", "string", "Template driver that expands it for each task (golang)")
@click.argument("name", metavar="SECRET")
@click.argument("path", metavar="file|-", required=False)
def create_secret(name: str, path: str | None, **given: Any) -> None:
    """Create a secret and print its id."""
    _create("secret", name, path, given)


@command("create", "[OPTIONS] CONFIG file|-", "Create a config from a file or standard input")
@flag("--label", "list", "Label", short="-l", parse=parse_pair, many=True)
@flag("--template-driver", "string", "Template driver that expands it for each task (golang)")
@click.argument("name", metavar="CONFIG")
@click.argument("path", metavar="file|-")
def create_config(name: str, path: str, **given: Any) -> None:
    """Create a config and print its id."""
    _create("config", name, path, given)


@command("update", "SECRET file|-", "Change the data of a secret, and update the services that use it")
@flag("--accept-losses", text="Say yes to a new password that you have already given its database")
@click.argument("name", metavar="SECRET")
@click.argument("path", metavar="file|-")
def update_secret(name: str, path: str, accept_losses: bool | None) -> None:
    """Change a secret's data."""
    _update("secret", name, path, guards_passwords=not accept_losses)


@command("update", "CONFIG file|-", "Change the data of a config, and update the services that use it")
@click.argument("name", metavar="CONFIG")
@click.argument("path", metavar="file|-")
def update_config(name: str, path: str) -> None:
    """Change a config's data."""
    _update("config", name, path)


@command("ls", "[OPTIONS]", "List secrets")
@flag("--filter", "filter", "Filter the list", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Name}}")
@flag("--quiet", text="Only show ids", short="-q")
def list_secrets(filter: tuple[str, ...], format: str | None, quiet: bool | None) -> None:  # noqa: A002
    """List secrets by name."""
    _list("secret", filter, format, quiet=bool(quiet))


@command("ls", "[OPTIONS]", "List configs")
@flag("--filter", "filter", "Filter the list", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Name}}")
@flag("--quiet", text="Only show ids", short="-q")
def list_configs(filter: tuple[str, ...], format: str | None, quiet: bool | None) -> None:  # noqa: A002
    """List configs by name."""
    _list("config", filter, format, quiet=bool(quiet))


@command("inspect", "[OPTIONS] SECRET [SECRET...]", "Show secret details, without their data")
@flag("--format", "string", "json, or a template such as {{.Spec.Name}}", short="-f")
@flag("--pretty", text="Print in a human-friendly format")
@click.argument("names", metavar="SECRET", nargs=-1, required=True)
def inspect_secret(names: tuple[str, ...], format: str | None, pretty: bool | None) -> None:  # noqa: A002
    """Show secret details."""
    _inspect("secret", names, format, pretty=bool(pretty))


@command("inspect", "[OPTIONS] CONFIG [CONFIG...]", "Show config details")
@flag("--format", "string", "json, or a template such as {{.Spec.Name}}", short="-f")
@flag("--pretty", text="Print in a human-friendly format")
@click.argument("names", metavar="CONFIG", nargs=-1, required=True)
def inspect_config(names: tuple[str, ...], format: str | None, pretty: bool | None) -> None:  # noqa: A002
    """Show config details."""
    _inspect("config", names, format, pretty=bool(pretty))


@command("rm", "SECRET [SECRET...]", "Remove secrets")
@click.argument("names", metavar="SECRET", nargs=-1, required=True)
def remove_secret(names: tuple[str, ...]) -> None:
    """Remove secrets."""
    _remove("secret", names)


@command("rm", "CONFIG [CONFIG...]", "Remove configs")
@click.argument("names", metavar="CONFIG", nargs=-1, required=True)
def remove_config(names: tuple[str, ...]) -> None:
    """Remove configs."""
    _remove("config", names)
