"""A PATH on which a program is missing, whether or not this machine has it."""

import os
from pathlib import Path


def path_without(program: str, scratch: Path) -> str:
    """Replace each folder that has the program by links to its other files."""
    folders = [Path(each) for each in os.get_exec_path()]
    for number, folder in enumerate(folders):
        if (folder / program).exists():
            links = folders[number] = scratch / f"programs-{number}"
            links.mkdir()
            for other in set(folder.iterdir()) - {folder / program}:
                (links / other.name).symlink_to(other)
    return os.pathsep.join(map(str, folders))
