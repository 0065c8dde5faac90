"""Says which ignored files a release doesn't get, and refuses it while one of them needs a decision."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from shoal.cli.stacks.project_files.scanning import IGNORED
from shoal.cli.stacks.project_files.uploads import MountContent, shown
from shoal.cli.windows import local_path
from shoal.compose.file_choices import KEY, OMIT, SEND
from shoal.compose.loading.project import Project
from shoal.core.build.ignore import IGNORE_FILE
from shoal.core.losses.generated import is_leftover
from shoal.core.losses.listings import project_path
from shoal.core.losses.loss import listed_paths
from shoal.core.project_files.ignored import Doubt, LeftOut, is_deployed, may_be_needed
from shoal.core.project_files.repositories import is_of_repository
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, obstacle

_REASONS = {
    Doubt.MAY_BE_NEEDED: "git ignores this, so {user} doesn't get it unasked, but may need it",
    Doubt.IS_PRIVATE: "{user} would copy this, but gets no env file or secret from outside git unasked",
    Doubt.IS_LIVE: "git ignores this, so {user} no longer gets it unasked, but the live release has it",
    Doubt.IS_READ_BY_GIT: "{user} gets no repository unasked, since that has your history and often a token, "
    "but its Dockerfile runs git",
}


def entry_of(name: str, path: str, file: Path) -> tuple[str, list[str]]:
    """Return the project's name for a path in the folder `name`, and the names in it."""
    if not file.is_dir() or file.is_symlink():
        return project_path(name, path), []
    children = []
    with suppress(OSError):
        children = os.listdir(file)  # noqa: PTH208
    return f"{project_path(name, path)}/", children


def left_out_of_mounts(
    project: Project, mounts: Mapping[str, MountContent], deployed_mounts: Collection[str], live: LiveRelease
) -> Iterator[LeftOut]:
    lists = [
        pair for release in (live, *live.partly_live) if release.sources for pair in release.sources.mounts.items()
    ]
    for name, content in mounts.items():
        root = Path(local_path(posixpath.join(project.directory, name)))
        is_unrecorded = name in deployed_mounts and all(name != other for other, _ in lists)
        # a mount that is still there keeps its files
        earlier = [files for other, files in lists if other == name or other not in mounts]
        for path in (path for path, why in content.withheld.items() if why == IGNORED):
            entry, children = entry_of(name, path, root / path)
            if any(is_deployed(entry, files) for files in earlier) or (is_unrecorded and not is_leftover(entry)):
                yield LeftOut(entry, Doubt.IS_LIVE)
            elif path not in content.mount_points and may_be_needed(entry, children, is_mounted=True):
                yield LeftOut(entry, Doubt.MAY_BE_NEEDED)
            else:
                yield LeftOut(entry)


def left_out_effects(left_out: Sequence[LeftOut]) -> Iterator[Effect]:
    """Yield a line about what is simply left out, and the obstacles."""
    yield from _obstacles(left_out)
    paths = {each.path for each in left_out if not each.doubt}
    if of_git := set(filter(is_of_repository, paths)):
        yield Effect(text=f"Building without {listed_paths(of_git)}")
    paths -= of_git
    # leftovers must not crowd out the others
    if paths := {path for path in paths if not is_leftover(path)} or paths:
        yield Effect(text=f"Leaving out what git ignores, such as {listed_paths(paths)}")


def _obstacles(left_out: Sequence[LeftOut]) -> list[Effect]:
    """Each has the line for all paths, since a file can have that key only once."""
    undecided = [each for each in left_out if each.doubt]
    all_names = sorted({shown(each.path.rstrip("/")) for each in undecided})
    groups: dict[tuple[Doubt, bool], set[str]] = {}
    for each in undecided:
        groups.setdefault((each.doubt, each.is_of_build), set()).add(shown(each.path.rstrip("/")))
    obstacles = []
    for (doubt, is_of_build), names in groups.items():
        reason = _REASONS[doubt].format(user="a build" if is_of_build else "a mount of the whole project")
        other_way = f", or list it in {IGNORE_FILE}" if is_of_build else ""
        text = (
            f"{reason}. If the service needs it, add {choice_line(all_names, SEND)} to the file. "
            f"If not, add {choice_line(all_names, OMIT)}{other_way}"
        )
        obstacles.append(obstacle(object_kind="file", name=", ".join(sorted(names)), text=text))
    return obstacles


def choice_line(names: Sequence[str], choice: str) -> str:
    return f"`{KEY}: {{{', '.join(f'{name}: {choice}' for name in names)}}}`"
