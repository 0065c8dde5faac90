"""Finds the files that a release would give its services while SOPS still has them encrypted.

A service would take such text from git for its password, unless it decrypts the file itself. Only a person knows which,
and is asked once: a path at which the live release has ciphertext may get other ciphertext.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from pathlib import PurePosixPath
from typing import NamedTuple

from shoal.core.effects.wording import shown_path
from shoal.core.services.defaults import container_of
from shoal.core.services.payload_versions import data_by_version
from shoal.language.file_archive import PROJECT_FILE_LABEL, unpack
from shoal.language.sops import is_encrypted
from shoal.lib.user_text import lenient_text
from shoal.manager.control.service_payloads import uses_of
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, Kind
from shoal.store.view import View


class _Mounted(NamedTuple):
    """`target`: its path in a task. `name_in_project`: only of an archive with the project's files."""

    target: str
    title: str
    name_in_project: str
    data: bytes


def ciphertext_effects(
    before: View, after: View, live: Iterable[ServiceSpec], wanted: Iterable[ServiceSpec]
) -> Iterator[Effect]:
    had = set(_mounted(before, live))
    arriving = dict(_encrypted_files(set(_mounted(after, wanted)) - had))
    if not arriving:
        return
    accepted = dict(_encrypted_files(had))
    for title in sorted({arriving[path] for path in arriving.keys() - accepted.keys()}):
        yield Effect(
            # the command of 0.9 would take a new kind for harmless
            kind=Kind.INPUT_IS_LACKING,
            text=f"{title} would reach its service as the ciphertext of SOPS",
            remedy="decrypt it first, or accept this once if the service does that",
            names=(title,),
        )


def _mounted(view: View, specs: Iterable[ServiceSpec]) -> Iterator[_Mounted]:
    for spec in specs:
        container = container_of(spec)
        files = [*(each.file for each in container.secrets), *(each.file for each in container.configs)]
        for use, file in zip(uses_of(view, spec), files, strict=True):
            if use.payload is not None and file is not None:
                name_in_project = use.payload.spec.labels.get(PROJECT_FILE_LABEL, "")
                data = data_by_version(use.payload).get(use.version, b"")
                yield _Mounted(file.name, f"{use.kind} {use.name}", name_in_project, data)


def _encrypted_files(mounted: Collection[_Mounted]) -> Iterator[tuple[PurePosixPath, str]]:
    """Yield the path of each in its task, and what a user calls it."""
    for each in sorted(mounted):
        for path, title, content in _files_in(each):
            if is_encrypted(lenient_text(content)):
                yield PurePosixPath(each.target, path), title


def _files_in(mounted: _Mounted) -> Iterator[tuple[str, str, bytes]]:
    if not mounted.name_in_project:
        yield "", mounted.title, mounted.data
        return
    for entry in unpack(mounted.data):
        yield entry.path, shown_path(str(PurePosixPath(mounted.name_in_project, entry.path))), entry.content or b""
