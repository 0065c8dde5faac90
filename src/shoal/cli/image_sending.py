"""Sends an image from a container engine on this machine to the swarm, without the layers that are already there."""

from __future__ import annotations

import json
import os
import tarfile
import tempfile
import zlib
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path
from typing import IO, Any

from shoal.client.connection import Client
from shoal.errors import InvalidArgument, NotFound, ShoalError

# where Docker Engine, Docker Desktop and rootless Docker listen
LOCAL_SOCKETS = ("/var/run/docker.sock", "~/.docker/run/docker.sock", "$XDG_RUNTIME_DIR/docker.sock")
_CHUNK_BYTES = 1 << 20
_TAR_BLOCK_BYTES = 512


def local_engine(environment: Mapping[str, str] = os.environ) -> str:
    """Return the address of the engine on this machine. Raises NotFound."""
    runtime_directory = environment.get("XDG_RUNTIME_DIR", "")
    for place in LOCAL_SOCKETS:
        path = Path(place.replace("$XDG_RUNTIME_DIR", runtime_directory)).expanduser()
        if path.is_socket():
            return f"unix://{path}"
    raise NotFound("no container engine found on this machine: name one with --from, such as unix:///run/podman.sock")


def send_image(source: Client, target: Client, reference: str, say: Callable[[str], None]) -> None:
    """Copy an image between engines.

    Args:
        source, target: the engines.
        reference: the image's name with its tag.
        say: called with each line of progress.

    Raises:
        ShoalError: the image doesn't exist, or an engine refuses.
    """
    with tempfile.TemporaryFile() as file:
        with source.stream("GET", f"/images/{reference}/get") as response:
            while chunk := response.read(_CHUNK_BYTES):
                file.write(chunk)
        file.seek(0)
        with tarfile.open(fileobj=file, mode="r:") as archive:
            present = {
                layer for image in target.get("/images/json", {"layers": True}) for layer in image.get("Layers") or ()
            }
            omitted = _layers_in(archive, present, say)
            headers = {"Content-Type": "application/x-tar"}
            body = _compressed(_without(archive, omitted))
            with target.stream("POST", "/images/load", None, body, headers) as response:
                _check_loaded(response.read())


def _layers_in(archive: tarfile.TarFile, present: Collection[str], say: Callable[[str], None]) -> frozenset[str]:
    """Return the files of those layers that are present at the target."""
    omitted: set[str] = set()
    sent: set[str] = set()
    for entry in json.loads(_read(archive, "manifest.json")):
        layers = json.loads(_read(archive, entry["Config"]))["rootfs"]["diff_ids"]
        for name, layer in zip(entry["Layers"], layers, strict=True):
            (omitted if layer in present else sent).add(name)
            state = "already exists" if layer in present else "sending"
            say(f"{layer.removeprefix('sha256:')[:12]}: {state}")
    return frozenset(omitted - sent)


def _read(archive: tarfile.TarFile, name: str) -> bytes:
    try:
        file = archive.extractfile(name)
    except KeyError:
        file = None
    if file is None:
        raise InvalidArgument(f"the image archive has no {name}")
    return file.read()


def _without(archive: tarfile.TarFile, omitted: Collection[str]) -> Iterator[bytes]:
    """Yield the archive without some of its files."""
    for member in archive:
        if member.name in omitted:
            continue
        yield member.tobuf()
        file: IO[bytes] | None = archive.extractfile(member) if member.isfile() else None
        if file is not None:
            while chunk := file.read(_CHUNK_BYTES):
                yield chunk
            yield bytes(-member.size % _TAR_BLOCK_BYTES)
    yield bytes(2 * _TAR_BLOCK_BYTES)


def _compressed(chunks: Iterator[bytes]) -> Iterator[bytes]:
    # quick rather than small: most time is spent on the way
    compressor = zlib.compressobj(level=1, wbits=31)
    for chunk in chunks:
        if data := compressor.compress(chunk):
            yield data
    yield compressor.flush()


def _check_loaded(response: bytes) -> None:
    """Raise ShoalError if one of the lines of an answer is an error: its status is 200 in any case."""
    for line in response.splitlines():
        found: Any = json.loads(line) if line.strip() else {}
        if isinstance(found, dict) and found.get("error"):
            raise ShoalError(str(found["error"]))
