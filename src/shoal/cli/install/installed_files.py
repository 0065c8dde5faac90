"""The files that integrate Shoal with the system: unit, completion, manual. Used by `shoal install` and the package."""

from __future__ import annotations

import gzip
import re
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

UNIT_NAME = "shoald.service"
# first line of a unit not written by the package; the package refuses to be installed next to it
MARK = "# Written by `shoal install`; `shoal uninstall` removes it."
_UNIT = Path(__file__).with_name(UNIT_NAME)
# a shell script, because the package's postrm runs it after Shoal's Python was removed
ERASE_DATA = Path(__file__).with_name("erase_data.sh")
_PROGRAM = re.compile(r"(?m)^(ExecStart=)\S+")


class InstallPaths(NamedTuple):
    """The directories searched by systemd, the shells and `man`."""

    units: Path
    bash: Path
    zsh: Path
    fish: Path
    manual: Path


PACKAGED = InstallPaths(
    units=Path("/usr/lib/systemd/system"),
    bash=Path("/usr/share/bash-completion/completions"),
    zsh=Path("/usr/share/zsh/vendor-completions"),
    fish=Path("/usr/share/fish/vendor_completions.d"),
    manual=Path("/usr/share/man"),
)
# the directories reserved for the administrator
LOCAL = InstallPaths(
    units=Path("/etc/systemd/system"),
    bash=Path("/usr/local/share/bash-completion/completions"),
    zsh=Path("/usr/local/share/zsh/site-functions"),
    fish=Path("/usr/local/share/fish/vendor_completions.d"),
    manual=Path("/usr/local/share/man"),
)


def make_files(places: InstallPaths, shoald: Path) -> Mapping[Path, bytes]:
    """Return every file with its content.

    Args:
        places: the target directories.
        shoald: path of the daemon for the unit.
    """
    from shoal.cli.completion_scripts import make_script
    from shoal.cli.install.man_pages import make_manual

    files = {
        places.units / UNIT_NAME: make_unit(_UNIT.read_text(), shoald, MARK if places == LOCAL else ""),
        places.bash / "shoal": make_script("bash").encode(),
        places.zsh / "_shoal": make_script("zsh").encode(),
        places.fish / "shoal.fish": make_script("fish").encode(),
    }
    for name, page in make_manual().items():
        # without a timestamp, so that equal pages compress to equal bytes
        files[places.manual / f"{name}.gz"] = gzip.compress(page.encode(), mtime=0)
    return files


def make_unit(text: str, shoald: Path, head: str = "") -> bytes:
    """Return the unit with the path of this installation's `shoald`, preceded by `head`."""
    unit = _PROGRAM.sub(lambda found: f"{found[1]}{shoald}", text)
    return (f"{head}\n{unit}" if head else unit).encode()
