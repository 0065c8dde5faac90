"""Gives directories that a layer only implies the owner and mode that they have in the layers below. Blocking.

A layer may hold `tmp/file` without `tmp`. overlayfs shows a directory as its topmost layer has it, so `/tmp` would
become root's alone. The layer can't be corrected: images with different lower layers share it. So such an image gets
one more layer on top, with nothing but these directories.

Paths are safe to use here: unpacked layers don't change, and each name is known to be a directory before it is entered.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from shoal.engine.images.layers.unpack import OPAQUE_ATTRIBUTE
from shoal.lib.rootless import overlay_prefix

# of the file beside a layer's directory that lists them
LIST_SUFFIX = ".implied"
_Tree = dict[str, "_Tree"]


class _Layer(NamedTuple):
    directory: Path
    implied: frozenset[str]


def write_list(layer: Path, implied: Iterable[str]) -> None:
    """Record the implied directories of a layer, if it has any."""
    if content := b"\0".join(map(os.fsencode, sorted(implied))):
        layer.with_suffix(LIST_SUFFIX).write_bytes(content)


def _read_list(layer: Path) -> frozenset[str]:
    try:
        return frozenset(map(os.fsdecode, layer.with_suffix(LIST_SUFFIX).read_bytes().split(b"\0")))
    except FileNotFoundError:
        return frozenset()


def corrections(directories: Sequence[Path]) -> dict[str, Path]:
    """Return the directories for the additional layer, parents first, each with the one to take its attributes from.

    `directories` are those of an image's layers, topmost first.
    """
    layers = [_Layer(directory, _read_list(directory)) for directory in dict.fromkeys(directories)]
    tree: _Tree = {}
    for path in (path for layer in layers[:-1] for path in layer.implied):
        branch = tree
        for name in path.split("/"):
            branch = branch.setdefault(name, {})
    return dict(_correct(tree, "", layers))


def _correct(tree: _Tree, parent: str, layers: list[_Layer]) -> Iterator[tuple[str, Path]]:
    for name, branch in tree.items():
        path = f"{parent}{name}"
        having = list(_having_directory(path, layers))
        if len(having) < 2:
            continue
        shown = having[0].directory / path
        stated = next((layer.directory / path for layer in having if path not in layer.implied), shown)
        merged = next((count for count, layer in enumerate(having, 1) if _is_opaque(layer.directory / path)), None)
        below = list(_correct(branch, f"{path}/", having[:merged]))
        if below or _attributes(stated) != _attributes(shown):
            yield path, stated
            yield from below


def _having_directory(path: str, layers: list[_Layer]) -> Iterator[_Layer]:
    """Yield the layers in which a path is a directory, down to one in which it is a file, a link or a whiteout."""
    for layer in layers:
        with contextlib.suppress(FileNotFoundError):
            if not stat.S_ISDIR((layer.directory / path).lstat().st_mode):
                return
            yield layer


def _is_opaque(directory: Path) -> bool:
    return OPAQUE_ATTRIBUTE in os.listxattr(directory)


def _attributes(directory: Path) -> tuple[int, int, int, dict[str, bytes]]:
    status = directory.lstat()
    names = (name for name in os.listxattr(directory) if not name.startswith(overlay_prefix()))
    extended = {name: os.getxattr(directory, name) for name in names}
    return status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode), extended


def make_layer(directory: Path, wanted: dict[str, Path]) -> None:
    """Create the additional layer from the result of `corrections`."""
    directory.mkdir(mode=0o755)
    for path in wanted:
        (directory / path).mkdir()
    for path, source in wanted.items():
        target, status = directory / path, source.lstat()
        uid, gid, mode, extended = _attributes(source)
        os.chown(target, uid, gid)
        target.chmod(mode)
        for name, value in extended.items():
            os.setxattr(target, name, value)
        os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))
