"""Finds the files from outside git that a build may have put into production's image, and that a checkout lacks.

Only a build knows what its image has in the end. So this is a guess, and can't refuse a deployment.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase

from shoal.core.build.dockerfile import instructions_of
from shoal.core.losses.files import Comparison, LocalFiles, lacking_files
from shoal.core.losses.listings import folders_around
from shoal.core.losses.loss import NO_EVIDENCE, deployer_of, listed_paths, loss_of
from shoal.model.containers.release_sources import SourceFiles
from shoal.model.stacks.effects import Effect, Evidence

_COPY = re.compile(r"^[ \t]*(?:COPY|ADD)[ \t]+(.*)", re.IGNORECASE | re.MULTILINE)
# what a build makes by itself, and what running a program leaves behind
_GENERATED_FOLDERS = frozenset(
    {"node_modules", ".venv", "venv", "vendor", "target", "build", "dist", ".next", "bin", "obj", "tmp", ".cache"}
)
_GENERATED_ENDINGS = (".log", ".pyc", ".coverage")


def copied_patterns(dockerfile: str) -> list[str]:
    """Return what a Dockerfile takes from its context."""
    patterns = []
    for arguments in _COPY.findall("\n".join(instructions_of(dockerfile))):
        words = re.sub(r'[\[\]",]', " ", arguments).split()
        if not any(word.startswith("--from") for word in words):
            patterns += [word for word in words[:-1] if not word.startswith("--")]
    return [posixpath.normpath(re.sub(r"\$\{?\w+\}?", "*", pattern).lstrip("/")) for pattern in patterns]


def may_be_setting(path: str, patterns: Iterable[str]) -> bool:
    """Whether a path of the context is copied, and doesn't look generated."""
    if path.endswith(_GENERATED_ENDINGS) or not _GENERATED_FOLDERS.isdisjoint(path.split("/")):
        return False
    ways = [".", path, *(folder.rstrip("/") for folder in folders_around(path))]
    return any(fnmatchcase(way, pattern) for pattern in patterns for way in ways)


def context_losses(deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> Iterator[Effect]:
    lacking = lacking_files(deployed, here, comparison)
    if paths := [path for path in lacking if lacking[path] in (NO_EVIDENCE, Evidence.MAY_BE_MEANT)]:
        deployer = deployer_of(comparison.live)
        what = f"{listed_paths(paths)}, which the build of {deployer} had from outside git, and this checkout lacks"
        yield loss_of(what, "get a copy; if no image needs it, list it in .dockerignore", Evidence.MAY_BE_MEANT)
