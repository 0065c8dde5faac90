"""Describes the files that a checkout gives a release: through mounts, builds, and the Compose files themselves.

Each list says what a colleague's clone might lack. For `./site`, that may be an ignored `site/dist/`, an uncommitted
edit of `site/index.html`, or a video of which the disk has only a pointer of Git LFS.
"""

from __future__ import annotations

import os
import posixpath
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from shoal.cli.stacks.build_context import included, read_rules
from shoal.cli.stacks.direct_build import build_arguments
from shoal.cli.stacks.git.checkout import resolved
from shoal.cli.stacks.losses.git_files import GitFiles, read_git_files
from shoal.cli.stacks.project_files.uploads import MountContent
from shoal.cli.windows import local_path
from shoal.compose.builds import ImageBuild
from shoal.compose.loading.paths import is_remote
from shoal.compose.loading.project import Project
from shoal.core.build.copies import copied_patterns, is_copied
from shoal.core.build.ignore import IgnoreRules, Verdict
from shoal.core.losses.files import LFS, LocalFiles
from shoal.core.losses.generated import is_in_build_folder, is_leftover
from shoal.core.losses.listings import DIGEST_CHARACTERS, entry_for, folders_around, project_path, with_folders
from shoal.core.project_files.merging import winner_of
from shoal.core.project_files.repositories import is_of_repository
from shoal.core.project_files.signatures import FOLDER, content_of
from shoal.errors import ShoalError
from shoal.lib.user_files import read_user_text
from shoal.model.base import replace
from shoal.model.containers.project_files import NODE
from shoal.model.containers.release_sources import SourceFiles

_POINTER_BEGINNING = b"version https://git-lfs.github.com/spec/"
# a pointer has that line, a digest and a size; the upper limit is that of Git LFS
_POINTER_BYTES = range(120, 1024)
# these only keep a folder in git
_PLACEHOLDERS = (".gitkeep", ".keep", ".gitignore")


def on_disk(project: Project, name: str) -> Path:
    return Path(local_path(posixpath.normpath(posixpath.join(project.directory, name))))


def files_of_mount(project: Project, name: str, content: MountContent, deployed: SourceFiles) -> LocalFiles:
    root = on_disk(project, name)
    signatures = content.signatures or {}
    digests, pointers = {}, []
    for path, text in signatures.items():
        if content_of(text) == FOLDER:
            continue
        # the first letter of a signature is its kind
        digests[project_path(name, path)] = text[1 : 1 + DIGEST_CHARACTERS]
        if _is_pointer(root / path):
            pointers.append(project_path(name, path))
    git = read_git_files(root, name, resolved(project.directory))
    withheld = tuple(project_path(name, path) for path in content.withheld)
    given_up = _given_up(name, content, deployed, withheld)
    if git is not None:
        ignored, untracked = _outside_git(name, digests, git)
        files = replace(_source_files(digests, git, pointers, ignored, untracked), withheld=withheld)
        return LocalFiles(files, git.ids, given_up, _left_out(name, content, files), is_missing=not root.exists())
    # a copy without its repository doesn't make these files any less local
    present = with_folders(digests)
    ignored = [path for path in deployed.ignored if path in present]
    untracked = [path for path in deployed.untracked if path in present]
    edits = {}
    for path, edit in deployed.edits.items():
        if path in digests and digests[path] == deployed.digests.get(path):
            edits[path] = edit
    files = replace(_source_files(digests, None, pointers, ignored, untracked), edits=edits, withheld=withheld)
    return LocalFiles(files, None, given_up, _left_out(name, content, files), is_missing=not root.exists())


def _left_out(name: str, content: MountContent, files: SourceFiles) -> set[str]:
    """Return the unfetched paths that the Compose file omits, or leaves to the node."""
    found = set()
    for path in files.unfetched:
        inner = _inner_path(name, path)
        if winner_of(inner, content.winners) == NODE or any(_is_within(inner, outer) for outer in content.withheld):
            found.add(path)
    return found


def _source_files(
    digests: dict[str, str],
    git: GitFiles | None,
    pointers: Iterable[str],
    ignored: Iterable[str] = (),
    untracked: Iterable[str] = (),
) -> SourceFiles:
    git = git or GitFiles()
    present = with_folders(digests) if git.edits else set()
    return SourceFiles(
        digests=digests,
        ignored=tuple(ignored),
        untracked=tuple(untracked),
        edits={path: edit for path, edit in git.edits.items() if path in present or f"{path}/" in present},
        unfetched=git.unfetched | dict.fromkeys(pointers, LFS),
        submodules=git.submodules,
    )


