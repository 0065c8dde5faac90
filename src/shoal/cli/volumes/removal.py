"""`shoal volume rm`."""

from __future__ import annotations

import contextlib

import click

from shoal.cli.grammar import command, flag
from shoal.cli.node_lookup import resolve
from shoal.cli.session import STATUS_NOT_FOUND, connect, for_each
from shoal.client.connection import Client, RemoteError
from shoal.errors import NotFound, ShoalError


@command("rm", "[OPTIONS] VOLUME [VOLUME...]", "Remove volumes and their data")
@flag("--force", text="Ignore volumes that don't exist", short="-f")
@flag("--node", "string", "Node that has the volume (default: this one)")
@flag("--replaced", text="Remove only the earlier data that restores, imports and moves have left, on all nodes")
@click.argument("names", metavar="VOLUME", nargs=-1, required=True)
def remove(names: tuple[str, ...], force: bool | None, node: str | None, replaced: bool | None) -> None:
    """Remove volumes."""
    client = connect()

    def remove_one(name: str) -> None:
        try:
            if node or replaced:
                from shoal.cli.volumes.progress import volume_path

                query = {"node": resolve(client, node or ""), "replaced": "1" if replaced else "0"}
                client.post_and_wait(volume_path(name, "remove"), query=query)
            else:
                client.delete(f"/volumes/{name}", {"force": "1"} if force else None)
        except RemoteError as error:
            if error.http_status != STATUS_NOT_FOUND:
                raise
            if not force:
                elsewhere = None if node or replaced else _found_elsewhere(client, name)
                raise elsewhere or error from None

    for_each(names, remove_one)


def _found_elsewhere(client: Client, name: str) -> NotFound | None:
    # only a manager knows
    with contextlib.suppress(ShoalError):
        for volume in client.get("/shoal/volumes"):
            if volume["Name"] == name and not volume["KeptUntil"] and not volume.get("ReplacedAt"):
                node = volume["Node"]
                return NotFound(f"no such volume on this node, but on {node}: shoal volume rm --node {node} {name}")
    return None
