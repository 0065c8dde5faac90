"""A stack's services, with all that their names stand for."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from shoal.core.orchestrate.comparison import comparable_template
from shoal.model.specs import ServiceSpec

VARIABLE, SECRET, CONFIG, FILES, PROGRAM = "variable", "secret", "config", "files", "program"


class ValueKey(NamedTuple):
    """`service` is empty for a secret or config that no service mounts, such as the logins of a route."""

    kind: str
    service: str
    name: str

    @property
    def text(self) -> str:
        return " ".join(self)


class Release(NamedTuple):
    """`runs`: how often each job has been started."""

    specs: Mapping[str, ServiceSpec] = {}
    values: Mapping[ValueKey, bytes] = {}
    runs: Mapping[str, int] = {}


def values_in_spec(spec: ServiceSpec, *, has_data: bool) -> dict[ValueKey, bytes]:
    """Return a service's variables, and the program that works on its data."""
    container = spec.task_template.container_spec
    if container is None:
        return {}
    values = {}
    for line in container.env:
        name, _, value = line.partition("=")
        values[ValueKey(VARIABLE, spec.name, name)] = value.encode(errors="replace")
    if has_data:
        program = "\0".join((image_of(spec), *container.command, *container.args))
        values[ValueKey(PROGRAM, spec.name, "")] = program.encode(errors="replace")
        # an earlier version's tag may have got another digest meanwhile
        values[ValueKey(PROGRAM, spec.name, "tag")] = image_of(spec).partition("@")[0].encode(errors="replace")
    return values


def image_of(spec: ServiceSpec) -> str:
    """Return the name of a service's image, with the digests that were chosen for it."""
    container = comparable_template(spec.task_template).container_spec
    return container.image if container is not None else ""
