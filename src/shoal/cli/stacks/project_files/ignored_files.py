"""Walks a folder for the paths that git ignores or owns, and no file names (`core/project_files/ignored.py`)."""

from __future__ import annotations

import glob
import os
import posixpath
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from shoal.cli.stacks.git.checkout import resolved
from shoal.cli.stacks.git.ignore import GitRules
from shoal.cli.stacks.project_files.private_files import real_path, withheld_files
from shoal.cli.stacks.project_files.scanning import IGNORED, PRIVATE
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.build.ignore import IgnoreRules, Verdict
from shoal.core.project_files.ignored import Names, is_own_env_file
from shoal.core.project_files.repositories import is_git_name, is_of_repository
from shoal.errors import InvalidArgument
from shoal.lib.user_files import check_depth


def paths_within(folder: Path, paths: Collection[Path]) -> list[str]:
    return [path.relative_to(folder).as_posix() for path in paths if folder in path.parents]


def names_in(root: Path, project: Path, named: Collection[Path], patterns: Collection[str] = ()) -> Names:
    """Return what names the paths of a folder. `named`: by the Compose files. All three are real paths."""
    is_named_whole = any(root.is_relative_to(path) and not project.is_relative_to(path) for path in named)
    literal = map(glob.escape, paths_within(root, named))
    project_path = next(iter(paths_within(root, [project])), "")
    return Names([*patterns, *literal], project_path, covers_all=is_named_whole)


def unnamed_in_mount(project: Project, stack: Stack, source: str, naming: Collection[str]) -> dict[str, str]:
    """Return IGNORED or PRIVATE by path in a read-only mount. `naming`: the choices that count.

    Raises InvalidArgument.
    """
    root, folder = real_path(source), resolved(project.directory)
    named = [real_path(path) for path, choice in stack.file_choices.items() if choice in naming]
    git, names = GitRules(root, folder), names_in(root, folder, [root, *named])

    def is_private(file: Path, path: str) -> bool:
        return is_own_env_file(path) and git.ignores(file)

    paths = unnamed_paths(root, git, names, IgnoreRules(()), is_private, withheld_files(project, stack, ()))
    # the scan of a mount decides about repositories
    paths = [path for path in paths if not is_of_repository(path)]
    return {path: PRIVATE if is_own_env_file(path) and (root / path).is_file() else IGNORED for path in paths}


def unnamed_paths(
    root: Path,
    git: GitRules,
    names: Names,
    rules: IgnoreRules,
    is_private: Callable[[Path, str], bool],
    singled_out: Collection[Path],
) -> list[str]:
    """Return the outermost ones, of those that `rules` let pass. `is_private`: a file needs its own name.

    `singled_out`: paths that get their own decision, and so don't go with a folder around them. Raises InvalidArgument.
    """
    searched = {folder for path in singled_out for folder in path.parents}

    def below(folder: Path, prefix: str, parent: Verdict) -> Iterator[str]:
        check_depth(root, prefix)
        try:
            entries = sorted(os.scandir(folder), key=lambda entry: entry.name)
        except OSError:
            # whoever reads the files reports that
            return
        for entry in entries:
            path, file = posixpath.join(prefix, entry.name), Path(entry.path)
            verdict, is_folder = rules.judge(path, parent), entry.is_dir(follow_symlinks=False)
            is_searched = is_folder and rules.may_include_below(path)
            if verdict.is_ignored and not is_searched:
                continue
            if is_git_name(entry.name):
                yield from () if verdict.is_ignored else _unnamed_in_repository(file, path, names.of_repositories())
            elif not is_folder and is_private(file, path):
                if not names.spell_out(path) and not git.tracks(file):
                    yield path
            elif (
                not verdict.is_ignored
                and file not in searched
                and not _is_wanted(path, names, is_folder=is_folder)
                and git.ignores(file)
            ):
                yield path
            elif is_folder:
                yield from below(file, path, verdict)

    try:
        return list(below(root, "", Verdict()))
    except OSError as error:
        raise InvalidArgument(f"git can't tell what it ignores in {root}: {error.strerror}") from None


def _unnamed_in_repository(file: Path, path: str, names: Names) -> Iterator[str]:
    """`COPY .git/HEAD` must not bring the history along, or the token in `config`."""
    if names.cover(path):
        return
    if file.is_dir() and not file.is_symlink() and names.lead_into(path):
        for child in sorted(file.iterdir()):
            yield from _unnamed_in_repository(child, f"{path}/{child.name}", names)
    else:
        yield path


def _is_wanted(path: str, names: Names, *, is_folder: bool) -> bool:
    return names.cover(path) or (is_folder and names.lead_into(path))
