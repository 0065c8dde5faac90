"""`shoal start`, `stop`, `restart`, `kill`, `pause`, `unpause`, `rename`, `wait` and `rm`."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable

import click

from shoal.cli.containers.names import all_containers, full_name, service_named
from shoal.cli.grammar import command, flag
from shoal.cli.session import STATUS_NOT_FOUND, carry_on, connect, fail_with
from shoal.client.connection import DaemonUnreachable, Query, RemoteError
from shoal.errors import ShoalError
from shoal.language.values import parse_int
from shoal.lib.json_types import Json

_NAMES = click.argument("names", metavar="CONTAINER", nargs=-1, required=True)
_SECONDS = flag(
    "--timeout", "int", "Seconds before the container is killed; -1 waits forever", short="-t", parse=parse_int
)


def _act(names: tuple[str, ...], action: str, query: Query | None = None) -> None:
    """Call an action of the API for each container, continuing after errors."""
    client = connect()

    services: dict[str, Json] = {}

    def act(name: str) -> None:
        if action in ("start", "stop", "restart") and (service := service_named(full_name(name))):
            services[name] = service
            return
        for container in all_containers(name, on_this_node=action != "kill"):
            # stopping a container may take long
            with client.stream("POST", f"/containers/{container}/{action}", query):
                pass
        click.echo(name)

    errors = _errors_of(names, act)
    if services:
        errors += _act_on_services(services, action, query or {})
    fail_with(errors)


def _act_on_services(services: dict[str, Json], action: str, query: Query) -> list[str]:
    """Start, stop or restart services; return the errors."""
    from shoal.cli.containers.stopping import await_change, change_service, is_stopped
    from shoal.cli.services.stop_order import in_stop_order

    if any(value is not None for value in query.values()):
        click.echo("warning: a service's tasks stop with its own stop_signal and stop_grace_period", err=True)
    changed: dict[str, Json] = {}

    def change(name: str) -> None:
        changed[name] = change_service(services[name], action)

    def await_service(name: str) -> None:
        await_change(changed.pop(name), action)
        click.echo(name)

    # all starts come first, since a new task waits for the services that it depends on
    starting = [name for name in services if action == "start" or (action == "restart" and is_stopped(services[name]))]
    errors = _errors_of(starting, change)
    stopping = {name: each for name, each in services.items() if name not in starting}
    for names in in_stop_order(connect(), stopping):
        if errors and action == "stop":
            # a worker that couldn't be stopped must keep its database
            errors += [f"{name} keeps running, since a service before it wasn't stopped" for name in names]
            continue
        errors += _errors_of(names, change)
        errors += _errors_of(list(changed), await_service)
    return errors


def _errors_of(names: Iterable[str], act: Callable[[str], None]) -> list[str]:
    """Call `act` for each name: a service that is refused must not keep the others from being stopped."""
    errors = []
    for name in names:
        try:
            act(name)
        except RemoteError as error:
            errors.append(error.text)
        except DaemonUnreachable:
            raise
        except ShoalError as error:
            errors.append(error.message)
    return errors


@command("start", "CONTAINER [CONTAINER...]", "Start stopped containers")
@_NAMES
def start(names: tuple[str, ...]) -> None:
    """Start containers."""
    _act(names, "start")


@command("stop", "[OPTIONS] CONTAINER [CONTAINER...]", "Stop containers")
@flag("--signal", "string", "Signal to send first", short="-s")
@_SECONDS
@_NAMES
def stop(names: tuple[str, ...], signal: str | None, timeout: int | None) -> None:
    """Stop containers."""
    _act(names, "stop", {"signal": signal, "t": timeout})


@command("restart", "[OPTIONS] CONTAINER [CONTAINER...]", "Restart containers")
@flag("--signal", "string", "Signal to send first", short="-s")
@_SECONDS
@_NAMES
def restart(names: tuple[str, ...], signal: str | None, timeout: int | None) -> None:
    """Restart containers."""
    _act(names, "restart", {"signal": signal, "t": timeout})


@command("kill", "[OPTIONS] CONTAINER [CONTAINER...]", "Send a signal to containers")
@flag("--signal", "string", "Signal to send", short="-s", default="KILL")
@_NAMES
def kill(names: tuple[str, ...], signal: str | None) -> None:
    """Signal containers."""
    _act(names, "kill", {"signal": signal})


@command("pause", "CONTAINER [CONTAINER...]", "Pause all processes in containers")
@_NAMES
def pause(names: tuple[str, ...]) -> None:
    """Pause containers."""
    _act(names, "pause")


@command("unpause", "CONTAINER [CONTAINER...]", "Resume paused containers")
@_NAMES
def unpause(names: tuple[str, ...]) -> None:
    """Unpause containers."""
    _act(names, "unpause")


@command("rename", "CONTAINER NEW_NAME", "Rename a container")
@click.argument("name", metavar="CONTAINER")
@click.argument("new_name", metavar="NEW_NAME")
def rename(name: str, new_name: str) -> None:
    """Rename a container."""
    container = all_containers(name, on_this_node=True)[0]
    connect().post(f"/containers/{container}/rename", query={"name": new_name})


@command("wait", "CONTAINER [CONTAINER...]", "Wait until containers have stopped, then print their exit codes")
@_NAMES
def wait(names: tuple[str, ...]) -> None:
    """Wait for containers without a time limit."""
    client = connect()

    def act(name: str) -> None:
        for container in all_containers(name, or_ended=True):
            with client.stream("POST", f"/containers/{container}/wait") as response:
                click.echo(json.loads(response.read())["StatusCode"])

    carry_on(names, act)


@command("rm", "[OPTIONS] CONTAINER [CONTAINER...]", "Remove containers")
@flag("--force", text="Remove running containers too", short="-f")
@flag("--volumes", text="Remove their anonymous volumes too", short="-v")
@_NAMES
def remove(names: tuple[str, ...], force: bool | None, volumes: bool | None) -> None:
    """Remove containers; with --force, a missing one is reported but isn't a failure."""
    client = connect()
    query = {"force": bool(force), "v": bool(volumes)}

    def act(name: str) -> None:
        try:
            if service := service_named(full_name(name)):
                raise _no_container_to_remove(name, service["Spec"]["Name"])
            client.delete(f"/containers/{full_name(name)}", query)
        except RemoteError as error:
            if not force or error.http_status != STATUS_NOT_FOUND:
                raise
            click.echo(error.text, err=True)
        else:
            click.echo(name)

    carry_on(names, act)


def _no_container_to_remove(name: str, service: str) -> RemoteError:
    """Compose's `rm -f` leaves running containers alone, and scripts clear the way for a container of their own."""
    remedy = f"the swarm removes the containers of {service} itself: use `shoal stop` or `shoal service rm`"
    return RemoteError(f"No such container: {name}; {remedy}", STATUS_NOT_FOUND, is_quoted=False)
