"""`shoal ps`, `shoal logs` and the group `shoal container`."""

from __future__ import annotations

import time
from collections import defaultdict
from http import HTTPStatus
from typing import Any

import click

from shoal.cli.catalogue import CONTAINER
from shoal.cli.containers.names import full_name
from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.log_output import log_query, print_frames, print_raw
from shoal.cli.moments import SINCE_HELP
from shoal.cli.screen import state_colour
from shoal.cli.session import Column, connect, filter_query, labels_text, print_list
from shoal.client.connection import DaemonUnreachable, RemoteError
from shoal.client.streams import MULTIPLEXED
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.texts import age_text, ellipsis, shorten_id, size_text, utc_text
from shoal.language.values import parse_int
from shoal.lib.json_types import ReadOnlyJson
from shoal.lib.safe_text import printable_line

MAX_COMMAND = 20
MAX_MOUNT = 15

container = LazyGroup(
    "container",
    lazy=CONTAINER,
    aliases={"list": "ls", "ps": "ls", "remove": "rm"},
    help="Manage containers",
    context_settings={"help_option_names": ["--help"]},
)


@command("ps", "[OPTIONS]", "List this node's containers")
@flag("--all", text="Include stopped containers", short="-a")
@flag("--filter", "filter", "Filter the list", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Names}}")
@flag("--last", "int", "Show the last n created containers, in any state", short="-n", parse=parse_int)
@flag("--latest", text="Show the last created container, in any state", short="-l")
@flag("--no-trunc", text="Don't truncate output")
@flag("--quiet", text="Only show ids", short="-q")
@flag("--size", text="Show sizes", short="-s")
def list_containers(filter: tuple[str, ...], format: str | None, **given: Any) -> None:  # noqa: A002
    """List containers."""
    most = 1 if given["latest"] else given["last"]
    with_size = bool(given["size"]) or _asks_for_size(format)
    query = {"all": bool(given["all"]), "limit": most, "size": with_size, **filter_query(filter)}
    found = connect().get("/containers/json", query)
    whole = bool(given["no_trunc"])
    if given["quiet"] and format is None:
        ids = "".join(f"{item['Id'] if whole else shorten_id(item['Id'])}\n" for item in found)
        click.echo(ids, nl=False)
        return
    shown = container_columns(time.time(), whole=whole, with_size=bool(given["size"]))
    print_list(shown, found, format, truncate=not whole)


def _asks_for_size(template: str | None) -> bool:
    if not template:
        return False
    from shoal.language.templates import fields_of

    return "Size" in fields_of(template)


def container_columns(now: float, *, whole: bool, with_size: bool = False) -> list[Column]:
    """Return the columns of a list of containers; `whole` disables truncation."""

    def command_text(item: ReadOnlyJson) -> str:
        return f'"{printable_line(item["Command"] if whole else ellipsis(item["Command"], MAX_COMMAND))}"'

    return [
        Column("ID", "CONTAINER ID", lambda item: str(item["Id"]) if whole else shorten_id(item["Id"])),
        Column("Image", "IMAGE", lambda item: str(item["Image"])),
        Column("Command", "COMMAND", command_text),
        Column("RunningFor", "CREATED", lambda item: f"{age_text(now - item['Created'])} ago"),
        Column("Status", "STATUS", lambda item: str(item["Status"]), colour=state_colour),
        Column("Ports", "PORTS", _ports_text),
        Column("Names", "NAMES", lambda item: ",".join(name.lstrip("/") for name in item["Names"])),
        Column("Size", "SIZE", _size_text, shown=with_size),
        Column("CreatedAt", "CREATED AT", lambda item: utc_text(item["Created"]), shown=False),
        Column("Labels", "LABELS", lambda item: labels_text(item.get("Labels")), shown=False),
        Column("LocalVolumes", "LOCAL VOLUMES", lambda item: str(len(_volumes(item))), shown=False),
        Column("Mounts", "MOUNTS", lambda item: ",".join(_mounts(item, whole=whole)), shown=False),
        Column(
            "Networks",
            "NETWORKS",
            lambda item: ",".join((item.get("NetworkSettings") or {}).get("Networks") or ()),
            shown=False,
        ),
        Column("Platform", "PLATFORM", lambda _: None, shown=False),
        Column("State", "STATE", lambda item: str(item["State"]), shown=False),
    ]


def _size_text(item: ReadOnlyJson) -> str:
    written, whole = size_text(item.get("SizeRw") or 0), item.get("SizeRootFs")
    return f"{written} (virtual {size_text(whole)})" if whole else written


def _volumes(item: ReadOnlyJson) -> list[ReadOnlyJson]:
    return [mount for mount in item.get("Mounts") or () if mount.get("Driver") == "local"]


def _mounts(item: ReadOnlyJson, *, whole: bool) -> list[str]:
    names = [str(mount.get("Name") or mount.get("Source", "")) for mount in item.get("Mounts") or ()]
    return names if whole else [ellipsis(name, MAX_MOUNT) for name in names]


def _ports_text(item: ReadOnlyJson) -> str:
    texts = []
    for port in item.get("Ports") or ():
        outside = f"{port.get('IP', '')}:{port['PublicPort']}->" if port.get("PublicPort") else ""
        texts.append(f"{outside}{port.get('PrivatePort', 0)}/{port.get('Type', 'tcp')}")
    return ", ".join(texts)


@command("logs", "[OPTIONS] CONTAINER", "Show a container's logs")
@flag("--details", text="Show the log driver's extra attributes")
@flag("--follow", text="Follow the log output", short="-f")
@flag("--grep", "string", "Show only those lines of a service or a task that contain this literal text")
@flag("--ignore-case", text="With --grep, ignore the difference between upper and lower case", short="-i")
@flag("--no-color", text="Don't colour the names of a service's tasks")
@flag("--no-log-prefix", text="Don't begin a service's lines with their task")
@flag("--since", "string", SINCE_HELP)
@flag("--tail", "string", "Number of lines to show from the end", short="-n", default='"all"')
@flag("--timestamps", text="Show timestamps", short="-t")
@click.argument("name", metavar="CONTAINER")
def logs(name: str, **given: Any) -> None:
    """Show the logs of a container, or else of the service with that name, like `shoal exec`."""
    name = full_name(name)
    if given["grep"] is not None or given["ignore_case"]:
        refusal = f"{name} is no service or task: for another container, pipe its log into grep"
        _print_service_log(name, given, InvalidArgument(refusal))
        return
    try:
        _print_log(name, given)
    except RemoteError as error:
        if error.http_status != HTTPStatus.NOT_FOUND:
            raise
        _print_service_log(name, given, error)


def _print_service_log(name: str, given: dict[str, Any], if_missing: ShoalError) -> None:
    from shoal.cli.commands.service import find_service_or_task
    from shoal.cli.commands.service_logs import print_service_log

    try:
        find_service_or_task(connect(), name)
    except DaemonUnreachable:
        raise
    except ShoalError:
        raise if_missing from None
    print_service_log(name, defaultdict(lambda: None, given, raw=given["no_log_prefix"]))


def _print_log(name: str, given: dict[str, Any]) -> None:
    with connect().stream("GET", f"/containers/{name}/logs", log_query(given)) as response:
        if response.header("Content-Type") != MULTIPLEXED:
            print_raw(response)
            return
        print_frames(response)
