"""`shoal volume`."""

from __future__ import annotations

import click

from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.session import (
    Column,
    absent_column,
    confirm,
    connect,
    filter_query,
    labels_text,
    print_deleted,
    print_inspected,
    print_list,
)
from shoal.errors import InvalidArgument
from shoal.language.texts import size_text
from shoal.language.values import parse_pair

_HERE = "shoal.cli.commands.volume"
_BACKUPS = "shoal.cli.backups.commands"
_ARCHIVES = "shoal.cli.volumes.archives"
_MOVES = "shoal.cli.volumes.moves"
PRUNE_WARNING = "WARNING! This will remove {what}local volumes not used by at least one container."

volume = LazyGroup(
    "volume",
    lazy={
        "backup": (f"{_BACKUPS}:back_up", "Back up a volume now"),
        "backups": (f"{_BACKUPS}:list_snapshots", "List the snapshots of a volume, or all in a repository"),
        "accept": (f"{_MOVES}:accept", "Make a copy of a volume or folder the current one, as it is"),
        "cancel": (f"{_MOVES}:cancel", "Cancel the move, restore, backup or rehearsal of a volume"),
        "create": (f"{_HERE}:create", "Create a volume"),
        "export": (f"{_ARCHIVES}:export", "Write the files of a volume or folder as a tar archive"),
        "import": (f"{_ARCHIVES}:import_volumes", "Fill volumes or folders from directories or tar archives"),
        "inspect": (f"{_HERE}:inspect", "Show volume details"),
        "ls": (f"{_HERE}:list_volumes", "List this node's volumes, or those of the swarm"),
        "move": (f"{_MOVES}:move", "Move a volume and its tasks to another node"),
        "prune": (f"{_HERE}:prune", "Remove unused volumes"),
        "rehearse": (
            f"{_BACKUPS}:rehearse",
            "Prove that a volume's newest backup restores, without touching its service",
        ),
        "restore": (f"{_BACKUPS}:restore", "Replace a volume with a backup, or bring one file or folder back"),
        "rm": ("shoal.cli.volumes.removal:remove", "Remove volumes and their data"),
    },
    aliases={"list": "ls", "remove": "rm"},
    help="Manage volumes",
    context_settings={"help_option_names": ["--help"]},
)


@command("create", "[OPTIONS] [VOLUME]", "Create a volume")
@flag("--driver", "string", "Driver to use", short="-d", default='"local"')
@flag("--label", "list", "Label", parse=parse_pair, many=True)
@flag("--opt", "map", "Driver option; local has type, device and o", short="-o", parse=parse_pair, many=True)
@click.argument("name", metavar="VOLUME", default="")
def create(name: str, driver: str | None, label: tuple[tuple[str, str], ...], opt: tuple[tuple[str, str], ...]) -> None:
    """Create a volume and print its name."""
    body = {"Name": name, "Driver": driver or "local", "DriverOpts": dict(opt), "Labels": dict(label)}
    click.echo(connect().post("/volumes/create", body)["Name"])


@command("ls", "[OPTIONS]", "List this node's volumes, or those of the swarm")
@flag("--filter", "filter", "Filter the list", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Name}}")
@flag("--quiet", text="Only show names", short="-q")
@flag("--swarm", text="List the volumes of all nodes, with size, service and last backup")
def list_volumes(filter: tuple[str, ...], format: str | None, quiet: bool | None, swarm: bool | None) -> None:  # noqa: A002
    """List volumes by name."""
    if swarm and filter:
        raise InvalidArgument("--filter can't be used with --swarm: leave it out")
    if swarm:
        from shoal.cli.volumes.listing import list_swarm_volumes

        list_swarm_volumes(format, bool(quiet))
        return
    found = connect().get("/volumes", filter_query(filter))["Volumes"]
    if quiet and format is None:
        click.echo("".join(f"{item['Name']}\n" for item in found), nl=False)
        return
    shown = [
        Column("Driver", "DRIVER", lambda item: str(item["Driver"])),
        Column("Name", "VOLUME NAME", lambda item: str(item["Name"])),
        Column("Scope", "SCOPE", lambda item: str(item["Scope"]), shown=False),
        Column("Mountpoint", "MOUNTPOINT", lambda item: str(item["Mountpoint"]), shown=False),
        Column("Labels", "LABELS", lambda item: labels_text(item["Labels"]), shown=False),
        *(absent_column(name) for name in ("Availability", "Group", "Links", "Size", "Status")),
    ]
    print_list(shown, found, format)


@command("inspect", "[OPTIONS] VOLUME [VOLUME...]", "Show volume details")
@flag("--format", "string", "json, or a template such as {{.Mountpoint}}", short="-f")
@click.argument("names", metavar="VOLUME", nargs=-1, required=True)
def inspect(names: tuple[str, ...], format: str | None) -> None:  # noqa: A002
    """Show volume details."""
    client = connect()
    print_inspected(names, lambda name: client.get(f"/volumes/{name}"), format)


@command("prune", "[OPTIONS]", "Remove unused volumes")
@flag("--all", text="Remove all unused volumes, not just anonymous ones", short="-a")
@flag("--filter", "filter", "Filter what to remove, such as label=KEY", many=True)
@flag("--force", text="Don't ask for confirmation", short="-f")
def prune(all: bool | None, filter: tuple[str, ...], force: bool | None) -> None:  # noqa: A002
    """Remove unused volumes after confirmation."""
    warning = PRUNE_WARNING.format(what="all " if all else "anonymous ")
    confirm(warning, force=bool(force))
    conditions = (*filter, "all=true") if all else filter
    done = connect().post("/volumes/prune", query=filter_query(conditions))
    print_deleted("Volumes", done.get("VolumesDeleted") or [])
    click.echo(f"Total reclaimed space: {size_text(done['SpaceReclaimed'])}")
