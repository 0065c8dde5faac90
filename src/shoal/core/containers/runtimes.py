"""Decides which OCI runtimes a node has and which one is the default."""

from __future__ import annotations

import re
from collections.abc import Iterable

from shoal.errors import InvalidArgument
from shoal.model.containers.runtimes import BUILT_IN, CRUN, RUNC, Runtime, RuntimeFacts, Runtimes

# the first version whose command line and mounts are known to suffice
LEAST_CRUN = (1, 8)


def parse_runtimes(values: Iterable[str]) -> dict[str, Runtime]:
    """Parse the values of `--add-runtime`, each NAME=PATH. Raises InvalidArgument with Docker's messages."""
    found: dict[str, Runtime] = {}
    for value in values:
        # names don't distinguish upper and lower case, as in Docker
        name, path = (word.strip() for word in value.partition("=")[::2])
        name = name.lower()
        if not name or not path:
            raise InvalidArgument(f'--add-runtime "{value}": invalid runtime argument: must be NAME=PATH')
        if name in found:
            raise InvalidArgument(f"--add-runtime: runtime '{name}' was already defined")
        found[name] = Runtime(path=path)
    return found


def choose_runtimes(added: dict[str, Runtime], default: str, crun: RuntimeFacts, cgroup_v2: bool) -> Runtimes:
    """Return the node's runtimes.

    Args:
        added: those in the settings.
        default: the default in the settings; empty for crun where it works, otherwise runc.
        crun: the program of that name.
        cgroup_v2: whether the host has only version 2 of cgroups.

    Raises:
        InvalidArgument: a setting is wrong.
    """
    for name, runtime in added.items():
        if name in BUILT_IN:
            raise InvalidArgument(f"runtime name '{name}' is reserved: choose another name")
        if not runtime.path:
            raise InvalidArgument(f"runtime '{name}' has no path")
    by_name = dict(Runtimes().by_name)
    if crun.version:
        by_name[CRUN] = Runtime(path=CRUN)
    by_name |= added
    if default:
        if default.lower() not in by_name:
            known = ", ".join(sorted(by_name))
            raise InvalidArgument(f"specified default runtime '{default}' does not exist: known are {known}")
        return Runtimes(by_name=by_name, default=default.lower(), reason="chosen in the settings")
    refusal = _why_not_crun(crun, cgroup_v2)
    if refusal:
        return Runtimes(by_name=by_name, default=RUNC, reason=refusal)
    reason = f"crun {crun.version} is installed and starts containers faster"
    return Runtimes(by_name=by_name, default=CRUN, reason=reason, is_default_tentative=True)


def _why_not_crun(crun: RuntimeFacts, cgroup_v2: bool) -> str:
    if not crun.version:
        return f"crun, which starts containers faster, {crun.error or 'is not installed'}"
    if not cgroup_v2:
        return "crun needs a host with only version 2 of cgroups"
    if tuple(int(number) for number in re.findall(r"\d+", crun.version)[:2]) < LEAST_CRUN:
        return f"crun {crun.version} is older than {'.'.join(map(str, LEAST_CRUN))}"
    return ""


def find_runtime(runtimes: Runtimes, name: str) -> Runtime:
    """Return a runtime by name; an empty name stands for runc. Raises InvalidArgument with Docker's message."""
    found = runtimes.by_name.get(name.lower() or RUNC)
    if found is None:
        raise InvalidArgument(f"unknown or invalid runtime name: {name}")
    return found
