"""The container image of a lab, built from this machine's static busybox, so that no registry is needed."""

from __future__ import annotations

import hashlib
import json
import platform
import shutil
import subprocess
import tarfile
from collections.abc import Mapping
from datetime import UTC, datetime
from io import BytesIO
from pathlib import Path

from shoal.errors import NotFound
from shoal.language.platform import platform_of

NAME = "busybox"
DIRECTORIES = ("bin", "dev", "etc", "proc", "sys", "tmp", "www", "www/cgi-bin")
USERS = "root:x:0:0:root:/:/bin/sh\n"
# `httpd -h /www` answers /cgi-bin/hostname with the container's name, which shows the container that answered
DEFAULT_FILES = {
    "www/index.html": "hello\n",
    "www/cgi-bin/hostname": "#!/bin/sh\nprintf 'Content-Type: text/plain\\n\\n'\nhostname\n",
}


def saved_busybox() -> bytes:
    """Return the image as `docker save` would. Unlike an import, loading it gives every node the same image.

    Raises:
        NotFound: busybox isn't installed.
    """
    layer, machine = busybox_archive(), platform_of(platform.machine())
    config = {
        "architecture": machine.architecture,
        "os": machine.os,
        "created": datetime.fromtimestamp(_find_busybox().stat().st_mtime, UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "config": {},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [f"{NAME}:latest"], "Layers": ["layer.tar"]}]
    documents = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    buffer = BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for path, content in {"layer.tar": layer, **documents}.items():
            entry = tarfile.TarInfo(path)
            entry.size = len(content)
            archive.addfile(entry, BytesIO(content))
    return buffer.getvalue()


def _find_busybox() -> Path:
    busybox = shutil.which("busybox")
    if busybox is None:
        raise NotFound("busybox is needed to build an image, but isn't installed: install busybox-static")
    return Path(busybox)


def busybox_archive(files: Mapping[str, str] | None = None) -> bytes:
    """Return a root filesystem as a tar archive: busybox with all its applets, /etc/passwd, and `files` by path.

    Raises:
        NotFound: busybox isn't installed.
    """
    busybox = _find_busybox()
    applets = subprocess.run([busybox, "--list"], capture_output=True, text=True, check=True).stdout.split()
    buffer = BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for directory in DIRECTORIES:
            entry = tarfile.TarInfo(directory)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o1777 if directory == "tmp" else 0o755
            archive.addfile(entry)
        given = DEFAULT_FILES if files is None else files
        contents = {"bin/busybox": busybox.read_bytes(), "etc/passwd": USERS.encode()}
        contents |= {path: text.encode() for path, text in given.items()}
        for path, content in contents.items():
            entry = tarfile.TarInfo(path)
            is_program = path.startswith("bin/") or "/cgi-bin/" in path
            entry.size, entry.mode = len(content), 0o755 if is_program else 0o644
            archive.addfile(entry, BytesIO(content))
        for applet in applets:
            if applet != "busybox":
                entry = tarfile.TarInfo(f"bin/{applet}")
                entry.type, entry.linkname = tarfile.SYMTYPE, "busybox"
                archive.addfile(entry)
    return buffer.getvalue()
