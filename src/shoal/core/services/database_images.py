"""Recognizes the images of database servers by their names. Pure."""

from __future__ import annotations

from shoal.core.databases.servers import Server, server_of_image, without_tag
from shoal.model.specs import ServiceSpec


def repository_of(spec: ServiceSpec) -> str:
    """Return a service's image without its tag and digest."""
    container = spec.task_template.container_spec
    return without_tag(container.image if container else "")


def image_name_of(spec: ServiceSpec) -> str:
    """Like `repository_of`, and without the registry and the owner."""
    return repository_of(spec).rpartition("/")[2]


def is_database_server(spec: ServiceSpec) -> bool:
    server = server_of(spec)
    return server is not None and server.keeps_data


def server_of(spec: ServiceSpec) -> Server | None:
    return server_of_image(repository_of(spec))
