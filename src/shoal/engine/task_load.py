"""Reads what scaling needs of containers: their processor time and memory, from three small cgroup files. Blocking."""

from __future__ import annotations

from shoal.engine.runtime.host import Host
from shoal.engine.usage import cgroup_reader, parse_pairs


def read_load(host: Host, cgroup: str) -> tuple[int, int] | None:
    """Return processor time in ns, and bytes of memory without inactive file cache; None if the cgroup is gone."""
    read = cgroup_reader(host, cgroup)
    memory = parse_pairs(read("memory", "memory.stat"))
    if host.cgroup_v2:
        microseconds = parse_pairs(read("", "cpu.stat")).get("usage_usec")
        cpu_ns = None if microseconds is None else microseconds * 1000
        used, inactive = read("", "memory.current"), memory.get("inactive_file", 0)
    else:
        text = read("cpuacct", "cpuacct.usage")
        cpu_ns = int(text) if text else None
        used, inactive = read("memory", "memory.usage_in_bytes"), memory.get("total_inactive_file", 0)
    return None if cpu_ns is None else (cpu_ns, max(0, int(used or 0) - inactive))