def _outside_git(name: str, paths: Collection[str], git: GitFiles) -> tuple[list[str], list[str]]:
    """Return what git ignores, and what is only untracked. A folder of which git has nothing is one entry."""
    # a disk may spell a name differently than the commit does
    committed = {path.lower() for path in git.ids}
    links = {*git.links, *(f"{link}/" for link in git.links)}
    local = [path for path in paths if path.lower() not in committed and not entry_for(path, links)]
    from_git = set(paths).difference(local)
    # the folders that every clone has
    shared = with_folders(path for path in from_git if posixpath.basename(path) not in _PLACEHOLDERS)
    shared |= {*folders_around(name), *with_folders(git.unfetched)}
    is_ignored: dict[str, bool] = {}
    for path in local:
        if not is_leftover(path):
            entry = next((folder for folder in folders_around(path) if folder not in shared), path)
            is_ignored[entry] = is_ignored.get(entry, False) or not entry_for(path, git.unignored)
    ignored = [entry for entry in is_ignored if is_ignored[entry]]
    untracked = [entry for entry in is_ignored if not is_ignored[entry]]
    return ignored, untracked


def _given_up(name: str, content: MountContent, deployed: SourceFiles, withheld: Collection[str]) -> set[str]:
    """Return the deployed paths whose absence is no accident of this checkout."""
    on_purpose = {*withheld, *(f"{path}/" for path in withheld)}
    deployed_paths = (*deployed.digests, *deployed.ignored, *deployed.untracked)
    found = {path for path in deployed_paths if entry_for(path, on_purpose)}
    # such a folder may have had nothing else
    found.update(folder for path in withheld for folder in folders_around(path))
    if content.forced is None:
        return found
    ignored, forced = set(deployed.ignored), {project_path(name, path) for path in content.forced}
    around_forced = with_folders(forced)
    for path in {*deployed.digests, *deployed.ignored, *deployed.untracked, *deployed.edits}:
        inner = _inner_path(name, path)
        is_forced = path in around_forced or any(_is_within(inner, outer) for outer in content.forced)
        if winner_of(inner, content.winners) == NODE or (entry_for(path, ignored) and not is_forced):
            found.add(path)
    return found


def _inner_path(name: str, path: str) -> str:
    """Return where a path of the project is in the folder `name`."""
    if name != ".":
        path = path[len(name) + 1 :]
    return path.rstrip("/")


def _is_within(path: str, outer: str) -> bool:
    return not outer or f"{path}/".startswith(f"{outer}/")


def files_of_contexts(
    project: Project, builds: Iterable[ImageBuild], deployed: Mapping[str, SourceFiles], settings: Collection[str]
) -> dict[str, LocalFiles]:
    """Return the files by the names of the contexts. `settings`: files that are compared by their variables."""
    rules: dict[str, list[IgnoreRules]] = {}
    copied: dict[str, list[str]] = {}
    found = {}
    for build in builds:
        flags = build.flags()
        for context in (build.context, *build.other_contexts().values()):
            name, root = posixpath.relpath(context, project.directory), Path(local_path(context))
            if is_remote(context) or name not in names_in_project(project):
                continue
            dockerfile = root / "Dockerfile"
            if context == build.context and flags.get("--file"):
                dockerfile = Path(local_path(flags["--file"][0]))
            # the build itself reports what can't be read
            with suppress(OSError, ShoalError):
                own_rules = read_rules(root, dockerfile).without(build.left_out.get(context, ()))
                rules.setdefault(name, []).append(own_rules)
                if context == build.context:
                    text = build.dockerfile or read_user_text(dockerfile)
                    own_path = Path(os.path.relpath(dockerfile, root)).as_posix()
                    copied.setdefault(name, []).extend([own_path, *copied_patterns(text, build_arguments(build))])
                else:
                    copied.setdefault(name, []).append(".")
    for name, ignore_rules in rules.items():
        context_rules = _ContextRules(name, ignore_rules, copied.get(name, []), settings)
        with suppress(OSError):
            found[name] = _files_of_context(project, context_rules, deployed.get(name, SourceFiles()))
    return found


