"""`shoal dashboard`: a web page that shows the swarm live."""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
import sys
import webbrowser
from functools import partial

import click

from shoal.cli.daemon_address import LAB_VARIABLE, chosen_host, chosen_tls
from shoal.cli.grammar import command, flag
from shoal.client.connection import Client
from shoal.client.dialing import split_hosts
from shoal.dashboard.server import Dashboard, DashboardSettings
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.values import parse_uint

LOOPBACK = "127.0.0.1"
MANAGER = "manager"


@command("dashboard", "[OPTIONS]", "Show the swarm live in a web page")
@flag("--port", "uint", "Port on loopback (default: any free one)", parse=parse_uint)
@flag("--read-only", text="Don't allow changes")
@flag("--no-browser", text="Don't open a browser")
def dashboard(port: int | None, read_only: bool | None, no_browser: bool | None) -> None:
    """Serve the page until interrupted."""
    given = click.get_current_context().find_root().params
    lab = os.environ.get(LAB_VARIABLE, "") if sys.platform == "linux" else ""
    hosts = dict.fromkeys((*split_hosts(chosen_host(given)), *_managers_of(lab)))
    connect = partial(Client, ",".join(hosts), tls=chosen_tls(given))
    client = connect()
    client.get("/_ping")
    listener = _listen(port or 0)
    port = listener.getsockname()[1]
    settings = DashboardSettings(
        port=port,
        token=secrets.token_urlsafe(24),
        read_only=bool(read_only),
        in_lab=bool(lab) and _may_inject_faults(lab),
        tls_flags=_tls_flags(),
    )
    served = Dashboard(settings, client, connect)
    address = f"http://{LOOPBACK}:{port}/?token={settings.token}"
    click.echo(f"The dashboard is at {address}\nPress Ctrl-C to end it.")
    asyncio.run(_serve(served, listener, "" if no_browser else address))


async def _serve(served: Dashboard, listener: socket.socket, address: str) -> None:
    from aiohttp import web

    runner = web.AppRunner(served.application(), access_log=None, shutdown_timeout=0.5)
    await runner.setup()
    await web.SockSite(runner, listener).start()
    if address:
        await asyncio.to_thread(webbrowser.open, address)
    try:
        await asyncio.Event().wait()
    finally:
        await runner.cleanup()


def _listen(port: int) -> socket.socket:
    listener = socket.socket()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        listener.bind((LOOPBACK, port))
    except (OSError, OverflowError) as error:
        listener.close()
        raise InvalidArgument(f"--port {port}: {error}") from None
    return listener


def _tls_flags() -> tuple[str, ...]:
    """Return the TLS flags of this command, for others that it runs. Variables of the environment reach them anyway."""
    given = click.get_current_context().find_root().params
    switches = [f"--{name}" for name in ("tls", "tlsverify") if given.get(name)]
    return (*switches, *(f"--{name}={given[name]}" for name in ("tlscacert", "tlscert", "tlskey") if given.get(name)))


def _may_inject_faults(lab: str) -> bool:
    from shoal.lab.state import was_made_with_sudo

    return not was_made_with_sudo(lab)


def _managers_of(lab: str) -> list[str]:
    """Return the addresses of a lab's managers, so that the page survives the node it was opened for."""
    if not lab:
        return []
    # labs need Linux, and the page doesn't
    from shoal.lab.lab import Lab

    try:
        nodes = Lab(lab).nodes
    except ShoalError:
        return []
    return [node.host for node in nodes if node.role == MANAGER]
