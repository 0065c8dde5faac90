"""`shoal service scale`."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

import click

from shoal.cli.dry_runs import DRY_RUN
from shoal.cli.grammar import command, flag
from shoal.cli.project_names import service_name
from shoal.cli.services.converge import NotConverged, wait_until_converged
from shoal.cli.services.sending import print_warnings
from shoal.cli.services.stop_order import in_stop_order
from shoal.cli.session import connect, fail_with
from shoal.client.connection import Client, RemoteError
from shoal.core.settings.service import AUTOSCALE
from shoal.errors import InvalidArgument
from shoal.language.values import parse_scale
from shoal.lib.json_types import Json


@command("scale", "SERVICE=REPLICAS [SERVICE=REPLICAS...]", "Scale services")
@flag("--detach", text="Don't wait for the services to converge", short="-d")
@DRY_RUN
@click.argument("scales", metavar="SERVICE=REPLICAS", nargs=-1, required=True)
def scale(scales: tuple[str, ...], detach: bool | None, dry_run: bool | None) -> None:
    """Scale services, then report errors."""
    try:
        wanted = [parse_scale(text) for text in scales]
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    client = connect()
    if dry_run:
        from shoal.cli.services.forecast import print_update

        for name, count in wanted:
            print_update(client, _scaled(name, count, client.get(f"/services/{service_name(name)}")["Spec"]))
        return
    scaled, errors = [], []
    for name, count in _dependents_first(client, wanted):
        try:
            found = client.change(f"/services/{service_name(name)}", partial(_scaled, name, count), always=True)
        except RemoteError as error:
            errors.append(f"{name}: {error.text}")
        except InvalidArgument as error:
            errors.append(f"{name}: {error.message}")
        else:
            print_warnings(found)
            scaled.append((name, found))
            click.echo(f"{name} scaled to {count}")
    for name, before in () if detach else scaled:
        try:
            wait_until_converged(client, before["ID"], quiet=False, before=before)
        except NotConverged as error:
            errors.append(f"{name}: {error.message}")
    fail_with(errors)


def _dependents_first(client: Client, wanted: list[tuple[str, int]]) -> list[tuple[str, int]]:
    """The leader keeps a service's last task running for those that it already knows to be stopping."""
    if len(wanted) < 2 or all(count for _, count in wanted):
        return wanted
    services = {}
    for name, _ in wanted:
        # its error follows with its write
        with suppress(RemoteError):
            services[name] = client.get(f"/services/{service_name(name)}")
    rounds = {name: number for number, names in enumerate(in_stop_order(client, services)) for name in names}
    return sorted(wanted, key=lambda pair: rounds.get(pair[0], 0))


def _scaled(name: str, count: int, spec: Json) -> Json:
    mode = spec["Mode"]
    if AUTOSCALE.is_set(spec.get("Labels") or {}):
        raise InvalidArgument(
            f'it scales by load: use `shoal service update --autoscale MIN-MAX {name}`, or "" to stop'
        )
    if "Replicated" in mode:
        mode["Replicated"]["Replicas"] = count
    elif "ReplicatedJob" in mode:
        mode["ReplicatedJob"]["TotalCompletions"] = count
    else:
        raise InvalidArgument("scale can only be used with replicated or replicated-job mode")
    return spec
