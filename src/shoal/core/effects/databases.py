"""The effects of the variables that a database's image only reads for an empty volume, or that lead it to one. Pure."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from shoal.core.databases.servers import Server
from shoal.core.effects.keys import digest_of
from shoal.core.effects.release import SECRET, VARIABLE, Release, ValueKey
from shoal.core.services.data_sources import written_mounts
from shoal.core.services.database_images import server_of
from shoal.core.services.defaults import container_of
from shoal.core.tasks.payload_files import SECRETS_DIRECTORY
from shoal.model.base import replace
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import DatabasePasswords, Effect, Kind


def database_effects(live: Release, wanted: Release, written: Collection[str], digest_key: str) -> Iterator[Effect]:
    """`written`: the volumes and folders that may have files of a task."""
    for _, after in sorted(wanted.specs.items()):
        server = server_of(after)
        before = _with_same_files(live, wanted, after, written) if server is not None else None
        if server is None or before is None:
            continue
        for variable in server.passwords:
            old, new = _password(live, before.name, variable), _password(wanted, after.name, variable)
            if old and new and old != new:
                yield _password_effect(server, before, variable, digest_of(digest_key, old, new))
        yield from _account_effects(server, before, after)
        yield from _directory_effects(server, before, after)


def passwords_of(release: Release, spec: ServiceSpec, digest_key: str) -> DatabasePasswords:
    server = server_of(spec)
    values = {variable: _password(release, spec.name, variable) for variable in (server.passwords if server else ())}
    digests = {variable: digest_of(digest_key, value) for variable, value in values.items() if value}
    return DatabasePasswords(digest_key=digest_key, digests=digests)


def left_password_effects(
    live: Release, wanted: Release, by_source: Mapping[str, DatabasePasswords]
) -> Iterator[Effect]:
    """Compare new servers with removed ones, as after `stack rm`. `by_source`: for the data that still has files."""
    for name in sorted(wanted.specs.keys() - live.specs.keys()):
        spec = wanted.specs[name]
        if (server := server_of(spec)) is None or _with_same_files(live, wanted, spec, by_source) is not None:
            continue
        for source in sorted(written_mounts(spec, "", 1).keys() & by_source.keys())[:1]:
            old = by_source[source]
            for variable, digest in passwords_of(wanted, spec, old.digest_key).digests.items():
                if old.digests.get(variable, digest) != digest:
                    effect = _password_effect(server, spec, variable, digest_of(old.digests[variable], digest))
                    remedy = f"{source} is from an earlier deployment: deploy with its password, and change that later"
                    yield replace(effect, remedy=remedy)


def _with_same_files(live: Release, wanted: Release, spec: ServiceSpec, written: Collection[str]) -> ServiceSpec | None:
    """Return the live server whose files a service has: itself, or itself under an earlier name."""
    removed = (each for name, each in live.specs.items() if name not in wanted.specs and server_of(each))
    own = written_mounts(spec, "", 1).keys() & written
    candidates = [live.specs[spec.name]] if spec.name in live.specs else removed
    return next((each for each in candidates if not own.isdisjoint(written_mounts(each, "", 1))), None)


def _variables(spec: ServiceSpec) -> dict[str, str]:
    return dict(line.partition("=")[::2] for line in container_of(spec).env)


def _account_effects(server: Server, before: ServiceSpec, after: ServiceSpec) -> Iterator[Effect]:
    old, new = {**server.defaults, **_variables(before)}, _variables(after)
    for variable in server.accounts:
        if old.get(variable) and new.get(variable) and old[variable] != new[variable]:
            yield Effect(
                kind=Kind.LOGIN_GOES,
                service=after.name,
                text=f"{server.name} ignores the new {variable}",
                loss=f"its login to {after.name}: {server.name} creates nothing for a new {variable}, which only "
                "counts for an empty volume",
                remedy="first create or rename that in the database, and accept this afterwards",
                names=(variable,),
                change=digest_of(old[variable], new[variable]),
            )


def _directory_effects(server: Server, before: ServiceSpec, after: ServiceSpec) -> Iterator[Effect]:
    variable = server.directory_variable
    old, new = (_variables(each).get(variable, "").rstrip("/") for each in (before, after))
    states_default = not (old and new) and re.fullmatch(server.directory, old or new) is not None
    if variable and old != new and not states_default:
        yield Effect(
            kind=Kind.DATA_MOUNT_GOES,
            service=after.name,
            text=f"{server.name} starts empty in another {variable}",
            loss=f"the data of {after.name}: with another {variable}, {server.name} starts empty beside its files",
            remedy=f"leave {variable} as it is, or first move the files there while the service is scaled to 0",
            names=(variable,),
            change=digest_of(old, new),
        )


def _password(release: Release, service: str, variable: str) -> bytes:
    """Return the variable's value, or the secret that `NAME_FILE` names."""
    if stated := release.values.get(ValueKey(VARIABLE, service, variable)):
        return stated
    path = release.values.get(ValueKey(VARIABLE, service, f"{variable}_FILE"), b"").decode()
    for secret in container_of(release.specs[service]).secrets:
        if secret.file is not None and posixpath.join(SECRETS_DIRECTORY, secret.file.name) == path:
            # the images read it with a shell, which drops the ends of lines
            return release.values.get(ValueKey(SECRET, service, secret.secret_name), b"").rstrip(b"\n")
    return b""


def _password_effect(server: Server, spec: ServiceSpec, variable: str, change: str) -> Effect:
    values = defaultdict(lambda: "USER", {**server.defaults, **_variables(spec)})
    command = f"shoal exec -it {shlex.quote(spec.name)} {server.passwords[variable].format_map(values)}"
    return Effect(
        kind=Kind.LOGIN_GOES,
        service=spec.name,
        text=f"{server.name} ignores the new {variable}",
        loss=f"its login to {spec.name}: {server.name} keeps the old password, since {variable} only counts for an "
        "empty volume",
        remedy=f"first change the password in the database with `{command}`, and accept this right afterwards",
        names=(variable,),
        change=change,
    )
