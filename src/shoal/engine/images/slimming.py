"""Drops the blobs of layers that only images fetched for tasks use, and makes them again when somebody needs them.

Containers only need the unpacked layer. Its skeleton gives the plain tar again, though not the compressed one, so a
slim image gets a manifest that names plain tars; its id stays. Every other image always has all its blobs. Blocking.
"""

from __future__ import annotations

import os
import tarfile
import zlib
from collections.abc import Iterable

import structlog

from shoal.engine.images.content import Content
from shoal.engine.images.formats import Blob, layer_media_type, parse_manifest, with_layers
from shoal.engine.images.layers.skeleton import rebuild_tar, write_skeleton
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.files import make_private_directory, sync_directory

_log = structlog.get_logger(__name__)


def layers_to_slim(content: Content) -> dict[str, Blob]:
    """Return the blobs that exist for no other reason than a pull for tasks, by their layers' diff ids."""
    fetched = content.index.fetched()
    spare: dict[str, Blob] = {}
    kept: set[str] = set()
    for image_id, record in (content.index.records() | content.index.retired()).items():
        if image_id in fetched:
            spare.update(zip(record.layers, _layers_of(content, image_id), strict=True))
        else:
            kept.update(record.layers)
    return {
        diff_id: blob
        for diff_id, blob in spare.items()
        if diff_id not in kept and content.blob_path(blob.digest).exists()
    }


def make_skeleton(content: Content, diff_id: str, blob: Blob) -> bool:
    """Make sure that a layer's blob can be made again; return whether it can. The caller keeps the layer."""
    layer, final = content.index.layer(diff_id), content.skeleton_path(diff_id)
    if layer is None:
        return False
    if content.index.plain_form(blob.digest) is not None and final.exists():
        return True
    with content.scratch() as directory:
        path = directory / "skeleton"
        try:
            found, size = write_skeleton(content.blob_path(blob.digest), content.layers / layer.directory, path)
        except (tarfile.TarError, EOFError, zlib.error, InvalidArgument) as error:
            _log.info("a layer keeps its archive", layer=diff_id, reason=str(error))
            return False
        if found != diff_id:
            return False
        with path.open("rb") as file:
            os.fsync(file.fileno())
        make_private_directory(final.parent)
        path.replace(final)
        sync_directory(final.parent)
    content.index.add_plain_form(blob.digest, diff_id, size)
    return True


def drop_blobs(content: Content) -> None:
    """Delete the spare blobs that have skeletons. The caller prevents concurrent writes."""
    spare = {diff_id for diff_id in layers_to_slim(content) if content.skeleton_path(diff_id).exists()}
    for image_id in content.index.fetched():
        manifest = content.read_blob(content.index.manifest_digest(image_id))
        forms = (content.index.plain_form(blob.digest) for blob in parse_manifest(manifest).layers)
        slim = with_plain_layers(content, manifest, {form[0] for form in forms if form} & spare)
        if slim != manifest:
            content.index.set_manifest(image_id, content.put_blob(slim))
    content.collect(spare_blobs=spare)


def with_plain_layers(content: Content, manifest: bytes, diff_ids: Iterable[str]) -> bytes:
    """Return a manifest that names the plain tars of these layers."""
    wanted, layers = set(diff_ids), []
    for blob in parse_manifest(manifest).layers:
        form = content.index.plain_form(blob.digest)
        is_plain = form is not None and form[0] in wanted
        layers.append(
            Blob(digest=form[0], size=form[1], media_type=layer_media_type("")) if form and is_plain else blob
        )
    return with_layers(manifest, tuple(layers)) if wanted else manifest


def restore_image(content: Content, image_id: str) -> None:
    """Make the blobs that an image lacks. Raises like `restore_blob`."""
    for blob in _layers_of(content, image_id):
        restore_blob(content, blob.digest)


def restore_blob(content: Content, digest: str) -> None:
    """Make a blob again if it was dropped. The caller holds the blobs for as long as it needs it.

    Raises:
        ShoalError: files of the unpacked layer were changed. OSError: the disk is full.
    """
    layer, skeleton = content.index.layer(digest), content.skeleton_path(digest)
    if layer is None or content.blob_path(digest).exists() or not skeleton.exists():
        return
    with content.scratch() as directory:
        path = directory / "blob"
        with path.open("wb") as file:
            try:
                found = rebuild_tar(skeleton, content.layers / layer.directory, file)
            except (FileNotFoundError, EOFError, zlib.error):
                found = ""
            file.flush()
            os.fsync(file.fileno())
        if found != digest:
            raise ShoalError(f"the files of layer {digest} were changed on this node: pull the image again")
        content.adopt_blob(path, digest)


def _layers_of(content: Content, image_id: str) -> tuple[Blob, ...]:
    return parse_manifest(content.read_blob(content.index.manifest_digest(image_id))).layers
