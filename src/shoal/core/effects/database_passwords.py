"""The effect of a new password that a database's image only reads for an empty volume. Pure."""

from __future__ import annotations

import posixpath
import shlex
from collections import defaultdict
from collections.abc import Collection, Iterator

from shoal.core.databases.servers import Server
from shoal.core.effects.keys import digest_of
from shoal.core.effects.release import SECRET, VARIABLE, Release, ValueKey
from shoal.core.services.data_sources import written_mounts
from shoal.core.services.database_images import server_of
from shoal.core.services.defaults import container_of
from shoal.core.tasks.payload_files import SECRETS_DIRECTORY
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, Kind


def password_effects(live: Release, wanted: Release, written: Collection[str], digest_key: str) -> Iterator[Effect]:
    """`written`: the volumes and folders that may have files of a task."""
    for name in sorted(live.specs.keys() & wanted.specs.keys()):
        before, after = live.specs[name], wanted.specs[name]
        server = server_of(after)
        if server is None or not server.passwords:
            continue
        kept = written_mounts(before, "", 1).keys() & written_mounts(after, "", 1).keys()
        for variable in server.passwords if not kept.isdisjoint(written) else ():
            old, new = _password(live, name, variable), _password(wanted, name, variable)
            if old and new and old != new:
                yield _effect(server, before, variable, digest_of(digest_key, old, new))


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


def _effect(server: Server, spec: ServiceSpec, variable: str, change: str) -> Effect:
    stated = dict(line.partition("=")[::2] for line in container_of(spec).env)
    values = defaultdict(lambda: "USER", {**server.defaults, **stated})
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
