"""Image archives: the output of `docker save` (old and new) and OCI layouts in a tar. Blocking; called in threads."""

from __future__ import annotations

import io
import json
import shutil
import tarfile
import zlib
from pathlib import Path

from shoal.engine.images.archives.oldest_archive import load_oldest
from shoal.engine.images.content import Content
from shoal.engine.images.documents import INDEX, SAVED_IMAGES, parse_document, read_document
from shoal.engine.images.formats import (
    MAX_CANDIDATES,
    OCI_MANIFEST,
    Blob,
    candidates_for,
    checked_digest,
    diff_ids_of,
    is_index,
    make_manifest,
    parse_index,
    parse_json,
    parse_manifest,
    runs_on,
    sha256,
)
from shoal.engine.images.layers.compression import make_fit_for_manifest, open_plain
from shoal.engine.images.layers.layer_paths import split_name
from shoal.engine.images.layers.tar_headers import CheckedHeader, members_of
from shoal.engine.images.layers.unpack import digest_of_file
from shoal.errors import InvalidArgument
from shoal.language.image_reference import Reference, parse_reference
from shoal.language.platform import Platform
from shoal.lib.units import SECOND_NS

MAX_ENTRIES = 100_000
MAX_NAME_CHARACTERS = 1024
_COPY_BYTES = 1 << 18
_NAME_ANNOTATIONS = ("io.containerd.image.name", "org.opencontainers.image.ref.name")


def load_archive(
    content: Content, path: Path, scratch: Path, wanted: Platform
) -> list[tuple[str, tuple[Reference, ...]]]:
    """Load the images of an archive into `content`; return their ids and names. Raises InvalidArgument."""
    files = _extract(path, scratch / "files")
    if "manifest.json" in files:
        return _load_docker(content, files)
    if "index.json" in files:
        return _load_oci(content, files, wanted)
    if "repositories" in files:
        return load_oldest(content, files)
    raise InvalidArgument("invalid archive: it has neither manifest.json nor index.json; use the output of docker save")


def _extract(path: Path, directory: Path) -> dict[str, Path]:
    """Extract the regular files of an archive under numbers, so that its names never become paths."""
    directory.mkdir()
    files: dict[str, Path] = {}
    links: dict[str, str] = {}
    try:
        with (
            open_plain(path) as stream,
            tarfile.open(fileobj=stream, mode="r|", bufsize=_COPY_BYTES, tarinfo=CheckedHeader) as archive,
        ):
            for number, member in enumerate(members_of(archive)):
                if number == MAX_ENTRIES or max(len(member.name), len(member.linkname)) > MAX_NAME_CHARACTERS:
                    raise InvalidArgument(
                        f"invalid archive: it has more than {MAX_ENTRIES} entries, or a name of more than "
                        f"{MAX_NAME_CHARACTERS} characters; use the output of docker save"
                    )
                name = "/".join(split_name(member.name))
                if member.issparse():
                    raise InvalidArgument(f"invalid archive: {name} is a sparse file; use the output of docker save")
                if member.issym():
                    # old archives link a shared layer to another image's file
                    links[name] = "/".join(_resolve(name, member.linkname))
                source = archive.extractfile(member) if member.isfile() else None
                if source is not None:
                    files[name] = directory / str(number)
                    with files[name].open("wb") as target:
                        shutil.copyfileobj(source, target, _COPY_BYTES)
    except tarfile.ReadError:
        raise InvalidArgument("invalid archive: it isn't a tar file, or it is truncated") from None
    except (tarfile.TarError, EOFError, zlib.error) as error:
        raise InvalidArgument(f"invalid archive: {error}") from None
    files.update({name: files[target] for name, target in links.items() if target in files})
    return files


def _resolve(name: str, link: str) -> list[str]:
    parts = name.split("/")[:-1]
    for part in link.split("/"):
        if part == "..":
            parts = parts[:-1]
        elif part not in {"", "."}:
            parts.append(part)
    return parts


def _read(files: dict[str, Path], name: object) -> bytes:
    if not isinstance(name, str) or name not in files:
        raise InvalidArgument(f"invalid archive: {name!r} is missing from it")
    return read_document(files[name], f"invalid archive: {name}")


def _load_docker(content: Content, files: dict[str, Path]) -> list[tuple[str, tuple[Reference, ...]]]:
    loaded = []
    entries = parse_document(_read(files, "manifest.json"), "invalid archive: manifest.json", SAVED_IMAGES)
    for entry in entries:
        config = _read(files, entry.get("Config"))
        content.put_blob(config)
        layers: list[Blob] = []
        for number, name in enumerate(entry.get("Layers") or ()):
            if name not in files:
                # `shoal image push` omits layers that this node has
                layers.append(_known_layer(content, config, number, name))
                continue
            make_fit_for_manifest(files[name])
            digest = digest_of_file(files[name])
            layers.append(content.layer_blob(files[name], digest))
            if not content.blob_path(digest).exists():
                # copied rather than moved: two images of an archive may share it
                copy = files[name].with_suffix(".copy")
                shutil.copyfile(files[name], copy)
                content.adopt_blob(copy, digest)
        image_id = content.add_image(make_manifest(config, tuple(layers)))
        loaded.append((image_id, tuple(parse_reference(name) for name in entry.get("RepoTags") or ())))
    return loaded