class _ContextRules(NamedTuple):
    """What the builds take from the context `name`. The methods are given paths of the project."""

    name: str
    ignore_rules: list[IgnoreRules]
    copied: list[str]
    settings: Collection[str]

    def is_sent(self, path: str) -> bool:
        """Whether any build's `.dockerignore` would let a path pass, whether or not it exists here."""
        inner = _inner_path(self.name, path)
        for rules in self.ignore_rules:
            verdict = Verdict()
            for step in (*folders_around(inner), inner):
                if step:
                    verdict = rules.judge(step.rstrip("/"), verdict)
            if not verdict.is_ignored or (rules.may_include_below(inner) and not verdict.is_left_out):
                return True
        return False

    def is_copied(self, path: str) -> bool:
        return is_copied(_inner_path(self.name, path), self.copied)

    def may_need(self, path: str) -> bool:
        """Decide about a path that git doesn't have. A build makes its own `dist`, or fails."""
        inner = _inner_path(self.name, path) + ("/" if path.endswith("/") else "")
        is_for_tools = is_leftover(inner) or is_in_build_folder(inner)
        return path not in self.settings and not is_for_tools and self.is_copied(path)


def names_in_project(project: Project) -> set[str]:
    """The images of recipes are built from Shoal's own files."""
    return {".", *(posixpath.relpath(path, project.directory) for path in project.relative_paths)}


def _files_of_context(project: Project, rules: _ContextRules, deployed: SourceFiles) -> LocalFiles:
    """List what builds get from a context. Of the files that git lacks, only those count that may be settings."""
    name, root = rules.name, on_disk(project, rules.name)
    git = read_git_files(root, name, resolved(project.directory))
    entries: dict[str, os.DirEntry[str]] = {}
    if root.is_dir():
        for ignore_rules in rules.ignore_rules:
            entries.update(included(root, ignore_rules))
    files = {}
    for path, entry in entries.items():
        if not is_of_repository(path) and not entry.is_dir(follow_symlinks=False):
            files[project_path(name, path)] = entry.path
    ignored: list[str] = []
    untracked: list[str] = []
    if git is not None:
        files = {path: file for path, file in files.items() if path in git.ids or rules.may_need(path)}
        git.unfetched = {path: why for path, why in git.unfetched.items() if rules.is_sent(path)}
        ignored, untracked = _outside_git(name, files, git)
    pointers = [path for path, file in files.items() if _is_pointer(Path(file))]
    outside_git = {*deployed.ignored, *deployed.untracked}
    deployed_local = (path for path in (*deployed.digests, *outside_git) if entry_for(path, outside_git))
    given_up = {path for path in deployed_local if not (rules.may_need(path) and rules.is_sent(path))}
    # a folder may have had nothing else
    given_up |= with_folders(given_up) - with_folders(deployed.digests.keys() - given_up)
    given_up.update(path for path in deployed.edits if not (rules.is_copied(path) and rules.is_sent(path)))
    source_files = _source_files(dict.fromkeys(files, ""), git, pointers, ignored, untracked)
    unneeded = {path for path in source_files.unfetched if not rules.is_copied(path)}
    return LocalFiles(source_files, None if git is None else git.ids, given_up, unneeded)


def files_of_settings(project: Project, names: Iterable[str]) -> LocalFiles:
    """Describe single files: the Compose files, env files, and those of secrets and configs."""
    whole, has_git = GitFiles(), False
    files = {name: on_disk(project, name) for name in names}
    for name, file in files.items():
        if file.is_file() and (git := read_git_files(file, name, resolved(project.directory))) is not None:
            whole.ids |= git.ids
            whole.edits |= git.edits
            whole.unfetched |= git.unfetched
            whole.submodules |= git.submodules
            has_git = True
    pointers = [name for name, file in files.items() if _is_pointer(file)]
    return LocalFiles(_source_files(dict.fromkeys(files, ""), whole, pointers), whole.ids if has_git else None)


def _is_pointer(path: Path) -> bool:
    """Git needn't have LFS installed to check out a pointer, so only the content tells."""
    try:
        if path.stat().st_size not in _POINTER_BYTES or not path.is_file():
            return False
        with path.open("rb", buffering=0) as stream:
            return stream.read(len(_POINTER_BEGINNING)) == _POINTER_BEGINNING
    except OSError:
        return False
