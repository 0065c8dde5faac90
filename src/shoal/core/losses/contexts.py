"""Finds the files from outside git that a build may have put into production's image, and that a checkout lacks.

Only a build knows what its image has in the end. So all counts that its Dockerfile copies and no tool has generated.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase

from shoal.core.build.dockerfile import instructions_of
from shoal.core.losses.files import Comparison, LocalFiles, lacking_files
from shoal.core.losses.generated import is_in_build_folder, is_leftover
from shoal.core.losses.listings import folders_around
from shoal.core.losses.loss import deployer_of, listed_paths, loss_of
from shoal.model.containers.release_sources import SourceFiles
from shoal.model.stacks.effects import Effect

_COPY = re.compile(r"^[ \t]*(?:COPY|ADD)[ \t]+(.*)", re.IGNORECASE | re.MULTILINE)
_RUN_MOUNT = re.compile(r"--mount=(\S+)")
_COMPOSE_FILE = re.compile(r"(docker-)?compose\.([\w-]+\.)*ya?ml")


def copied_patterns(dockerfile: str) -> list[str]:
    """Return what a Dockerfile takes from its context."""
    instructions, patterns = "\n".join(instructions_of(dockerfile)), []
    for mount in _RUN_MOUNT.findall(instructions):
        options = dict(option.partition("=")[::2] for option in mount.split(","))
        if options.get("type", "bind") == "bind" and "from" not in options:
            patterns.append(options.get("source") or options.get("src") or ".")
    for arguments in _COPY.findall(instructions):
        words = re.sub(r'[\[\]",]', " ", arguments).split()
        if not any(word.startswith("--from") for word in words):
            patterns += [word for word in words[:-1] if not word.startswith("--")]
    return [posixpath.normpath(re.sub(r"\$\{?\w+\}?", "*", pattern).lstrip("/")) for pattern in patterns]


def is_copied(path: str, patterns: Iterable[str]) -> bool:
    """Whether the patterns take a path of the context, a folder around it, or something in it."""
    ways = [".", path, *(folder.rstrip("/") for folder in folders_around(path))]
    for pattern in patterns:
        shares_beginning = all(map(fnmatchcase, path.split("/"), pattern.split("/")))
        if not path or shares_beginning or any(fnmatchcase(way, pattern) for way in ways):
            return True
    return False


def may_be_setting(path: str, patterns: Iterable[str]) -> bool:
    """Whether an image may need a path of the context that git doesn't have. A build makes its own `dist`, or fails."""
    is_for_tools = is_leftover(path) or is_in_build_folder(path) or _COMPOSE_FILE.fullmatch(path)
    return not is_for_tools and is_copied(path.rstrip("/"), patterns)


def context_losses(deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> Iterator[Effect]:
    if paths := lacking_files(deployed, here, comparison):
        deployer = deployer_of(comparison.live)
        what = f"{listed_paths(paths)}, which the build of {deployer} had from outside git, and this checkout lacks"
        yield loss_of(what, "get a copy; if no image needs it, list it in .dockerignore")