def _known_layer(content: Content, config: bytes, number: int, name: object) -> Blob:
    """Return the blob of an image's layer from another image on this node. Raises InvalidArgument."""
    diff_ids = diff_ids_of(config)
    blob = content.blob_of_layer(diff_ids[number]) if number < len(diff_ids) else None
    if blob is None:
        raise InvalidArgument(f"invalid archive: layer {name!r} is missing from it")
    if content.skeletons.exists():
        from shoal.engine.images.slimming import restore_blob

        restore_blob(content, blob.digest)
    return blob


def _load_oci(content: Content, files: dict[str, Path], wanted: Platform) -> list[tuple[str, tuple[Reference, ...]]]:
    loaded = []
    document = parse_json(_read(files, "index.json"), "invalid archive: index.json", INDEX)
    for descriptor in document.get("manifests") or ():
        manifest = _checked(files, checked_digest(descriptor.get("digest")))
        if is_index(manifest):
            manifest = _manifest_for(files, manifest, wanted)
        parsed = parse_manifest(manifest)
        for blob in (parsed.config, *parsed.layers):
            name = f"blobs/{blob.digest.replace(':', '/')}"
            if not content.blob_path(blob.digest).exists():
                if name not in files or digest_of_file(files[name]) != blob.digest:
                    raise InvalidArgument(f"invalid archive: blob {blob.digest} is missing or broken")
                content.adopt_blob(files.pop(name), blob.digest)
        image_id = content.add_image(manifest)
        loaded.append((image_id, _names(descriptor.get("annotations") or {})))
    return loaded


def _manifest_for(files: dict[str, Path], index: bytes, wanted: Platform) -> bytes:
    waiting = candidates_for(parse_index(index), wanted)
    for _ in range(MAX_CANDIDATES):
        if not waiting:
            break
        entry = waiting.pop(0)
        manifest = _checked(files, entry.blob.digest)
        if is_index(manifest):
            waiting[:0] = candidates_for(parse_index(manifest), wanted)
        elif entry.architecture or runs_on(_checked(files, parse_manifest(manifest).config.digest), wanted):
            return manifest
    raise InvalidArgument(f"the archive has no image for {wanted.text}")


def _checked(files: dict[str, Path], digest: str) -> bytes:
    manifest = _read(files, f"blobs/{digest.replace(':', '/')}")
    if sha256(manifest) != digest:
        raise InvalidArgument(f"invalid archive: blob {digest} is broken")
    return manifest


def _names(annotations: dict[str, str]) -> tuple[Reference, ...]:
    for key in _NAME_ANNOTATIONS:
        text = annotations.get(key) or ""
        if "/" in text or ":" in text:
            return (parse_reference(text).with_default_tag(),)
    return ()


def save_archive(content: Content, path: Path, chosen: dict[str, list[Reference]]) -> None:
    """Write an archive that is both an OCI layout and readable by `docker load`.

    Args:
        content: the store with the blobs.
        path: the file to write.
        chosen: image ids, each with the names to save it under.
    """
    created = [record.created_at_ns for id_, record in content.index.records().items() if id_ in chosen]
    at = max((0, *created)) // SECOND_NS
    index: list[dict[str, object]] = []
    entries: list[dict[str, object]] = []
    blobs: dict[str, None] = {}
    for image_id, names in chosen.items():
        digest = content.index.manifest_digest(image_id)
        manifest = content.read_blob(digest)
        parsed = parse_manifest(manifest)
        blobs.update(dict.fromkeys([digest, parsed.config.digest, *(layer.digest for layer in parsed.layers)]))
        descriptor: dict[str, object] = {
            "mediaType": parsed.media_type or OCI_MANIFEST,
            "digest": digest,
            "size": len(manifest),
        }
        for name in names:
            annotations = {_NAME_ANNOTATIONS[0]: name.canonical, _NAME_ANNOTATIONS[1]: name.tag}
            index.append({**descriptor, "annotations": annotations})
        if not names:
            index.append(descriptor)
        entries.append(
            {
                "Config": _blob_name(parsed.config.digest),
                "RepoTags": [name.familiar for name in names] or None,
                "Layers": [_blob_name(layer.digest) for layer in parsed.layers],
            }
        )
    with tarfile.open(path, mode="w") as archive:
        for digest in blobs:
            member = archive.gettarinfo(content.blob_path(digest), _blob_name(digest))
            with content.blob_path(digest).open("rb") as blob:
                archive.addfile(_anonymous(member, at), blob)
        for member_name, contents in (
            (
                "index.json",
                {"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": index},
            ),
            ("manifest.json", entries),
            ("oci-layout", {"imageLayoutVersion": "1.0.0"}),
        ):
            text = json.dumps(contents).encode()
            member = tarfile.TarInfo(str(member_name))
            member.size = len(text)
            archive.addfile(_anonymous(member, at), io.BytesIO(text))


def _blob_name(digest: str) -> str:
    return f"blobs/{digest.replace(':', '/')}"


def _anonymous(member: tarfile.TarInfo, at: int) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    member.mtime, member.mode = at, 0o644
    return member
