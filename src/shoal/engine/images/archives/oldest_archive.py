"""Loads image archives as `docker save` wrote them before version 1.10. Blocking; called in threads.

Such an archive has a directory per layer with `json` and `layer.tar`, each naming its parent, and the names of the
images in `repositories`. An image's configuration is that of its topmost layer.
"""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

from shoal.engine.images.content import Content
from shoal.engine.images.documents import MAX_DOCUMENT_BYTES, OLDEST_LAYER, OLDEST_NAMES, read_document
from shoal.engine.images.formats import Blob, make_manifest, parse_json
from shoal.engine.images.layers.compression import make_fit_for_manifest
from shoal.engine.images.layers.unpack import EMPTY_TAR, digest_of_content, digest_of_file
from shoal.errors import InvalidArgument
from shoal.language.image_reference import Reference, parse_reference

MAX_LAYERS = 1024


def load_oldest(content: Content, files: dict[str, Path]) -> list[tuple[str, tuple[Reference, ...]]]:
    """Load all images of an archive; return their ids and names. Raises InvalidArgument."""
    names: dict[str, list[Reference]] = {}
    for repository, tags in _document(files, "repositories", OLDEST_NAMES).items():
        for tag, layer_id in (tags or {}).items():
            names.setdefault(str(layer_id), []).append(parse_reference(f"{repository}:{tag}"))
    return [(_load(content, files, layer_id), tuple(found)) for layer_id, found in names.items()]


def _document(files: dict[str, Path], name: str, shape: Any) -> dict[str, Any]:
    what = f"invalid archive: {name}"
    return parse_json(read_document(files[name], what), what, shape)


def _load(content: Content, files: dict[str, Path], top: str) -> str:
    layers: list[dict[str, Any]] = []
    paths: list[Path] = []
    layer_id, described_bytes = top, 0
    while layer_id or not layers:
        if f"{layer_id}/json" not in files or f"{layer_id}/layer.tar" not in files or len(layers) == MAX_LAYERS:
            raise InvalidArgument(f"invalid archive: layer {layer_id!r} is missing from it")
        described_bytes += files[f"{layer_id}/json"].stat().st_size
        if described_bytes > MAX_DOCUMENT_BYTES:
            raise InvalidArgument(f"invalid archive: the layers' descriptions exceed {MAX_DOCUMENT_BYTES >> 20} MiB")
        layers.insert(0, _document(files, f"{layer_id}/json", OLDEST_LAYER))
        paths.insert(0, files[f"{layer_id}/layer.tar"])
        layer_id = str(layers[0].get("parent") or "")
    for path in paths:
        if not path.stat().st_size:
            path.write_bytes(EMPTY_TAR)
    blobs = tuple(_take(content, path) for path in paths)
    document = {key: value for key, value in layers[-1].items() if key not in ("id", "parent", "Size", "layer_id")}
    document |= {
        "os": document.get("os") or "linux",
        "rootfs": {"type": "layers", "diff_ids": [digest_of_content(path) for path in paths]},
        "history": [_step(layer) for layer in layers],
    }
    config = json.dumps(document, separators=(",", ":")).encode()
    content.put_blob(config)
    return content.add_image(make_manifest(config, blobs))


def _take(content: Content, path: Path) -> Blob:
    make_fit_for_manifest(path)
    digest = digest_of_file(path)
    if not content.blob_path(digest).exists():
        # copied rather than moved: two images of an archive may share it
        copy = path.with_suffix(".copy")
        shutil.copyfile(path, copy)
        content.adopt_blob(copy, digest)
    return content.layer_blob(path, digest)


def _step(layer: dict[str, Any]) -> dict[str, Any]:
    command = (layer.get("container_config") or {}).get("Cmd") or ()
    step = {"created": layer.get("created"), "created_by": " ".join(map(str, command)), "author": layer.get("author")}
    return {key: value for key, value in step.items() if value}
