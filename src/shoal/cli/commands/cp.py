"""`shoal cp`: copies files between this machine and a container on any node, by the rules of `docker cp`."""

from __future__ import annotations

import base64
import json
import os
import posixpath
import shutil
import sys
import tarfile
import tempfile
from functools import cache, partial
from pathlib import Path, PurePosixPath
from typing import IO

import click

from shoal.cli.containers.names import full_name
from shoal.cli.grammar import command, flag
from shoal.cli.session import STATUS_NOT_FOUND, connect
from shoal.client.connection import Client, RemoteError
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.json_types import Json
from shoal.lib.user_files import check_depth

# in Go's os.FileMode
_DIRECTORY = 1 << 31


@command("cp", "[OPTIONS] CONTAINER:PATH PATH|-  or  PATH|- CONTAINER:PATH", "Copy files from or to a container")
@flag("--archive", text="Give the copies to the container's user instead of root", short="-a")
@flag("--follow-link", text="Copy what the source links to", short="-L")
@click.argument("source", metavar="SOURCE")
@click.argument("target", metavar="TARGET")
def copy(source: str, target: str, archive: bool | None, follow_link: bool | None) -> None:
    """Copy a file or folder; `-` is a tar archive on the standard streams."""
    (sender, source), (receiver, target) = _split(source), _split(target)
    if bool(sender) == bool(receiver) or not source or not target:
        raise InvalidArgument("name one local path, and one in a container, task or service, such as web.1:/tmp/report")
    client, endpoint = connect(), f"/containers/{full_name(sender or receiver)}/archive"
    try:
        if sender:
            _download(client, endpoint, source, target, bool(follow_link))
        else:
            _upload(client, endpoint, source, target, bool(follow_link), bool(archive))
    except (OSError, tarfile.TarError) as error:
        raise ShoalError(f"cannot copy {source}: {error}") from None


def _split(argument: str) -> tuple[str, str]:
    container, colon, path = argument.partition(":")
    is_local = not colon or argument.startswith(".") or "/" in container or Path(argument).is_absolute()
    return ("", argument) if is_local else (container, path)


def _describe(client: Client, endpoint: str, path: str) -> Json:
    """Return what the daemon says about a path; nothing if it is missing."""
    try:
        with client.stream("HEAD", endpoint, {"path": path}) as response:
            return dict(json.loads(base64.b64decode(response.header("X-Docker-Container-Path-Stat"))))
    except RemoteError as error:
        if error.http_status == STATUS_NOT_FOUND:
            return {}
        # the response to HEAD has no message, but this one has
        with client.stream("GET", endpoint, {"path": path}):
            raise


def _means_contents(path: str) -> bool:
    return path.replace(os.sep, "/").rstrip("/").rpartition("/")[2] in ("", ".", "..")


def _upload(client: Client, endpoint: str, source: str, target: str, follows_link: bool, gives_to_user: bool) -> None:
    def as_root(member: tarfile.TarInfo) -> tarfile.TarInfo:
        check_depth(source, member.name.partition("/")[2])
        member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
        return member

    with tempfile.TemporaryFile() as packed:
        if source != "-":
            found, name = _describe(client, endpoint, target), "." if _means_contents(source) else Path(source).name
            if found.get("linkTarget"):
                target = found["linkTarget"]
                found = _describe(client, endpoint, target)
            if not found.get("mode", 0) & _DIRECTORY and (Path(source).is_dir() or not target.endswith("/")):
                target, name = posixpath.split(target.rstrip("/"))
            path = Path(source).resolve() if follows_link else Path(source)
            with tarfile.open(fileobj=packed, mode="w") as archive:
                for each in sorted(path.iterdir()) if name == "." else [path]:
                    archive.add(each, each.name if name == "." else name, filter=as_root)
            packed.seek(0)
        body = sys.stdin.buffer if source == "-" else packed
        query: Json = {"path": target or "/", "noOverwriteDirNonDir": True, "copyUIDGID": gives_to_user}
        with client.stream("PUT", endpoint, query, body, {"Content-Type": "application/x-tar"}) as response:
            response.read()


def _download(client: Client, endpoint: str, source: str, target: str, follows_link: bool) -> None:
    root = Path(target).resolve()
    if root.exists() and not (root.is_file() or root.is_dir()):
        raise InvalidArgument(f"{target} is neither a file nor a folder; - writes a tar archive to standard output")
    if root.is_dir() and not _means_contents(source):
        root /= PurePosixPath(source).name
    found = _describe(client, endpoint, source)
    if follows_link and found.get("linkTarget"):
        source = found["linkTarget"]
    with client.stream("GET", endpoint, {"path": source}) as response:
        if target == "-":
            shutil.copyfileobj(response, sys.stdout.buffer)
            return
        if target.endswith(("/", os.sep)) and not Path(target).is_dir() and not found.get("mode", 0) & _DIRECTORY:
            raise InvalidArgument(f"there is no folder {target}: create it first")
        with tarfile.open(fileobj=response.body, mode="r|") as archive:
            unpack(archive, root, skipped_parts=0 if _means_contents(source) else 1)
        # tarfile takes a stream that breaks between two files for complete
        response.read()


def unpack(archive: tarfile.TarFile, root: Path, skipped_parts: int) -> None:
    """Unpack to `root`, and never outside it, whatever names and links the archive has."""

    @cache
    def is_inside(folder: Path) -> bool:
        return folder.resolve().is_relative_to(root)

    def place(name: str) -> Path:
        path = root.joinpath(*PurePosixPath(name).parts[skipped_parts:])
        if path != root and (path.name == ".." or not is_inside(path.parent)):
            raise ShoalError(f"{name} would be written outside {root}, so the copy has stopped")
        return path

    for member in archive:
        path = place(member.name)
        if member.isdir():
            path.mkdir(member.mode & 0o777 | 0o700, exist_ok=True)
        elif member.issym():
            path.unlink(missing_ok=True)
            path.symlink_to(member.linkname)
            is_inside.cache_clear()
        elif member.islnk():
            path.unlink(missing_ok=True)
            shutil.copy2(place(member.linkname), path, follow_symlinks=False)
            # that may have been a symbolic link too
            is_inside.cache_clear()
        elif (content := archive.extractfile(member)) is not None:
            _write_file(path, content, member)
        else:
            click.echo(f"warning: {member.name} is a device or a pipe, and is not copied", err=True)


def _write_file(path: Path, content: IO[bytes], member: tarfile.TarInfo) -> None:
    """An earlier file stays until the new one is complete, and a broken copy leaves no half of one."""
    written = path.with_name(f".shoal-{os.urandom(8).hex()}") if os.path.lexists(path) else path
    # nobody else may read it before it has its own mode
    file = open(written, "xb", opener=partial(os.open, mode=0o600))  # noqa: SIM115
    try:
        with file:
            shutil.copyfileobj(content, file)
        os.utime(written, (member.mtime, member.mtime))
        written.chmod(member.mode & 0o777)
        if written is not path:
            written.replace(path)
    except BaseException:
        written.unlink(missing_ok=True)
        raise
