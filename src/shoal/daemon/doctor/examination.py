"""Gathers facts for `shoal doctor`: about this machine and the managers.

Leaves no changes behind. core/status/doctor/diagnosis.py evaluates the facts.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Iterable

from shoal.core.containers.runtimes import choose_runtimes
from shoal.core.status.doctor.diagnosis import OVERLAYFS, PACKAGES, WIREGUARD_PROGRAM, WIREGUARD_TOOL, examine_machine
from shoal.daemon.doctor.host_facts import inspect_host
from shoal.daemon.doctor.leftovers import find_leftovers
from shoal.daemon.host.machine import has_only_cgroup_v2
from shoal.daemon.settings.addresses import split_address
from shoal.engine.runtime.programs import examine_runtime
from shoal.lib.host_privileges import missing_privileges
from shoal.lib.supervise import gather
from shoal.model.containers.runtimes import CRUN, RUNC, Runtime, Runtimes
from shoal.model.status.diagnosis import CheckResult, MachineFacts, ManagerFacts
from shoal.network.kernel.features import probe_features, probe_filesystem

MANAGER_SECONDS = 3.0
PROGRAMS = (*PACKAGES, WIREGUARD_TOOL, WIREGUARD_PROGRAM)


def inspect_machine(runtimes: Runtimes | None = None) -> MachineFacts:
    """Probe kernel features, and look for programs and leftovers. Without root only programs are checked.

    `runtimes`: the daemon's; None for those that it would have without settings.
    """
    programs = {name: shutil.which(name) is not None for name in PROGRAMS}
    if runtimes is None:
        runtimes = choose_runtimes({}, "", examine_runtime(Runtime(path=CRUN)), has_only_cgroup_v2())
    # a missing runc is a finding of its own
    added = ((name, each.path) for name, each in runtimes.by_name.items() if each.path != RUNC)
    unusable = tuple(sorted(name for name, path in added if shutil.which(path) is None))
    if os.geteuid() != 0:
        return MachineFacts(is_root=False, programs=programs, runtimes=runtimes, unusable_runtimes=unusable)
    features = probe_features("nft" if programs["nft"] else None)
    features[OVERLAYFS] = probe_filesystem("overlay")
    return MachineFacts(
        is_root=True,
        missing_privileges=missing_privileges(),
        programs=programs,
        features=features,
        leftovers=find_leftovers(),
        host=inspect_host(),
        runtimes=runtimes,
        unusable_runtimes=unusable,
    )


def examine_this_machine(runtimes: Runtimes | None = None) -> tuple[CheckResult, ...]:
    """Return findings about this machine. `runtimes`: see `inspect_machine`."""
    return examine_machine(inspect_machine(runtimes))


async def inspect_managers(addresses: Iterable[str]) -> tuple[ManagerFacts, ...]:
    """Connect to the node ports of all given managers at once."""
    return await gather(*(_inspect_manager(address) for address in dict.fromkeys(addresses)))


async def _inspect_manager(address: str) -> ManagerFacts:
    host, port = split_address(address)
    try:
        async with asyncio.timeout(MANAGER_SECONDS):
            _, writer = await asyncio.open_connection(host, port)
    except TimeoutError:
        return ManagerFacts(address=address, refusal=f"no answer within {MANAGER_SECONDS:.0f} s")
    except OSError as error:
        return ManagerFacts(address=address, refusal=os.strerror(error.errno) if error.errno else str(error))
    writer.close()
    return ManagerFacts(address=address)
