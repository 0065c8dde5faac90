"""`shoal plugin`."""

from __future__ import annotations

import json

import click

from shoal.cli.commands.image import show_progress
from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.registry_logins import read_logins
from shoal.cli.session import Column, confirm, connect, delete_each, filter_query, print_inspected, print_list

_HERE = "shoal.cli.commands.plugin"

plugin = LazyGroup(
    "plugin",
    lazy={
        "disable": (f"{_HERE}:disable", "Stop a plugin"),
        "enable": (f"{_HERE}:enable", "Start a plugin"),
        "inspect": (f"{_HERE}:inspect", "Show plugin details"),
        "install": (f"{_HERE}:install", "Install a plugin from a registry"),
        "ls": (f"{_HERE}:list_plugins", "List this node's plugins"),
        "rm": (f"{_HERE}:remove", "Remove plugins"),
        "set": (f"{_HERE}:configure", "Change the settings of a disabled plugin"),
        "upgrade": (f"{_HERE}:upgrade", "Replace a disabled plugin with another version"),
    },
    aliases={"list": "ls", "remove": "rm"},
    help="Manage this node's plugins",
    context_settings={"help_option_names": ["--help"]},
)


def _pull(path: str, remote: str, name: str | None, grants_all: bool) -> None:
    client, headers = connect(), read_logins().headers(remote)
    privileges = client.get("/plugins/privileges", {"remote": remote}, headers)
    lines = "".join(f"\n - {each['Name']}: {', '.join(each['Value'])}" for each in privileges)
    confirm(f'Plugin "{remote}" asks for these privileges:{lines}', force=grants_all or not privileges)
    body, headers = json.dumps(privileges).encode(), {**headers, "Content-Type": "application/json"}
    with client.stream("POST", path, {"remote": remote, "name": name}, body, headers) as response:
        show_progress(response, quiet=False)


@command("install", "[OPTIONS] PLUGIN [KEY=VALUE...]", "Install a plugin from a registry")
@flag("--alias", "string", "Name of the plugin on this node")
@flag("--disable", text="Don't start the plugin")
@flag("--grant-all-permissions", text="Grant what the plugin asks for, without confirmation")
@click.argument("remote", metavar="PLUGIN")
@click.argument("settings", metavar="KEY=VALUE", nargs=-1)
def install(
    remote: str, settings: tuple[str, ...], alias: str | None, disable: bool | None, grant_all_permissions: bool | None
) -> None:
    """Pull a plugin, apply its settings and start it. If it doesn't start, it stays installed, to be corrected."""
    _pull("/plugins/pull", remote, alias, bool(grant_all_permissions))
    click.echo(f"Installed plugin {remote}")
    client = connect()
    client.post(f"/plugins/{alias or remote}/set", list(settings))
    if not disable:
        client.post(f"/plugins/{alias or remote}/enable", query={"timeout": "0"})


@command("upgrade", "[OPTIONS] PLUGIN [REMOTE]", "Replace a disabled plugin with another version")
@flag("--grant-all-permissions", text="Grant what the plugin asks for, without confirmation")
@click.argument("name", metavar="PLUGIN")
@click.argument("remote", metavar="REMOTE", default="")
def upgrade(name: str, remote: str, grant_all_permissions: bool | None) -> None:
    """Upgrade a plugin, by default from where it was installed."""
    remote = remote or connect().get(f"/plugins/{name}/json")["PluginReference"]
    _pull(f"/plugins/{name}/upgrade", remote, None, bool(grant_all_permissions))
    click.echo(f"Upgraded plugin {name} to {remote}")


@command("ls", "[OPTIONS]", "List this node's plugins")
@flag("--filter", "filter", "Filter the list, such as enabled=true", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Name}}")
def list_plugins(filter: tuple[str, ...], format: str | None) -> None:  # noqa: A002
    """List plugins by name."""
    shown = [
        Column("ID", "ID", lambda item: str(item["Id"])[:12]),
        Column("Name", "NAME", lambda item: str(item["Name"])),
        Column("Description", "DESCRIPTION", lambda item: str(item["Config"]["Description"])),
        Column("Enabled", "ENABLED", lambda item: str(item["Enabled"]).lower()),
    ]
    print_list(shown, connect().get("/plugins", filter_query(filter)), format)


@command("inspect", "[OPTIONS] PLUGIN [PLUGIN...]", "Show plugin details")
@flag("--format", "string", "json, or a template such as {{.Settings.Env}}", short="-f")
@click.argument("names", metavar="PLUGIN", nargs=-1, required=True)
def inspect(names: tuple[str, ...], format: str | None) -> None:  # noqa: A002
    """Show plugin details."""
    client = connect()
    print_inspected(names, lambda name: client.get(f"/plugins/{name}/json"), format)


@command("set", "PLUGIN KEY=VALUE [KEY=VALUE...]", "Change the settings of a disabled plugin")
@click.argument("name", metavar="PLUGIN")
@click.argument("settings", metavar="KEY=VALUE", nargs=-1, required=True)
def configure(name: str, settings: tuple[str, ...]) -> None:
    """Change settings."""
    connect().post(f"/plugins/{name}/set", list(settings))


@command("enable", "PLUGIN", "Start a plugin")
@click.argument("name", metavar="PLUGIN")
def enable(name: str) -> None:
    """Start a plugin."""
    connect().post(f"/plugins/{name}/enable", query={"timeout": "0"})
    click.echo(name)


@command("disable", "[OPTIONS] PLUGIN", "Stop a plugin")
@flag("--force", text="Stop it even if it is in use", short="-f")
@click.argument("name", metavar="PLUGIN")
def disable(name: str, force: bool | None) -> None:
    """Stop a plugin."""
    connect().post(f"/plugins/{name}/disable", query={"force": "1" if force else None})
    click.echo(name)


@command("rm", "[OPTIONS] PLUGIN [PLUGIN...]", "Remove plugins")
@flag("--force", text="Remove them even if they are enabled or in use", short="-f")
@click.argument("names", metavar="PLUGIN", nargs=-1, required=True)
def remove(names: tuple[str, ...], force: bool | None) -> None:
    """Remove plugins."""
    delete_each(connect(), "plugins", names, force=bool(force))
