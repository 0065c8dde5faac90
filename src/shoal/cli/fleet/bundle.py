"""Builds the bundle: one archive with this Shoal, its libraries and a Python, for any Linux with glibc 2.28 or later.

Files are copied from archive to archive and none is run, so the system of the user's machine doesn't matter.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
import re
import sys
import tarfile
import zipfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

import shoal
from shoal.cli.fleet.remote import on_each
from shoal.core.fleet.hosts import BUNDLES, Package
from shoal.errors import ShoalError
from shoal.lib.files import write_stream

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

# by architecture, the SHA-256 of each address; packaging/pin_bundle.py writes it
MANIFEST = Path(__file__).with_name("bundle.json")
PYTHON = "3.13"
LIBRARIES = f"lib/python{PYTHON}/site-packages"
PROGRAMS = {"shoal": "shoal.cli.start", "shoald": "shoal.daemon.main"}
SILENCE_SECONDS = 120.0
DOWNLOAD_ATTEMPTS = 3
MAX_PARALLEL_DOWNLOADS = 6
COMPRESSION_LEVEL = 4
# any constant time makes builds repeatable; tar warns of 0
FILE_TIME_SECONDS = 1_700_000_000
_NEEDED_OF_PYTHON = re.compile(r"bin/python3(\.\d+)?$|lib/[^/]+\.so|lib/ossl-modules/|lib/python3\.\d+/")
_NEEDLESS = re.compile(r"/(__pycache__|ensurepip|idlelib|tkinter|turtledemo|test|config-3[^/]*)/|\.(c|h|pxd|pyx)$")


class _File(NamedTuple):
    name: str
    content: bytes = b""
    link: str = ""


def own_bundles() -> tuple[Package, ...]:
    """Return the bundle of this Shoal for each architecture. Its file exists once it is built."""
    digest = hashlib.sha256()
    for file in _own_files():
        digest.update(f"{file.name} {len(file.content)}\n".encode() + file.content)
    version = f"{shoal.__version__}+{digest.hexdigest()[:12]}"
    return tuple(
        Package(path=str(_cache() / f"shoal_{version}_{each}.tar.gz"), version=version, architecture=each)
        for each in json.loads(MANIFEST.read_bytes())
    )


def build(bundle: Package) -> None:
    """Write the file of one of `own_bundles`, in place of earlier ones. Raises ShoalError."""
    pins = json.loads(MANIFEST.read_bytes())[bundle.architecture]
    try:
        (_cache() / "downloads").mkdir(parents=True, exist_ok=True)
        parts = on_each(lambda address: _download(address, pins[address]), list(pins), MAX_PARALLEL_DOWNLOADS)
        for earlier in _cache().glob(f"shoal_*_{bundle.architecture}.tar.gz"):
            earlier.unlink()
        files = _files(parts, f"{BUNDLES}/{bundle.version}")
        write_stream(Path(bundle.path), [_archive(files, bundle.version)], 0o644)
    except OSError as error:
        raise ShoalError(f"cannot build the bundle: {error}; XDG_CACHE_HOME chooses another place") from None


def _cache() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "shoal"


def _download(address: str, checksum: str) -> Path:
    # unlike urllib, it has authorities on a Mac whose Python came without
    import requests

    path = _cache() / "downloads" / address.rpartition("/")[2]
    if path.exists() and hashlib.sha256(path.read_bytes()).hexdigest() == checksum:
        return path
    for _ in range(DOWNLOAD_ATTEMPTS):
        try:
            response = requests.get(address, timeout=SILENCE_SECONDS)
            response.raise_for_status()
        except requests.RequestException as error:
            reason = str(error)
            continue
        if hashlib.sha256(response.content).hexdigest() == checksum:
            write_stream(path, [response.content], 0o644)
            return path
        reason = f"what arrived doesn't have the pinned SHA-256 {checksum}"
    raise ShoalError(f"cannot download {address}: {reason}; try again, or name a ready bundle with --package")


def _files(parts: list[Path], prefix: str) -> Iterator[_File]:
    for part in parts:
        with zipfile.ZipFile(part) as archive:
            if part.suffix == ".conda":
                yield from _conda_files(archive, part.stem, prefix)
            else:
                names = (name for name in archive.namelist() if not name.endswith("/") and not _NEEDLESS.search(name))
                yield from (_File(f"{LIBRARIES}/{name}", archive.read(name)) for name in names)
    yield from _own_files()
    for program, module in PROGRAMS.items():
        yield _File(f"bin/{program}", f"#!{prefix}/bin/python3 -I\nfrom {module} import main\n\nmain()\n".encode())
    # the host's, which its package manager keeps up to date
    yield _File("ssl/certs", link="/etc/ssl/certs")
    yield _File("share/zoneinfo", link="/usr/share/zoneinfo")


@cache
def _own_files() -> list[_File]:
    root = Path(shoal.__file__).parent
    paths = (path for path in root.rglob("[!.]*") if path.is_file() and path.parent.name != "__pycache__")
    return sorted(_File(f"{LIBRARIES}/shoal/{path.relative_to(root).as_posix()}", path.read_bytes()) for path in paths)


def _conda_files(archive: zipfile.ZipFile, name: str, prefix: str) -> Iterator[_File]:
    files = {file.name: file for part in ("info", "pkg") for file in _read_tar(archive, f"{part}-{name}.tar.zst")}
    for entry in json.loads(files["info/paths.json"].content)["paths"]:
        if _NEEDED_OF_PYTHON.match(entry["_path"]) and not _NEEDLESS.search(entry["_path"]):
            file = files[entry["_path"]]
            if placeholder := entry.get("prefix_placeholder"):
                is_binary = entry["file_mode"] == "binary"
                file = file._replace(content=relocate(file.content, placeholder.encode(), prefix.encode(), is_binary))
            yield file
    for path, file in files.items():
        if path.startswith("info/licenses/"):
            yield file._replace(name=path.replace("info/licenses", f"share/licenses/{name}"))


def _read_tar(archive: zipfile.ZipFile, name: str) -> Iterator[_File]:
    with tarfile.open(fileobj=io.BytesIO(zstd.decompress(archive.read(name)))) as inner:
        for member in inner:
            if member.issym():
                yield _File(member.name, link=member.linkname)
            elif content := inner.extractfile(member):
                yield _File(member.name, content.read())


def relocate(content: bytes, placeholder: bytes, prefix: bytes, is_binary: bool) -> bytes:
    """Replace the directory in which a file was built, as conda does. Strings in programs keep their length."""
    if not is_binary:
        return content.replace(placeholder, prefix)
    assert len(prefix) <= len(placeholder), "conda pads its placeholders to 255 bytes"
    strings = re.compile(re.escape(placeholder) + rb"[^\0]*")
    return strings.sub(lambda found: found[0].replace(placeholder, prefix).ljust(len(found[0]), b"\0"), content)


def _archive(files: Iterator[_File], folder: str) -> bytes:
    buffer = io.BytesIO()
    with (
        gzip.GzipFile(fileobj=buffer, mode="wb", compresslevel=COMPRESSION_LEVEL, mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as archive,
    ):
        for file in files:
            entry = tarfile.TarInfo(f"{folder}/{file.name}")
            entry.size, entry.mtime = len(file.content), FILE_TIME_SECONDS
            entry.mode = 0o755 if file.name.startswith("bin/") else 0o644
            if file.link:
                entry.type, entry.linkname = tarfile.SYMTYPE, file.link
            archive.addfile(entry, io.BytesIO(file.content))
    return buffer.getvalue()
