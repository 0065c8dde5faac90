"""The names of services: in the swarm, and those by which Compose would let them reach each other."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from shoal.compose.converting.conversion import Conversion, Fields
from shoal.compose.loading.cursor import Cursor
from shoal.lib.json_types import Json

# of a label in DNS
MAX_NAME_LENGTH = 63
_DIGEST_LENGTH = 6
# the first container of a service, as Compose calls it today and as its first version did
_FIRST_CONTAINER = re.compile(r"(?<![\w.-])[\w.-]+[-_]1(?![\w-])")


def scoped_name(stack: str, key: str) -> str:
    """Return the swarm's name for a service or a network of a stack. It has no dots, and a limited length."""
    name = f"{stack}_{key.replace('.', '-')}"
    capacity = MAX_NAME_LENGTH - _DIGEST_LENGTH - 1
    if len(name) <= MAX_NAME_LENGTH or len(stack) >= capacity:
        return name
    return f"{name[:capacity]}-{hashlib.sha256(key.encode()).hexdigest()[:_DIGEST_LENGTH]}"


def name_services(conversion: Conversion, services: Mapping[str, Cursor]) -> None:
    """Give each service its full name. The name in the file resolves, even if that differs from it."""
    owners: dict[str, str] = {}
    for key, cursor in services.items():
        name = conversion.services[key] = scoped_name(conversion.stack, key)
        if owners.setdefault(name, key) != key:
            conversion.problems.add(
                f"{cursor.where}: dots become hyphens, so this is the name of service {owners[name]}, too; "
                "rename one of them"
            )


def add_aliases(
    conversion: Conversion, services: Mapping[str, Fields], specs: Mapping[str, Json], projects: Iterable[str]
) -> None:
    """Add network aliases for `container_name`, for `links`, and for generated names that the services mention.

    Aliases that nobody needs would make the specs differ from those of Docker's command.
    """
    mentioned = {name for spec in specs.values() for text in _texts(spec) for name in _FIRST_CONTAINER.findall(text)}
    prefixes = sorted(set(filter(None, projects)))
    for name, fields in services.items():
        generated = (f"{project}{sign}{name}{sign}1" for project in prefixes for sign in "-_")
        for alias in sorted(mentioned.intersection(generated)):
            _add(specs[name], alias)
        with conversion.problems.caught():
            if "container_name" in fields:
                _add(specs[name], fields["container_name"].text())
            for link in fields["links"].elements() if "links" in fields else []:
                _add_link(conversion, link, specs[name], specs)


def _add_link(conversion: Conversion, link: Cursor, own: Json, specs: Mapping[str, Json]) -> None:
    service, _, alias = link.text().partition(":")
    if service not in specs:
        conversion.warn(link, f"the link is ignored: there is no active service {service}")
    elif alias:
        _add(specs[service], alias, {network["Target"] for network in own["TaskTemplate"].get("Networks", ())})


def _add(spec: Json, alias: str, targets: set[str] | None = None) -> None:
    for network in spec["TaskTemplate"].get("Networks", ()):
        is_wanted = alias and "Aliases" in network and (targets is None or network["Target"] in targets)
        if is_wanted and alias not in network["Aliases"]:
            network["Aliases"].append(alias)


def _texts(value: Any) -> Iterator[str]:
    if isinstance(value, dict | list):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _texts(each)
    elif isinstance(value, str):
        yield value
