"""Where to look for a Compose file that nobody has named. Many commands do, so it imports nothing of the loader."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import PurePath

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")


def searched_folders(start: PurePath, has_file: Callable[[str], bool]) -> Iterator[PurePath]:
    """Yield a folder and those above it, up to the top of its git repository. A submodule belongs to the outer one.

    A repository that merely lies below a project is another project: its `stack rm` must not remove the outer one.
    """
    for folder in (start, *start.parents):
        yield folder
        if has_file(str(folder / ".git/HEAD")):
            return
