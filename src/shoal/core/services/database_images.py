"""Recognizes the images of database servers by their names. Pure."""

from __future__ import annotations

from shoal.core.databases.servers import Server, major_version_of, server_of_image, without_tag
from shoal.core.services.defaults import container_of
from shoal.model.specs import ServiceSpec


def repository_of(spec: ServiceSpec) -> str:
    """Return a service's image without its tag and digest."""
    container = spec.task_template.container_spec
    return without_tag(container.image if container else "")


def image_name_of(spec: ServiceSpec) -> str:
    """Like `repository_of`, and without the registry and the owner."""
    return repository_of(spec).rpartition("/")[2]


def is_database_server(spec: ServiceSpec) -> bool:
    return is_server_image(repository_of(spec))


def is_server_image(image: str) -> bool:
    server = server_of_image(image)
    return server is not None and server.keeps_data


def server_of(spec: ServiceSpec) -> Server | None:
    return server_of_image(repository_of(spec))


def has_same_data_format(one: ServiceSpec, other: ServiceSpec) -> bool:
    """PostgreSQL promises that within a major version. Another variant, such as `-alpine`, may sort texts otherwise."""
    series = _series_of(container_of(one).image)
    return series is not None and series == _series_of(container_of(other).image)


def _series_of(image: str) -> tuple[str, ...] | None:
    tag = image.partition("@")[0].removeprefix(without_tag(image))
    major = major_version_of(image)
    return (without_tag(image), major, tag.partition("-")[2]) if major else None
