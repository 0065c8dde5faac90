"""Refuses a database's image that can't open its volume, while the server that can is still running. Pure.

For example, `postgres:17` on the files of 15 would only fail after the old task has stopped. With no replicas, the
change passes: that is how a dump is loaded into a new version.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from shoal.core.data.volumes.kinds import named_mounts
from shoal.core.databases.servers import cannot_open
from shoal.core.services.data_sources import may_hold_data
from shoal.core.services.database_images import is_database_server, server_of
from shoal.core.services.defaults import container_of, is_replicated, replicas_of
from shoal.core.tasks.data_texts import source_text
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.language.host_paths import mount_point
from shoal.model.containers.spec import Mount
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.kinds import Sighting
from shoal.model.volumes.records import NODE_STAMPS

UPGRADE_PAGE = "docs/how-to/back-up-a-database.md#a-new-major-version-of-postgresql"


def check_file_versions(view: SwarmView, spec: ServiceSpec) -> None:
    """Raises InvalidArgument."""
    if obstacle := _version_obstacle(view, spec):
        raise InvalidArgument(f"service {spec.name}: {obstacle}")


def _version_obstacle(view: SwarmView, spec: ServiceSpec) -> str:
    if not is_database_server(spec) or not is_replicated(spec) or not replicas_of(spec):
        return ""
    image, stored = _tagged_image_of(spec), view.service_named(spec.name)
    if stored is not None and _last_running_image(view, stored) == image:
        # whatever it does with those files, it has done already
        return ""
    if _program_of(spec) not in ("", _program_of(stored.spec) if stored is not None else ""):
        # it may be there to convert the files
        return ""
    for source, mount in named_mounts(Service(id=stored.id if stored else spec.name, spec=spec)):
        versions = {each.server_version for each in _sightings(view, source) if _would_open(spec, mount, each)}
        if versions and all(cannot_open(image, version) for version in versions):
            return (
                f"{image} can't open the files of version {min(versions)} in {source_text(source)}: "
                f"keep that version, or upgrade by a dump, as in {UPGRADE_PAGE}"
            )
    return ""


def _last_running_image(view: SwarmView, service: Service) -> str:
    newest_first = sorted(view.revisions_of(service.id), key=lambda each: each.spec_version, reverse=True)
    specs = (service.spec, *(each.spec for each in newest_first))
    return next((_tagged_image_of(spec) for spec in specs if replicas_of(spec)), "")


def _tagged_image_of(spec: ServiceSpec) -> str:
    """Leave out the digest, since only the tag tells of the version."""
    return container_of(spec).image.partition("@")[0]


def _sightings(view: SwarmView, source: str) -> Iterator[Sighting]:
    stamps = (report.stamps.get(source) for report in NODE_STAMPS.all(view).values())
    return (stamp.sighting for stamp in stamps if stamp and stamp.sighting.server_version)


def _would_open(spec: ServiceSpec, mount: Mount, sighting: Sighting) -> bool:
    server = server_of(spec)
    if server is None or not may_hold_data(mount):
        return False
    directory = mount_point(f"{mount.target}/{sighting.server_directory.decode(errors='replace')}")
    variables = dict(line.partition("=")[::2] for line in container_of(spec).env)
    if stated := variables.get(server.directory_variable):
        return mount_point(stated) == directory
    return re.fullmatch(server.directory, directory) is not None


def _program_of(spec: ServiceSpec) -> str:
    """Return what a service starts; nothing for its image's server."""
    container = container_of(spec)
    program = next(iter((*container.command, *container.args)), "")
    return "" if program == "postgres" or program.startswith("-") else program
