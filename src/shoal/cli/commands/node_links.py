"""`shoal node links`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from shoal.cli.grammar import command, flag
from shoal.cli.node_lookup import resolve
from shoal.cli.screen import GREEN, RED, YELLOW
from shoal.cli.session import Column, connect, print_list

_COLOURS = {"good": GREEN, "broken": RED, "small packets only": RED}


@command("links", "[OPTIONS] [NODE...]", "Show the round trip, loss and state of the links between nodes")
@flag("--format", "string", "json, or a template such as {{.State}}")
@click.argument("nodes", nargs=-1)
def links(format: str | None, nodes: tuple[str, ...]) -> None:  # noqa: A002
    client = connect()
    found = client.get("/shoal/nodes/links", {"node": tuple(resolve(client, node) for node in nodes)})
    columns = [
        Column("Node", "NODE", lambda link: link["Nodes"][0]),
        Column("Peer", "PEER", lambda link: link["Nodes"][1]),
        Column("Networks", "NETWORKS", lambda link: "encrypted" if link["Encrypted"] else "plain"),
        Column("State", "STATE", lambda link: link["State"], colour=lambda state: _COLOURS.get(state, YELLOW)),
        Column("RoundTrip", "ROUND TRIP", lambda link: _figure(link, "RoundTripMilliseconds", "{:.1f}ms")),
        Column("Loss", "LOSS", lambda link: _figure(link, "LossPercent", "{}%")),
        Column("MTU", "MTU", lambda link: _figure(link, "MTU")),
        Column("Blips", "BLIPS (1H)", lambda link: _figure(link, "Blips")),
    ]
    print_list(columns, found, format)


def _figure(link: Mapping[str, Any], field: str, template: str = "{}") -> str:
    return "-" if link[field] is None else template.format(link[field])
