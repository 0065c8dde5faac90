"""Measures what images occupy on the disk: unpacked layers, the blobs they came from, and downloads. Blocking."""

from __future__ import annotations

import contextlib
from pathlib import Path

from shoal.engine.images.content import Content
from shoal.engine.images.formats import parse_manifest
from shoal.errors import ShoalError
from shoal.model.containers.container import ImageParts


def measure_parts(content: Content) -> ImageParts:
    """Return the size of every part, and the parts of each image."""
    blobs = _sizes_of_files(content.blobs / "sha256")
    sizes = {f"blob sha256:{name}": size for name, size in blobs.items()}
    # a download that has become a blob is the same file
    downloads = _sizes_of_files(content.root / "downloads")
    sizes |= {f"download {name}": size for name, size in downloads.items() if name not in blobs}
    sizes |= {f"layer {layer.diff_id}": layer.size for layer in content.index.layers()}
    for name, size in (_sizes_of_files(content.skeletons) if content.skeletons.exists() else {}).items():
        if f"layer sha256:{name}" in sizes:
            sizes[f"layer sha256:{name}"] += size
    of_images = {}
    for manifest, record in content.index.records_by_manifest():
        digests = [record.id, manifest]
        # it may be damaged, or just have been removed
        with contextlib.suppress(ShoalError, OSError):
            digests += (layer.digest for layer in parse_manifest(content.read_blob(manifest)).layers)
        layers = (f"layer {diff_id}" for diff_id in record.layers)
        of_images[record.id] = frozenset((*layers, *(f"blob {digest}" for digest in digests)))
    return ImageParts(sizes_bytes=sizes, of_images=of_images)


def size_of_blobs(content: Content) -> int:
    """Return the size of all blobs in bytes."""
    return sum(_sizes_of_files(content.blobs / "sha256").values())


def _sizes_of_files(directory: Path) -> dict[str, int]:
    sizes = {}
    for path in directory.iterdir():
        with contextlib.suppress(FileNotFoundError):
            sizes[path.name] = path.stat().st_size
    return sizes
