"""Refuses a database's image that can't open its volume, while the server that can is still running. Pure.

For example, `postgres:17` on the files of 15 would only fail after the old task has stopped. With no replicas, the
change passes: that is how a dump is loaded into a new version.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.data.volumes.kinds import named_mounts
from shoal.core.databases.servers import cannot_open
from shoal.core.services.data_sources import may_hold_data, runs_once
from shoal.core.services.database_images import is_database_server
from shoal.core.services.defaults import container_of, is_replicated, replicas_of
from shoal.core.tasks.data_texts import source_text
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.model.containers.spec import Mount
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.records import NODE_STAMPS

UPGRADE_PAGE = "docs/how-to/back-up-a-database.md#a-new-major-version-of-postgresql"


def check_file_versions(view: SwarmView, spec: ServiceSpec) -> None:
    """Raises InvalidArgument."""
    if obstacle := version_obstacle(view, spec):
        raise InvalidArgument(f"service {spec.name}: {obstacle}")


def version_obstacle(view: SwarmView, spec: ServiceSpec) -> str:
    if not is_database_server(spec) or not is_replicated(spec) or not replicas_of(spec):
        return ""
    image, stored = container_of(spec).image, view.service_named(spec.name)
    if stored is not None and replicas_of(stored.spec) and container_of(stored.spec).image == image:
        # whatever it does with those files, it does already
        return ""
    for source, mount in named_mounts(Service(id=stored.id if stored else spec.name, spec=spec)):
        versions = set(_versions_in(view, source))
        is_unreadable = bool(versions) and all(cannot_open(image, version) for version in versions)
        if is_unreadable and may_hold_data(mount) and _would_open(view, spec, source, mount):
            return (
                f"{image.partition('@')[0]} can't open the files of version {min(versions)} in {source_text(source)}: "
                f"keep that version, or upgrade by a dump, as in {UPGRADE_PAGE}"
            )
    return ""


def _versions_in(view: SwarmView, source: str) -> Iterator[str]:
    stamps = (report.stamps.get(source) for report in NODE_STAMPS.all(view).values())
    return (stamp.sighting.server_version for stamp in stamps if stamp and stamp.sighting.server_version)


def _would_open(view: SwarmView, spec: ServiceSpec, source: str, mount: Mount) -> bool:
    """Whether a service has those files where a server has them now. Otherwise it may be there to convert them."""
    for other in view.services_mounting(source):
        has_same_mount = any((name, each.target) == (source, mount.target) for name, each in named_mounts(other))
        is_successor = other.spec.name == spec.name or not runs_once(spec)
        if has_same_mount and is_successor and _start_of(other.spec) == _start_of(spec):
            return True
    return False


def _start_of(spec: ServiceSpec) -> tuple[object, ...]:
    """Return the program that a service starts, and where that looks for its files."""
    container = container_of(spec)
    program = next(iter((*container.command, *container.args)), "postgres")
    data_directory = [line for line in container.env if line.startswith("PGDATA=")]
    return "postgres" if program.startswith("-") else program, data_directory
