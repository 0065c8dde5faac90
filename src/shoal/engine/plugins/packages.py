"""Pulls, creates and pushes the files of a plugin.

In a registry, a plugin is like an image with another kind of config. Here, each version has a directory with its blobs,
for pushing it again, and its unpacked `rootfs`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import tarfile
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from pathlib import Path

from shoal.engine.images.content import Content
from shoal.engine.images.formats import DOCKER_MANIFEST, PLUGIN_CONFIG, parse_json, parse_manifest
from shoal.engine.images.layers.unpack import digest_of_content, digest_of_file, unpack_files
from shoal.engine.images.registry.outgoing import OutgoingImage
from shoal.engine.images.registry.remote import FoundManifest, Repository
from shoal.engine.protocol import PullProgress
from shoal.errors import InvalidArgument
from shoal.language.golang_json import decode_body
from shoal.language.platform import platform_of
from shoal.lib.disk.trees import remove_tree
from shoal.model.containers.plugin import PluginConfig

ROOT = "rootfs"
_LAYER_TYPE = "application/vnd.docker.image.rootfs.diff.tar.gzip"


@contextlib.contextmanager
def _content(directory: Path) -> Iterator[Content]:
    content = Content(directory / "content")
    try:
        yield content
    finally:
        content.index.close()


async def describe(repository: Repository, machine: str) -> tuple[FoundManifest, PluginConfig]:
    """Return the manifest and config of a plugin in a registry. Raises InvalidArgument if it is something else."""
    manifest = await repository.manifest_for(await repository.manifest(), platform_of(machine))
    config = parse_manifest(manifest.content).config
    if config.media_type != PLUGIN_CONFIG:
        raise InvalidArgument("did not find plugin config for specified reference: for an image, use docker pull")
    return manifest, decode_body(await repository.read_blob(config), PluginConfig)


async def fetch(repository: Repository, manifest: bytes, directory: Path) -> AsyncGenerator[PullProgress, None]:
    """Download and unpack a plugin; yields progress."""
    with _content(directory) as content:
        async with aclosing(repository.fetch(manifest, content)) as steps:
            async for step in steps:
                yield step
        content.put_blob(manifest)
        (directory / ROOT).mkdir(mode=0o755)
        for layer in parse_manifest(manifest).layers:
            await asyncio.to_thread(unpack_files, content.blob_path(layer.digest), directory / ROOT, False)


async def push(repository: Repository, digest: str, directory: Path) -> AsyncGenerator[PullProgress, None]:
    """Upload the plugin whose manifest has this digest; yields progress."""
    with _content(directory) as content:
        manifest = content.read_blob(digest)
        async with aclosing(repository.push(OutgoingImage(manifest, content), {})) as steps:
            async for step in steps:
                yield step
    yield PullProgress(status=f"digest: {digest} size: {len(manifest)}")


def create(archive: Path, directory: Path) -> tuple[str, PluginConfig]:
    """Turn an archive with `config.json` and `rootfs` into a plugin; return its manifest's digest and its config.

    Blocking. Raises InvalidArgument.
    """
    unpacked, layer = directory / "unpacked", directory / "layer"
    unpacked.mkdir()
    unpack_files(archive, unpacked, False)
    archive.unlink()
    description, root = unpacked / "config.json", unpacked / ROOT
    if description.is_symlink() or root.is_symlink() or not (description.is_file() and root.is_dir()):
        raise InvalidArgument("the directory of a plugin must contain a file config.json and a directory rootfs")
    text = description.read_bytes()
    config = decode_body(text, PluginConfig)
    with tarfile.open(layer, "w:gz", compresslevel=1) as packed:
        for path in sorted(root.iterdir()):
            packed.add(path, path.name)
    root.rename(directory / ROOT)
    remove_tree(unpacked)
    layers = {"type": "layers", "diff_ids": [digest_of_content(layer)]}
    published = json.dumps(parse_json(text, "config.json") | {"rootfs": layers}).encode()
    with _content(directory) as content:
        digest = digest_of_file(layer)
        manifest = {
            "schemaVersion": 2,
            "mediaType": DOCKER_MANIFEST,
            "config": {"mediaType": PLUGIN_CONFIG, "digest": content.put_blob(published), "size": len(published)},
            "layers": [{"mediaType": _LAYER_TYPE, "digest": digest, "size": layer.stat().st_size}],
        }
        content.adopt_blob(layer, digest)
        return content.put_blob(json.dumps(manifest).encode()), config
