"""Docker and OCI image formats: manifests, configs and archives, as pure functions over JSON."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Mapping
from datetime import datetime
from operator import itemgetter
from typing import Any

from shoal.engine.images.documents import INDEX, ROOTFS, parse_document
from shoal.errors import InvalidArgument
from shoal.language.platform import Platform, architecture_of, unsuitability
from shoal.lib.units import SECOND_NS, format_time, parse_time_ns
from shoal.model.base import Struct
from shoal.model.containers.container import HistoryStep, ImageRecord
from shoal.model.containers.spec import HealthConfig

OCI_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
OCI_INDEX = "application/vnd.oci.image.index.v1+json"
OCI_CONFIG = "application/vnd.oci.image.config.v1+json"
DOCKER_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
DOCKER_LIST = "application/vnd.docker.distribution.manifest.list.v2+json"
DOCKER_CONFIG = "application/vnd.docker.container.image.v1+json"
DOCKER_LAYER = "application/vnd.docker.image.rootfs.diff.tar.gzip"
PLUGIN_CONFIG = "application/vnd.docker.plugin.v1+json"
_LAYER_TYPES = {
    "gzip": "application/vnd.oci.image.layer.v1.tar+gzip",
    "zstd": "application/vnd.oci.image.layer.v1.tar+zstd",
    "": "application/vnd.oci.image.layer.v1.tar",
}
# manifests that are read to find the one for a platform in an index
MAX_CANDIDATES = 32
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")


class Blob(Struct):
    """A digest with the size of its content in bytes."""

    digest: str
    size: int
    media_type: str = ""


class Manifest(Struct):
    """The relevant parts of an image manifest."""

    media_type: str
    config: Blob
    layers: tuple[Blob, ...]


class PlatformManifest(Struct):
    """One entry of an index: a manifest and its platform."""

    blob: Blob
    architecture: str = ""
    os: str = ""
    variant: str = ""

    @property
    def platform(self) -> Platform:
        """The platform as the index states it."""
        return Platform(os=self.os, architecture=self.architecture, variant=self.variant)


def sha256(content: bytes) -> str:
    """Return the digest of `content`."""
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def short_digest(digest: str) -> str:
    """Return the abbreviated form of a digest that is shown to users."""
    return digest.removeprefix("sha256:")[:12]


def checked_digest(text: object) -> str:
    """Return `text` if it is a sha256 digest, which is safe to use in a path. Raises InvalidArgument."""
    if not isinstance(text, str) or not _DIGEST.fullmatch(text):
        raise InvalidArgument(f"invalid digest {text!r}: only sha256 is supported")
    return text


def parse_json(content: bytes, what: str, shape: Any = dict) -> dict[str, Any]:
    """Parse a JSON object, of a shape as in `documents`. Raises InvalidArgument; the message names `what`."""
    value: dict[str, Any] = parse_document(content, what, shape)
    return value


def media_type_of(document: dict[str, Any]) -> str:
    """Return the media type of a manifest or index, inferred from its fields if it isn't stated."""
    if document.get("mediaType"):
        return str(document["mediaType"])
    return OCI_INDEX if "manifests" in document else OCI_MANIFEST


def _blob(descriptor: Any) -> Blob:
    if not isinstance(descriptor, dict):
        raise InvalidArgument("manifest: a descriptor is not an object")
    digest = checked_digest(descriptor.get("digest"))
    try:
        size = int(descriptor.get("size", 0))
    except (TypeError, ValueError, OverflowError):
        raise InvalidArgument(f"manifest: the size of {digest} is not a number") from None
    return Blob(digest=digest, size=size, media_type=str(descriptor.get("mediaType", "")))


def parse_manifest(content: bytes) -> Manifest:
    """Parse a Docker (schema 2) or OCI manifest. Raises InvalidArgument."""
    document = parse_json(content, "manifest")
    # programs written in Go write null for the layers of an image without files
    layers = document.get("layers", ()) or []
    if document.get("schemaVersion") != 2 or "config" not in document or not isinstance(layers, list):
        raise InvalidArgument("manifest: only OCI and Docker schema 2 images are supported; rebuild the image")
    return Manifest(
        media_type=media_type_of(document),
        config=_blob(document.get("config")),
        layers=tuple(_blob(layer) for layer in layers),
    )


