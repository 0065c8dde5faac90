"""`shoal service create` and `update`: turn flags into a spec, send it and wait for convergence."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import Any

import click

from shoal.cli.dry_runs import DRY_RUN
from shoal.cli.grammar import command
from shoal.cli.project_names import service_argument
from shoal.cli.registry_logins import read_logins
from shoal.cli.services.converge import wait_until_converged
from shoal.cli.services.flags import CREATE, UPDATE
from shoal.cli.services.references import set_references
from shoal.cli.services.sending import print_warnings, resolve_image, with_platforms
from shoal.cli.services.spec import change_spec, is_given, make_spec
from shoal.cli.session import connect, filter_query
from shoal.client.connection import Client
from shoal.errors import InvalidArgument
from shoal.language.stack_labels import STEP_LABEL
from shoal.lib.user_files import read_user_text
from shoal.lib.user_text import lines_of


def _credentials(given: Mapping[str, Any], spec: Mapping[str, Any]) -> dict[str, str]:
    """Return the header with the registry's credentials, if --with-registry-auth asks to send them."""
    if not given["with_registry_auth"]:
        return {}
    return read_logins().headers(spec["TaskTemplate"]["ContainerSpec"]["Image"])


@command("create", "[OPTIONS] IMAGE [COMMAND] [ARG...]", "Create a service", flags_end_at_argument=True)
@CREATE
@click.argument("image", metavar="IMAGE")
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def create(image: str, arguments: tuple[str, ...], **given: Any) -> None:
    """Create a service and wait for it to converge."""
    given["env"] = (*_read_env_files(given.pop("env_file")), *given["env"])
    spec = make_spec(given, image, arguments, os.environ)
    headers = _credentials(given, spec)
    client = connect()
    set_references(spec, given, client.get)
    if not given["no_resolve_image"]:
        _resolve_image(client, spec, headers, quiet=bool(given["quiet"]))
    made = client.post("/services/create", spec, headers=headers)
    print_warnings(made)
    click.echo(made["ID"])
    if not given["detach"]:
        wait_until_converged(client, made["ID"], quiet=bool(given["quiet"]))


def _read_env_files(paths: Sequence[str]) -> list[str]:
    lines: list[str] = []
    for path in paths:
        stripped = map(str.lstrip, lines_of(read_user_text(path, f"--env-file {path}")))
        lines += [line for line in stripped if line and not line.startswith("#")]
    return lines


def _resolve_image(client: Client, spec: dict[str, Any], headers: Mapping[str, str], *, quiet: bool) -> None:
    container = spec["TaskTemplate"]["ContainerSpec"]
    container["Image"], platforms, *_ = resolve_image(client, container["Image"], headers, quiet=quiet)
    if platforms is not None:
        spec["TaskTemplate"] = with_platforms(spec["TaskTemplate"], platforms)


def _warn_of_skipped_steps(name: str) -> None:
    if connect().get("/services", filter_query((f"label={STEP_LABEL}={name}",))):
        click.echo(
            f"warning: the steps in pre_start of {name} don't run for this image; `shoal deploy` runs them", err=True
        )


@command("update", "[OPTIONS] SERVICE", "Update a service")
@UPDATE
@DRY_RUN
@service_argument("name")
def update(name: str, dry_run: bool | None, **given: Any) -> None:
    """Update a service and wait for it to converge."""
    client = connect()
    headers: dict[str, str] = {}

    def edit(current: dict[str, Any]) -> dict[str, Any]:
        spec = change_spec(current, given, os.environ)
        # for the resulting image, even if unchanged; without the flag, nodes keep the credentials they have
        headers.update(_credentials(given, spec))
        set_references(spec, given, client.get)
        if given["image"] and not given["no_resolve_image"]:
            _resolve_image(client, spec, headers, quiet=bool(given["quiet"]))
        return spec

    if given["rollback"]:
        others = [key for key, value in given.items() if is_given(value) and key not in ("rollback", "detach", "quiet")]
        if others:
            raise InvalidArgument(f"other flags may not be combined with --rollback: --{others[0].replace('_', '-')}")
    if dry_run:
        from shoal.cli.deployments.effects.service_rollback import print_rollback
        from shoal.cli.services.forecast import print_update

        if given["rollback"]:
            # as with docker, this way of rolling back only warns
            print_rollback(client, name, None, {"accept_losses": True})
        else:
            print_update(client, edit(client.get(f"/services/{name}")["Spec"]))
        return
    if given["rollback"]:
        found = client.change(f"/services/{name}", query={"rollback": "previous"})
    else:
        found = client.change(f"/services/{name}", edit, {"registryAuthFrom": "spec"}, headers, always=True)
        if given["image"]:
            _warn_of_skipped_steps(found["Spec"]["Name"])
    print_warnings(found)
    click.echo(name)
    if not given["detach"]:
        wait_until_converged(
            client, found["ID"], quiet=bool(given["quiet"]), is_rollback=bool(given["rollback"]), before=found
        )
