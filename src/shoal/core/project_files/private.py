"""Decides about the files that no mounted folder gets unasked."""

from __future__ import annotations

import unicodedata
from collections.abc import Collection

from shoal.model.containers.release_sources import SourceFiles
from shoal.model.deployments import LiveRelease

_TEMPLATE_WORDS = frozenset({"example", "sample", "template", "dist"})


def is_env_file_name(name: str) -> bool:
    """Whether it is like `.env`, `.env.production` or `backups.env`, and no template for those."""
    name = name.lower()
    return (name.startswith(".env.") or name.endswith(".env")) and _TEMPLATE_WORDS.isdisjoint(name.split("."))


def may_have_file(live: LiveRelease, mount: str, path: str, deployed_mounts: Collection[str]) -> bool:
    """Whether production may have a file in a mounted folder. `mount` would have it now. Names are the project's."""
    path = unicodedata.normalize("NFC", path)
    releases = (live, *live.partly_live)
    lists = [pair for release in releases if release.sources for pair in release.sources.mounts.items()]
    # no files were recorded
    is_unrecorded = mount in deployed_mounts and all(name != mount for name, _ in lists)
    return is_unrecorded or any(name != path and _may_list(files, path) for name, files in lists)


def _may_list(files: SourceFiles, path: str) -> bool:
    # a long list has only a folder around the file
    is_listed = any(entry == path or (entry.endswith("/") and path.startswith(entry)) for entry in files.digests)
    return is_listed and path not in files.withheld
