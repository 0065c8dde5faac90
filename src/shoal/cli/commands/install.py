"""`shoal install` and `shoal uninstall`: the system service, if Shoal was installed by pip, pipx or as a bundle.

The Debian package installs the same files and runs the same modules.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import click

from shoal.cli.grammar import command, flag
from shoal.cli.install.installed_files import ERASE_DATA, LOCAL, MARK, UNIT_NAME, make_files
from shoal.errors import ShoalError

PROGRAM_LINKS = Path("/usr/local/bin")
PROGRAMS = ("shoal", "shoald")


@command("install", "", "Set up shoald as a service of this host: unit, group, completion and manual pages")
def install() -> None:
    """Check that the host can run the service before changing anything."""
    from shoal.cli.install.requirements import find_obstacles, inspect_host, is_bundled
    from shoal.cli.install.setup import prepare_host
    from shoal.daemon.host.prerequisites import find_recommended

    obstacles = find_obstacles(inspect_host())
    if obstacles:
        raise ShoalError("nothing was changed:\n" + "\n".join(f"- {obstacle}" for obstacle in obstacles))
    folder = _program_folder()
    for path, content in make_files(LOCAL, folder / "shoald").items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    if not is_bundled():
        _link_programs(folder)
    prepare_host()
    _systemctl("daemon-reload")
    # the link may still lead to the unit of the package
    _systemctl("reenable", "--quiet", UNIT_NAME)
    _systemctl("restart", UNIT_NAME)
    click.echo("shoald is running and will start at boot. Next: shoal swarm init")
    if more := find_recommended():
        click.echo(f"Recommended, {more}")
    if (owner := find_writer(folder / "shoald")) is not None:
        click.echo(
            f"Warning: {owner} does not belong to root: whoever can write to it can run programs as root", err=True
        )


@command("uninstall", "[OPTIONS]", "Stop the service and its containers and remove what `shoal install` wrote")
@flag("--data", text="Delete images, volumes, the swarm's state and settings, too")
def uninstall(data: bool | None) -> None:
    """Stop everything, then remove the files."""
    from shoal.cli.install.requirements import is_bundled
    from shoal.cli.install.teardown import main as tear_down

    unit = LOCAL.units / UNIT_NAME
    if not unit.exists() or MARK not in unit.read_text():
        raise ShoalError(
            "no service was installed by `shoal install`; to remove the package, run `apt-get remove shoal`"
        )
    if os.geteuid() != 0:
        raise ShoalError(f"this needs root: run `sudo {Path(sys.argv[0]).absolute()} uninstall`")
    folder = _program_folder()
    _systemctl("disable", "--quiet", "--now", UNIT_NAME)
    tear_down()
    for path in make_files(LOCAL, folder / "shoald"):
        path.unlink(missing_ok=True)
    for name in PROGRAMS:
        link = PROGRAM_LINKS / name
        if link.is_symlink() and link.readlink() == folder / name:
            link.unlink()
    _systemctl("daemon-reload")
    if data:
        if subprocess.run(["sh", str(ERASE_DATA)], check=False).returncode:
            raise ShoalError("the service was removed, but its data was not")
        click.echo("Removed the service and its data")
    else:
        click.echo("Removed the service; /var/lib/shoal and /etc/shoal remain")
    if is_bundled():
        _remove_bundles(folder)


def _remove_bundles(folder: Path) -> None:
    from shoal.cli.install.requirements import PACKAGE_HOME

    for link in (place / name for place in (PROGRAM_LINKS, Path("/usr/bin")) for name in PROGRAMS):
        if link.resolve().parent == folder:
            link.unlink()
    bundles = folder.parents[1]
    (bundles / "current").unlink(missing_ok=True)
    # the administrator may keep other things beside them
    for mark in [*bundles.glob("*/shoal-bundle"), *PACKAGE_HOME.glob("pyvenv.cfg")]:
        shutil.rmtree(mark.parent)
    if not any(bundles.iterdir()):
        bundles.rmdir()


def find_writer(program: Path) -> Path | None:
    """Return the part of a program's path that doesn't belong to root, None if all of it does."""
    return next((place for place in (program, *program.parents) if place.stat().st_uid != 0), None)


def _program_folder() -> Path:
    """Return the directory of this installation's programs, following pipx's links."""
    folder = Path(sys.argv[0]).resolve().parent
    if not os.access(folder / "shoald", os.X_OK):
        raise ShoalError(f"there is no shoald in {folder}: run the `shoal` installed by pip or pipx")
    return folder


def _link_programs(folder: Path) -> None:
    """Link the programs into the system's path if pipx installed them into a home directory."""
    for name in PROGRAMS:
        link = PROGRAM_LINKS / name
        if folder != PROGRAM_LINKS and not os.path.lexists(link):
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(folder / name)


def _systemctl(*words: str) -> None:
    done = subprocess.run(["systemctl", *words], capture_output=True, text=True, check=False)
    if done.returncode:
        reason = done.stderr.strip() or f"exit code {done.returncode}"
        raise ShoalError(f"systemctl {' '.join(words)}: {reason}")