def parse_index(content: bytes) -> tuple[PlatformManifest, ...]:
    """Parse an OCI index or a Docker manifest list, skipping attestations. Raises InvalidArgument."""
    document = parse_json(content, "index", INDEX)
    entries = []
    for descriptor in document.get("manifests") or ():
        platform = descriptor.get("platform") or {}
        if platform.get("os") == "unknown":
            continue
        entries.append(
            PlatformManifest(
                blob=_blob(descriptor),
                architecture=str(platform.get("architecture") or ""),
                os=str(platform.get("os") or ""),
                variant=str(platform.get("variant") or ""),
            )
        )
    return tuple(entries)


def is_index(content: bytes) -> bool:
    """Whether a manifest is an index."""
    return media_type_of(parse_json(content, "manifest")) in {OCI_INDEX, DOCKER_LIST}


def candidates_for(entries: tuple[PlatformManifest, ...], wanted: Platform) -> list[PlatformManifest]:
    """Return the entries that run on a platform, best first, then those that state none: images or nested indexes."""
    distances = ((unsuitability(entry.platform, wanted), entry) for entry in entries if entry.architecture)
    fitting = sorted(((distance, entry) for distance, entry in distances if distance is not None), key=itemgetter(0))
    unstated = (entry for entry in entries if not entry.architecture and entry.os in ("", wanted.os))
    return [*(entry for _, entry in fitting), *unstated]


def runs_on(config: bytes, wanted: Platform) -> bool:
    """Whether a config is that of an image for a platform; attestations and other artifacts have none."""
    document = parse_json(config, "image config")
    found = Platform(**{field: str(document.get(field) or "") for field in ("architecture", "os", "variant")})
    return unsuitability(found, wanted) is not None


def layer_media_type(compression: str) -> str:
    """Return the OCI media type for a layer compressed with gzip or zstd, or the plain one."""
    return _LAYER_TYPES.get(compression, _LAYER_TYPES[""])


def make_manifest(config: bytes, layers: tuple[Blob, ...]) -> bytes:
    """Return an OCI manifest."""
    document = {
        "schemaVersion": 2,
        "mediaType": OCI_MANIFEST,
        "config": {"mediaType": OCI_CONFIG, "digest": sha256(config), "size": len(config)},
        "layers": [{"mediaType": _oci_type(blob), "digest": blob.digest, "size": blob.size} for blob in layers],
    }
    return json.dumps(document, separators=(",", ":")).encode()


def _oci_type(layer: Blob) -> str:
    return _LAYER_TYPES["gzip"] if layer.media_type == DOCKER_LAYER else layer.media_type


def mixes_families(manifest: Manifest) -> bool:
    """Whether a manifest has media types of both Docker and the OCI, which some programs can't read."""
    types = (manifest.media_type, *(layer.media_type for layer in manifest.layers))
    return len({each.startswith("application/vnd.docker.") for each in types}) > 1


def with_layers(manifest: bytes, layers: tuple[Blob, ...]) -> bytes:
    """Return a manifest with other forms of its layers, given with OCI's media types.

    It keeps Docker's media types if it has them and they can describe the layers, and its bytes if nothing changes.
    """
    before, document = parse_manifest(manifest), parse_json(manifest, "manifest")
    if not mixes_families(before) and [each.digest for each in layers] == [each.digest for each in before.layers]:
        return manifest
    is_docker = before.media_type == DOCKER_MANIFEST and all(each.media_type == _LAYER_TYPES["gzip"] for each in layers)
    document["mediaType"] = DOCKER_MANIFEST if is_docker else OCI_MANIFEST
    document["config"]["mediaType"] = DOCKER_CONFIG if is_docker else OCI_CONFIG
    for descriptor, layer in zip(document["layers"], layers, strict=True):
        media_type = DOCKER_LAYER if is_docker else layer.media_type
        descriptor.update(mediaType=media_type, digest=layer.digest, size=layer.size)
    return json.dumps(document, separators=(",", ":")).encode()


def make_config(
    diff_id: str, at_ns: int, machine: str, message: str, settings: dict[str, Any], history: str = "imported"
) -> bytes:
    """Return the config of an image with one layer."""
    created = format_time(at_ns)
    document = {
        "architecture": architecture_of(machine),
        "os": "linux",
        "created": created,
        "config": settings,
        "rootfs": {"type": "layers", "diff_ids": [diff_id]},
        "history": [{"created": created, "comment": message or history}],
    }
    return json.dumps(document, separators=(",", ":")).encode()


