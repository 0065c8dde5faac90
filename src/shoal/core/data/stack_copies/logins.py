"""A database's users and passwords are part of its data, so they come along with a copy. Pure."""

from __future__ import annotations

import posixpath
import shlex
from collections import defaultdict
from collections.abc import Iterator

from shoal.core.data.backups.subjects import SecretsView
from shoal.core.databases.servers import Server
from shoal.core.services.defaults import container_of
from shoal.core.tasks.payload_files import SECRETS_DIRECTORY
from shoal.model.objects import Secret
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, Kind


def login_effects(view: SecretsView, server: Server, original: ServiceSpec, copy: ServiceSpec) -> Iterator[Effect]:
    """Say what the server that gets the data of `original` will ignore of its own settings."""
    for variable in server.accounts:
        if _value(view, server, original, variable) != _value(view, server, copy, variable):
            yield Effect(
                kind=Kind.CAUTION,
                text=f"{copy.name} has another {variable}, which the copied data doesn't know",
                remedy=f"give it that of {original.name} and deploy, or rename that in the database",
            )
    for variable in server.passwords:
        if _value(view, server, original, variable) != _value(view, server, copy, variable):
            yield Effect(
                kind=Kind.CAUTION,
                text=f"{copy.name} has another {variable}, but the copied data only accepts that of {original.name}",
                remedy=f"afterwards, set its own with `{_change_command(server, original, copy.name, variable)}`",
            )


def later_login_effects(server: Server, original: ServiceSpec, name: str) -> Iterator[Effect]:
    """Like `login_effects`, for a server that has yet to be deployed under this name."""
    stated = _variables(original)
    for variable in server.passwords:
        if variable in stated or f"{variable}_FILE" in stated:
            yield Effect(
                kind=Kind.CAUTION,
                text=f"the copied data only accepts the {variable} of {original.name}",
                remedy=f"deploy {name} with the same one, and change it later with "
                f"`{_change_command(server, original, name, variable)}`",
            )


def _variables(spec: ServiceSpec) -> dict[str, str]:
    return dict(line.partition("=")[::2] for line in container_of(spec).env)


def _value(view: SecretsView, server: Server, spec: ServiceSpec, variable: str) -> bytes:
    """Return the variable's value, or the secret that `NAME_FILE` names."""
    stated = _variables(spec)
    for reference in container_of(spec).secrets:
        path = reference.file and posixpath.join(SECRETS_DIRECTORY, reference.file.name)
        if path and path == stated.get(f"{variable}_FILE") and (secret := view.by_name(Secret, reference.secret_name)):
            return secret.spec.data.rstrip(b"\n")
    return (stated.get(variable) or server.defaults.get(variable, "")).encode()


def _change_command(server: Server, original: ServiceSpec, name: str, variable: str) -> str:
    values = defaultdict(lambda: "USER", {**server.defaults, **_variables(original)})
    return f"shoal exec -it {shlex.quote(name)} {server.passwords[variable].format_map(values)}"
