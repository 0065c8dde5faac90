"""Keeps the left-out paths of a build from `docker`, which reads the contexts by itself."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from shoal.cli.stacks.build_context import included, read_rules
from shoal.cli.stacks.direct_build import read_local_build
from shoal.cli.stacks.git.checkout import resolved
from shoal.cli.windows import local_path
from shoal.compose.builds import ImageBuild
from shoal.core.build.ignore import IGNORE_FILE
from shoal.errors import ShoalError


def docker_arguments(build: ImageBuild, folder: Path) -> list[str]:
    """Return the arguments of `docker build`, with what they name in an empty folder. Raises ShoalError."""
    arguments = list(map(local_path, build.arguments))
    if build.context in build.left_out:
        # a Dockerfile's own list goes before that of the context, and the last --file counts
        local, dockerfile = read_local_build(build), folder / "Dockerfile"
        literal = (re.sub(r"([*?[\\])", r"\\\1", path) for path in build.left_out[build.context])
        # after a slash, neither # nor ! has a meaning
        patterns = [each if each.startswith("!") else f"/{each}" for each in local.rules.patterns]
        patterns += (f"/{path}" for path in literal)
        dockerfile.write_bytes(local.dockerfile.encode())
        Path(f"{dockerfile}{IGNORE_FILE}").write_bytes("\n".join(patterns).encode(errors="surrogateescape"))
        arguments[-1:-1] = ["--file", str(dockerfile)]
    for number, (name, path) in enumerate(build.other_contexts().items()):
        if path in build.left_out:
            copy = folder / f"context-{number}"
            _copy_context(resolved(path), build.left_out[path], copy)
            arguments[build.arguments.index(f"{name}={path}")] = f"{name}={copy}"
    return arguments


def _copy_context(root: Path, left_out: tuple[str, ...], copy: Path) -> None:
    """An additional context has no list but its own."""
    try:
        copy.mkdir()
        for path, entry in included(root, read_rules(root, None).without(left_out)):
            if entry.is_dir(follow_symlinks=False):
                (copy / path).mkdir()
            elif entry.is_symlink() or entry.is_file():
                shutil.copy2(entry.path, copy / path, follow_symlinks=False)
    except OSError as error:
        raise ShoalError(f"cannot copy {error.filename} for the build: {error.strerror}") from None
