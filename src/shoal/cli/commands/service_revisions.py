"""`shoal service history`, `promote` and `rollback`: a service's revisions."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

import click

from shoal.cli.dry_runs import DRY_RUN, accepting
from shoal.cli.grammar import command, flag
from shoal.cli.project_names import service_argument
from shoal.cli.services.converge import wait_until_converged
from shoal.cli.services.sending import print_warnings
from shoal.cli.session import Column, connect, print_list
from shoal.language.texts import age_text
from shoal.language.values import parse_uint
from shoal.lib.units import parse_time_ns


def _image(item: Mapping[str, Any]) -> str:
    container = item["Spec"]["TaskTemplate"].get("ContainerSpec") or {}
    return str(container.get("Image", "")).partition("@")[0]


def _age(item: Mapping[str, Any]) -> str:
    return f"{age_text((time.time_ns() - parse_time_ns(item['CreatedAt'])) / 1e9)} ago"


@command("history", "[OPTIONS] SERVICE", "List the stored revisions of a service")
@flag("--format", "string", "json, or a template such as {{.Revision}}")
@service_argument("name")
def history(name: str, format: str | None) -> None:  # noqa: A002
    """List revisions, newest first."""
    shown = [
        Column("Revision", "REVISION", lambda item: str(item["Revision"])),
        Column("Current", "CURRENT", lambda item: "yes" if item["Current"] else ""),
        Column("Created", "CREATED", _age),
        Column("Image", "IMAGE", _image),
        Column("Tasks", "TASKS", lambda item: str(item["Tasks"])),
        Column("Author", "AUTHOR", lambda item: item.get("Author", "")),
        Column("By", "BY", lambda item: item.get("By", "")),
    ]
    print_list(shown, connect().get(f"/shoal/services/{name}/history"), format)


@command("promote", "[OPTIONS] SERVICE", "Promote a service's canaries: update the remaining tasks")
@flag("--detach", text="Don't wait for the service to converge", short="-d")
@DRY_RUN
@flag("--quiet", text="Suppress progress output", short="-q")
@service_argument("name")
def promote(name: str, detach: bool | None, dry_run: bool | None, quiet: bool | None) -> None:
    """Promote."""
    client = connect()
    found = client.get(f"/services/{name}")
    if dry_run:
        from shoal.cli.services.forecast import print_update

        print_update(client, found["Spec"], is_promotion=True)
        return
    client.post(f"/shoal/services/{found['ID']}/promote")
    click.echo(name)
    if not detach:
        wait_until_converged(client, found["ID"], quiet=bool(quiet))


@command("rollback", "[OPTIONS] SERVICE", "Roll a service back to a previous revision")
@accepting("all harmful effects")
@flag("--detach", text="Don't wait for the service to converge", short="-d")
@DRY_RUN
@flag("--quiet", text="Suppress progress output", short="-q")
@flag("--to", "uint", "Revision to return to, see `history` (default: the previous one)", parse=parse_uint)
@service_argument("name")
def rollback(name: str, detach: bool | None, quiet: bool | None, to: int | None, **given: bool | None) -> None:
    """Roll back."""
    from shoal.cli.deployments.effects.service_rollback import check_rollback, print_rollback

    client = connect()
    if given["dry_run"]:
        print_rollback(client, name, to, given)
        return
    check_rollback(client, name, to, given)
    if to is None:
        found = client.change(f"/services/{name}", query={"rollback": "previous"})
    else:
        found = client.change(f"/services/{name}", query={"to": to}, endpoint="/shoal{}/rollback")
    print_warnings(found)
    click.echo(name)
    if not detach:
        wait_until_converged(client, found["ID"], quiet=bool(quiet), is_rollback=True)
