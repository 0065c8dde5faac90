"""Converts images to Docker's JSON."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.api.views.shared import as_json, time_text
from shoal.engine.protocol import PullProgress
from shoal.lib.json_types import Json
from shoal.lib.units import SECOND_NS
from shoal.model.containers.container import HistoryStep, ImageRecord, RemoteManifest

OCI_SETTINGS_SINCE = (1, 50)
# container settings that older API versions include in every image
_CONTAINER_SETTINGS: Json = {
    "Hostname": "",
    "Domainname": "",
    "AttachStdin": False,
    "AttachStdout": False,
    "AttachStderr": False,
    "Tty": False,
    "OpenStdin": False,
    "StdinOnce": False,
    "Image": "",
}


def image_summary_view(
    image: ImageRecord, container_count: int = -1, shared_bytes: int = -1, with_layers: bool = False
) -> Json:
    """Return an image as listed by `GET /images/json`; -1 means not calculated."""
    return {
        **({"Layers": list(image.layers)} if with_layers else {}),
        "Containers": container_count,
        "Created": image.created_at_ns // SECOND_NS,
        "Id": image.id,
        "Labels": image.labels or None,
        "ParentId": image.parent,
        "RepoDigests": list(image.digests),
        "RepoTags": list(image.tags),
        "SharedSize": shared_bytes,
        "Size": image.size_bytes,
    }


def image_view(image: ImageRecord, version: tuple[int, int]) -> Json:
    """Return an image as shown by inspect in a version of the API."""
    # settings that only containers have
    config = {**(_CONTAINER_SETTINGS if version < OCI_SETTINGS_SINCE else {}), **_config_view(image)}
    view: Json = {
        "Id": image.id,
        "RepoTags": list(image.tags),
        "RepoDigests": list(image.digests),
        "Parent": image.parent,
        "Comment": image.comment,
        "Created": time_text(image.created_at_ns),
        "DockerVersion": "",
        "Author": image.author,
        "Config": config,
        "Architecture": image.architecture,
    }
    if image.variant:
        view["Variant"] = image.variant
    return view | {
        "Os": image.os,
        "Size": image.size_bytes,
        "GraphDriver": {"Name": "overlay2", "Data": None},
        "RootFS": {"Type": "layers", "Layers": list(image.layers)},
        "Metadata": {"LastTagTime": time_text(image.tagged_at_ns)},
    }


def _config_view(image: ImageRecord) -> Json:
    view: Json = {
        "User": image.user,
        "Env": list(image.env) or None,
        "Cmd": list(image.command) if image.command is not None else None,
        "Volumes": {volume: {} for volume in image.volumes} or None,
        "WorkingDir": image.working_dir,
        "Entrypoint": list(image.entrypoint) if image.entrypoint is not None else None,
        "OnBuild": list(image.on_build) or None,
        "Labels": image.labels or None,
    }
    if image.exposed_ports:
        view["ExposedPorts"] = {port: {} for port in image.exposed_ports}
    if image.stop_signal:
        view["StopSignal"] = image.stop_signal
    if image.healthcheck is not None:
        view["Healthcheck"] = as_json(image.healthcheck)
    return view


def history_view(image: ImageRecord, steps: Sequence[HistoryStep]) -> list[Json]:
    """Return an image's build history, newest step first. Only the last step is an existing image."""
    return [
        {
            "Comment": step.comment,
            "Created": step.created_at_ns // SECOND_NS,
            "CreatedBy": step.created_by,
            "Id": "<missing>" if number else image.id,
            "Size": step.size_bytes,
            "Tags": None if number else list(image.tags) or None,
        }
        for number, step in enumerate(steps)
    ]


def progress_view(step: PullProgress) -> Json:
    """Return a progress record in the form clients draw as a progress bar."""
    view: Json = {"status": step.status}
    if step.id:
        view["id"] = step.id
    if step.total_bytes:
        view["progressDetail"] = {"current": step.current_bytes, "total": step.total_bytes}
    elif step.id:
        view["progressDetail"] = {}
    return view


def distribution_view(manifest: RemoteManifest) -> Json:
    """Return an image's manifest as reported by its registry."""
    platforms: list[Json] = []
    for platform in manifest.platforms:
        view: Json = {"architecture": platform.architecture, "os": platform.os}
        if platform.os_version:
            view["os.version"] = platform.os_version
        if platform.variant:
            view["variant"] = platform.variant
        platforms.append(view)
    descriptor = {"mediaType": manifest.media_type, "digest": manifest.digest, "size": manifest.size_bytes}
    refusal = {"RefusedByRegistry": True} if manifest.is_refused_by_registry else {}
    return {"Descriptor": descriptor, "Platforms": platforms, **refusal}
