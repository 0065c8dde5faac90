"""Keeps an unchanged read-only mount as Shoal 0.6 or earlier has sent it, so that an upgrade restarts nothing."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from shoal.cli import windows
from shoal.cli.stacks.project_files.scanning import Scan
from shoal.core.project_files.signatures import digest_of
from shoal.language.file_archive import Entry
from shoal.model.containers.project_files import SentFiles

_PROGRAM_BEGINNINGS = (b"#!", b"\x7fELF")


def with_deployed_modes(entries: list[Entry], root: Path, is_deployed: Callable[[list[Entry]], bool]) -> list[Entry]:
    """Files from Windows weren't executable. That only needs a correction if there is a program among them."""
    if not windows.IS_WINDOWS or any((entry.content or b"").startswith(_PROGRAM_BEGINNINGS) for entry in entries):
        return entries
    earlier = [entry._replace(mode=(root / entry.path).stat().st_mode & 0o755) for entry in entries]
    return earlier if is_deployed(earlier) else entries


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


def is_deployed_as_image(scan: Scan, deployed: list[SentFiles]) -> bool:
    """A `.git` counted towards the size, so a mount that now fits into a secret may be an image."""
    contents = {sent.content for sent in deployed if sent.is_mounted}

    def is_deployed(one: Scan) -> bool:
        return one.read() and one.left_out == one.withheld and f"r{digest_of(one.files)}" in contents

    return bool(contents) and (is_deployed(scan) or with_deployed_repositories(scan, is_deployed) is not scan)
