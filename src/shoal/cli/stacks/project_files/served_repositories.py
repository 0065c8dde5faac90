"""Keeps a bare repository in a read-only mount that Shoal 0.6 or earlier has sent, since a service may serve it."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from shoal.cli.stacks.project_files.scanning import Scan
from shoal.core.project_files.signatures import digest_of
from shoal.model.containers.project_files import SentFiles


def with_deployed_repositories(scan: Scan, is_deployed: Callable[[Scan], bool]) -> Scan:
    """A bare repository was sent like any folder, and may be what the service serves. It stays until a change."""
    bare = [path for path in scan.repositories if _is_bare(scan.root / path)]
    if not bare or len(bare) < len(scan.repositories):
        return scan
    whole = scan.with_repositories()
    return whole if is_deployed(whole) else scan


def _is_bare(folder: Path) -> bool:
    try:
        return b"bare = true" in (folder / "config").read_bytes()
    except OSError:
        return False


def is_deployed_as_image(whole: Scan, deployed: list[SentFiles]) -> bool:
    contents = {sent.content for sent in deployed if sent.is_mounted}
    is_complete = bool(contents) and whole.read() and whole.left_out == whole.withheld
    return is_complete and f"r{digest_of(whole.files)}" in contents


def has_repositories_in_image(scan: Scan, deployed: list[SentFiles]) -> bool:
    """They count towards the size, so a mount that fits into a secret without them may be an image."""
    if not any(sent.is_mounted for sent in deployed) or not scan.read():
        return False
    return with_deployed_repositories(scan, partial(is_deployed_as_image, deployed=deployed)) is not scan
