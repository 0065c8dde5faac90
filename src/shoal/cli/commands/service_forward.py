"""`shoal service forward`: a port of a service on this machine's loopback address."""

from __future__ import annotations

import re
import socket
from contextlib import suppress

import click

from shoal.cli.grammar import command
from shoal.cli.project_names import service_argument
from shoal.cli.session import connect
from shoal.client.local_listener import serve, splice
from shoal.errors import InvalidArgument, ShoalError

LOOPBACK = "127.0.0.1"


@command("forward", "SERVICE[.SLOT] [LOCAL_PORT:]PORT", "Forward a local port to a service, until Ctrl-C")
@service_argument("name")
@click.argument("ports", metavar="PORT")
def forward(name: str, ports: str) -> None:
    """The manager chooses a task for each connection, so the forward outlasts releases."""
    found = re.fullmatch(r"(?:([0-9]{1,5}):)?([1-9][0-9]{0,4})", ports)
    if found is None or max(map(int, found.groups("0"))) > 65535:
        raise InvalidArgument(f'port "{ports}": use a TCP port such as 5432, or LOCAL_PORT:PORT such as 15432:5432')
    local_port, port = int(found[1] or found[2]), int(found[2])
    client = connect()
    service, dot, slot = name.partition(".")
    name = client.get(f"/services/{service}")["Spec"]["Name"] + dot + slot

    def handle(local: socket.socket) -> None:
        local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            with client.hijack(f"/shoal/containers/{name}/ports/{port}") as remote:
                splice(local, remote.connection, remote.read)
        except ShoalError as error:
            click.echo(f"a connection failed: {error.message}", err=True)

    try:
        listener = socket.create_server((LOOPBACK, local_port))
    except OSError as error:
        raise InvalidArgument(
            f"local port {local_port}: {error.strerror}; name another as LOCAL_PORT:{port}, or 0:{port} for any"
        ) from None
    with listener, suppress(KeyboardInterrupt):
        click.echo(f"Forwarding {LOOPBACK}:{listener.getsockname()[1]} to port {port} of {name}; Ctrl-C ends it")
        serve(listener, handle)
