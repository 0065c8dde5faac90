"""The processes of a container for `docker top`: the host's `ps`, filtered by the pids in the container's cgroup."""

from __future__ import annotations

import subprocess
from pathlib import Path

from shoal.engine.runtime.host import Host
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.cgroups import pids_below
from shoal.model.containers.streams import ProcessTable

PS_SECONDS = 10.0
DEFAULT_ARGUMENTS = "-ef"


def pids_of(host: Host, cgroup: str) -> frozenset[int]:
    """Return the pids in a container's cgroup and its children. Blocking."""
    mounts = [mount for mount in host.cgroup_mounts if mount.endswith("/pids")] or host.cgroup_mounts
    return frozenset(pids_below(Path(mounts[0] + cgroup))) if mounts else frozenset()


def run_ps(arguments: str, pids: frozenset[int]) -> ProcessTable:
    """Run `ps` and return the rows of `pids`. Blocking. Raises ShoalError or InvalidArgument with Docker's messages."""
    words = arguments.split() or [DEFAULT_ARGUMENTS]
    try:
        # run without a shell; passing the pids would change what some options show, so list everything and filter
        done = subprocess.run(["ps", *words], capture_output=True, text=True, check=False, timeout=PS_SECONDS)
    except FileNotFoundError:
        raise ShoalError('ps: exec: "ps": executable file not found in $PATH: install procps on this node') from None
    except subprocess.TimeoutExpired:
        raise ShoalError(f"ps: no answer within {PS_SECONDS:g} seconds") from None
    except ValueError as error:
        raise InvalidArgument(f"ps_args: {error}") from None
    if done.returncode:
        reason = " ".join(done.stderr.split()) or f"it ended with {done.returncode}"
        raise InvalidArgument(f"ps_args: ps: exit status {done.returncode}: {reason}")
    return parse_ps(done.stdout, pids)


def parse_ps(text: str, pids: frozenset[int]) -> ProcessTable:
    """Filter the output of `ps` by `pids`. Raises InvalidArgument if it has no PID column."""
    lines = text.splitlines()
    titles = tuple(lines[0].split()) if lines else ()
    if "PID" not in titles:
        raise InvalidArgument("ps_args: Couldn't find PID field in ps output")
    column = titles.index("PID")
    processes = []
    for line in lines[1:]:
        # the last column is the command, which may contain spaces
        words = line.split(None, len(titles) - 1)
        if len(words) > column and words[column].isdecimal() and int(words[column]) in pids:
            processes.append(tuple(word.rstrip() for word in words))
    return ProcessTable(titles=titles, processes=tuple(processes))