def extend_config(
    config: bytes, diff_id: str, at_ns: int, settings: dict[str, Any], author: str, step: dict[str, Any]
) -> bytes:
    """Return the config of an image extended by one layer; `step` describes it in the history."""
    document = parse_json(config, "image config")
    created = format_time(at_ns)
    rootfs = document.get("rootfs") or {"type": "layers"}
    document |= {
        "created": created,
        "config": settings,
        "rootfs": {**rootfs, "diff_ids": [*(rootfs.get("diff_ids") or ()), diff_id]},
        "history": [*(document.get("history") or ()), {"created": created, **step}],
        "parent": sha256(config),
    }
    if author:
        document["author"] = author
    return json.dumps(document, separators=(",", ":")).encode()


def settings_of(config: bytes) -> dict[str, Any]:
    """Return the settings in an image's config. Raises InvalidArgument."""
    return dict(parse_json(config, "image config").get("config") or {})


def diff_ids_of(config: bytes) -> tuple[str, ...]:
    """Return the digests of an image's uncompressed layers, lowest first. Raises InvalidArgument."""
    rootfs = parse_json(config, "image config", ROOTFS).get("rootfs") or {}
    return tuple(checked_digest(digest) for digest in rootfs.get("diff_ids") or ())


def history_of(config: bytes, sizes: Mapping[str, int]) -> tuple[HistoryStep, ...]:
    """Return the history of an image, newest step first.

    Args:
        config: the image's config.
        sizes: sizes of the layers by the digests of their uncompressed content.
    """
    document = parse_json(config, "image config")
    layers = list(diff_ids_of(config))
    steps = []
    for entry in document.get("history") or ({"created": document.get("created"), "comment": ""},):
        has_layer = not entry.get("empty_layer") and layers
        steps.append(
            HistoryStep(
                created_at_ns=_created_ns(str(entry.get("created") or "")),
                created_by=str(entry.get("created_by") or ""),
                comment=str(entry.get("comment") or ""),
                size_bytes=sizes.get(layers.pop(0), 0) if has_layer else 0,
            )
        )
    return tuple(reversed(steps))


def _created_ns(text: str) -> int:
    try:
        return parse_time_ns(text)
    except ValueError:
        try:
            return int(datetime.fromisoformat(text).timestamp()) * SECOND_NS
        except (ValueError, OverflowError):
            return 0


def record_of(config: bytes, size_bytes: int) -> ImageRecord:
    """Return an image's record from its config, without tags and digests. Raises InvalidArgument."""
    document = parse_json(config, "image config")
    settings = document.get("config") or {}
    history = document.get("history") or [{}]
    health = settings.get("Healthcheck")
    return ImageRecord(
        id=sha256(config),
        created_at_ns=_created_ns(str(document.get("created") or "")),
        size_bytes=size_bytes,
        architecture=str(document.get("architecture", "")),
        os=str(document.get("os", "")),
        variant=str(document.get("variant", "")),
        author=str(document.get("author", "")),
        comment=str(history[-1].get("comment", "")),
        parent=str(document.get("parent") or ""),
        layers=diff_ids_of(config),
        entrypoint=_strings(settings.get("Entrypoint")),
        command=_strings(settings.get("Cmd")),
        env=_strings(settings.get("Env")) or (),
        working_dir=str(settings.get("WorkingDir") or ""),
        user=str(settings.get("User") or ""),
        labels={str(key): str(value) for key, value in (settings.get("Labels") or {}).items()},
        exposed_ports=tuple(settings.get("ExposedPorts") or ()),
        volumes=tuple(settings.get("Volumes") or ()),
        stop_signal=str(settings.get("StopSignal") or ""),
        healthcheck=_health(health) if isinstance(health, dict) else None,
        on_build=_strings(settings.get("OnBuild")) or (),
    )


def _strings(value: Any) -> tuple[str, ...] | None:
    return None if value is None else tuple(str(entry) for entry in value)


def _health(value: dict[str, Any]) -> HealthConfig:
    return HealthConfig(
        test=_strings(value.get("Test")) or (),
        interval=int(value.get("Interval") or 0),
        timeout=int(value.get("Timeout") or 0),
        start_period=int(value.get("StartPeriod") or 0),
        start_interval=int(value.get("StartInterval") or 0),
        retries=int(value.get("Retries") or 0),
    )
