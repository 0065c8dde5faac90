"""Keeps repositories and what git ignores out of the contexts of builds, unless a file names them."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from shoal.cli.effects import print_effects, refusal_lines
from shoal.cli.stacks.build_context import read_rules
from shoal.cli.stacks.direct_build import build_arguments, read_local_build
from shoal.cli.stacks.git.checkout import resolved
from shoal.cli.stacks.git.ignore import GitRules
from shoal.cli.stacks.project_files.ignored_files import names_in, paths_within, unnamed_paths
from shoal.cli.stacks.project_files.left_out import entry_of, left_out_effects
from shoal.cli.stacks.project_files.private_files import private_files, real_path
from shoal.compose.builds import ImageBuild
from shoal.compose.file_choices import OMIT, SEND, file_choices
from shoal.compose.loading.paths import is_remote
from shoal.compose.loading.project import Project
from shoal.compose.problems import Problems
from shoal.core.build.copies import asks_git, copied_patterns, is_copied
from shoal.core.build.ignore import IgnoreRules
from shoal.core.effects.harm import at_level
from shoal.core.project_files.ignored import Doubt, LeftOut, is_deployed, is_own_env_file, may_be_needed
from shoal.core.project_files.repositories import GIT, is_of_repository
from shoal.errors import InvalidArgument, ShoalError
from shoal.model.base import replace
from shoal.model.containers.project_files import PROJECT
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Level


class _Context(NamedTuple):
    """`path`: as the build's arguments have it. `copied`: the patterns that the Dockerfile takes from it."""

    path: str
    root: Path
    rules: IgnoreRules
    copied: list[str]
    asks_git: bool = False


def without_ignored_files(
    project: Project, choices: Mapping[str, str], builds: Iterable[ImageBuild], live: LiveRelease
) -> tuple[list[ImageBuild], list[LeftOut]]:
    """Return the builds with the paths that they don't get, and what to say about those. Raises InvalidArgument."""
    checkout = _Checkout(project, choices, live)
    had_whole_contexts = live.sources is not None and not live.sources.leaves_ignored_files_out
    narrowed, left_out = [], list[LeftOut]()
    for build in builds:
        paths, omits_copied = {}, False
        for context in _contexts_of(build):
            unnamed = checkout.unnamed_paths(context)
            left_out += checkout.judge(context, unnamed)
            copied = (context.root / path for path in unnamed if is_copied(path, context.copied))
            omits_copied |= any(map(checkout.is_omitted, copied))
            # another checkout may have deployed them
            absent = [
                path for path in paths_within(context.root, checkout.omitted) if not (context.root / path).exists()
            ]
            if unnamed or absent:
                paths[context.path] = (*unnamed, *absent)
        narrowed.append(replace(build, left_out=paths, may_reuse_whole=had_whole_contexts and not omits_copied))
    return narrowed, left_out


def decided_builds(project: Project, builds: Iterable[ImageBuild], live: LiveRelease) -> list[ImageBuild]:
    """Like `without_ignored_files`, for a command that only builds. Raises InvalidArgument for an undecided path."""
    problems = Problems()
    choices = file_choices(project, problems)
    problems.raise_any()
    narrowed, left_out = without_ignored_files(project, choices, builds, live)
    effects = list(left_out_effects(left_out))
    if obstacles := at_level(Level.REFUSAL, effects):
        raise InvalidArgument("\n".join(["nothing was built:", *refusal_lines(obstacles)]))
    print_effects(effects)
    return narrowed


def _contexts_of(build: ImageBuild) -> Iterator[_Context]:
    if is_remote(build.context):
        return
    try:
        local, arguments = read_local_build(build), build_arguments(build)
    except ShoalError:
        # the build itself reports what can't be read
        return
    copied = copied_patterns(local.dockerfile, arguments)
    yield _Context(build.context, local.context, local.rules, copied, asks_git(local.dockerfile))
    for name, path in build.other_contexts().items():
        try:
            rules = read_rules(resolved(path), None)
        except OSError as error:
            raise InvalidArgument(f"cannot read {error.filename}: {error.strerror}") from None
        yield _Context(path, resolved(path), rules, copied_patterns(local.dockerfile, arguments, name))


class _Checkout:
    """What the project and the live release say about the files of any context."""

    def __init__(self, project: Project, choices: Mapping[str, str], live: LiveRelease) -> None:
        self._directory, self._folder = project.directory, resolved(project.directory)
        self._private = private_files(project)
        self._sent = [real_path(path) for path, choice in choices.items() if choice in (SEND, PROJECT)]
        self.omitted = [real_path(path) for path, choice in choices.items() if choice == OMIT]
        releases = [release.sources for release in (live, *live.partly_live) if release.sources]
        self._deployed = [pair for sources in releases for pair in sources.contexts.items()]
        self._git_by_root: dict[Path, GitRules] = {}

    def _is_private(self, file: Path, path: str) -> bool:
        return file in self._private or is_own_env_file(path)

    def is_omitted(self, file: Path) -> bool:
        return any(map(file.is_relative_to, self.omitted))

    def unnamed_paths(self, context: _Context) -> list[str]:
        root = context.root
        names = names_in(root, self._folder, self._sent, [*context.copied, *context.rules.exceptions])
        git = self._git_by_root.setdefault(root, GitRules(root, self._folder))
        return unnamed_paths(root, git, names, context.rules, self._is_private, [*self._private, *self.omitted])

    def judge(self, context: _Context, paths: Iterable[str]) -> Iterator[LeftOut]:
        name = posixpath.relpath(context.path, self._directory)
        for path in paths:
            file = context.root / path
            if self.is_omitted(file):
                continue
            entry, children = entry_of(name, path, file)
            if is_of_repository(path):
                if not is_copied(path, context.copied):
                    continue
                doubt = Doubt.IS_READ_BY_GIT if context.asks_git and path == GIT else Doubt.NONE
            elif not is_copied(path, context.copied):
                doubt = Doubt.NONE
            elif not file.is_dir() and self._is_private(file, path):
                doubt = Doubt.IS_PRIVATE
            elif any(is_deployed(entry, files) for other, files in self._deployed if other == name):
                doubt = Doubt.IS_LIVE
            else:
                doubt = Doubt.MAY_BE_NEEDED if may_be_needed(entry, children, is_mounted=False) else Doubt.NONE
            yield LeftOut(entry, doubt, is_of_build=True)
