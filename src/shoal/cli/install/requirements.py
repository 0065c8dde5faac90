"""Checks whether a host can run Shoal's service, before anything on it is changed."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from shoal.cli.install.installed_files import LOCAL, MARK, PACKAGED, UNIT_NAME
from shoal.core.fleet.hosts import BUNDLES
from shoal.core.status.doctor.diagnosis import NEEDED
from shoal.daemon.doctor.examination import inspect_machine
from shoal.daemon.host.prerequisites import PROGRAMS, how_to_install, read_os_release

# exists if systemd runs the host
SYSTEMD = Path("/run/systemd/system")
CGROUPS = (Path("/sys/fs/cgroup/cgroup.controllers"), Path("/sys/fs/cgroup/memory"))
PACKAGE_HOME = Path("/usr/lib/shoal")


class HostFacts(NamedTuple):
    """The facts that decide whether the service can be installed.

    Attributes:
        command: how this program was called, for advice in messages.
        programs: which of `PROGRAMS` exist.
        features: kernel features with the error from trying them, empty if they work.
        foreign_unit: whether the administrator has a unit of the same name.
    """

    is_root: bool
    command: str
    kernel: str
    has_systemd: bool
    has_cgroups: bool
    programs: Mapping[str, bool]
    features: Mapping[str, str]
    os_release: str
    is_packaged: bool = False
    has_package: bool = False
    foreign_unit: bool = False
    missing_privileges: str = ""


def is_bundled() -> bool:
    """Whether this is a bundle that `shoal fleet` has unpacked."""
    return Path(sys.prefix).parent.resolve() == Path(BUNDLES).resolve() and Path(sys.prefix, "shoal-bundle").exists()


def inspect_host() -> HostFacts:
    """Gather the facts without changing anything."""
    machine = inspect_machine()
    unit = LOCAL.units / UNIT_NAME
    return HostFacts(
        is_root=machine.is_root,
        missing_privileges=machine.missing_privileges,
        command=str(Path(sys.argv[0]).absolute()),
        kernel=os.uname().release,
        has_systemd=SYSTEMD.is_dir(),
        has_cgroups=any(place.exists() for place in CGROUPS),
        programs=machine.programs,
        features=machine.features,
        os_release=read_os_release(),
        is_packaged=Path(sys.prefix) == PACKAGE_HOME,
        # a bundle takes over from the package, and then removes it
        has_package=(PACKAGED.units / UNIT_NAME).exists() and not is_bundled(),
        foreign_unit=unit.exists() and MARK not in unit.read_text(),
    )


def find_obstacles(facts: HostFacts) -> list[str]:
    """Return the reasons why the service can't be installed, each with a remedy."""
    if facts.is_packaged:
        return ["Shoal's package has already installed the service: see `systemctl status shoald`"]
    if facts.has_package:
        return ["the package shoal is installed: remove it first with `apt-get remove shoal`, which keeps all data"]
    if not facts.is_root:
        return [f"this needs root: run `sudo {facts.command} install`"]
    if facts.missing_privileges:
        return [facts.missing_privileges]
    found = []
    if facts.foreign_unit:
        found.append(f"{LOCAL.units / UNIT_NAME} exists but was not written by `shoal install`: move it away first")
    if not facts.has_systemd:
        found.append("this host doesn't use systemd: start `shoald` from its service manager")
    if not facts.has_cgroups:
        found.append("no cgroups are mounted on /sys/fs/cgroup: mount them, or boot a kernel with CONFIG_CGROUPS")
    for name, remedy in NEEDED.items():
        if refusal := facts.features.get(name):
            found.append(f"kernel {facts.kernel}: {name} does not work ({refusal}): {remedy}")
    missing = [program for program in PROGRAMS if not facts.programs.get(program)]
    if missing:
        remedy = how_to_install((PROGRAMS[program] for program in missing), facts.os_release)
        found.append(f"{', '.join(missing)} not found: {remedy}")
    return found
