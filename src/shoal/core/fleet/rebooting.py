"""Says what the reboot of a host interrupts, and whether the swarm has recovered from it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.core.fleet.hosts import Host
from shoal.core.fleet.upgrading import node_trouble
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.base import Struct
from shoal.model.status import kinds
from shoal.model.status.checks import NEEDED_TO_SERVE, check_of
from shoal.model.status.diagnosis import PROBLEM

# Findings that end as soon as their cause does. One about failed requests, for example, waits for the next visitor.
_PRESENT_KINDS = (kinds.REPLICAS, kinds.PRIMARY, kinds.GATEWAY, kinds.HOST, kinds.PATH, kinds.DISK, kinds.DATA)


class RebootNote(Struct):
    """A host has this from the start of a round until it serves again.

    `boot_id`: changes with the reboot. `known_troubles`: keys of what was wrong before, and so isn't waited for.
    """

    boot_id: str
    known_troubles: tuple[str, ...] = ()


def reboot_obstacles(hosts: Sequence[Host], nodes: Sequence[ReadOnlyJson]) -> Iterator[str]:
    for host in hosts:
        if host.membership.state == "locked":
            yield f"{host.name}: is locked: run shoal swarm unlock there"
        elif host.membership.node_id not in {node["ID"] for node in nodes}:
            yield f"{host.name}: isn't a node of this swarm: leave it out"
        elif not host.has_systemd:
            yield f"{host.name}: doesn't run systemd: leave it out, and reboot it yourself"
    for node in nodes:
        if trouble := node_trouble(node):
            name = node["Description"].get("Hostname") or node["ID"]
            yield f"node {name} {trouble}: bring it back, or remove it from the swarm"


def pauses(host: Host, failures: Sequence[ReadOnlyJson]) -> Iterator[str]:
    """Yield what pauses while a host is away. `failures`: as `/shoal/host-failures` lists them."""
    for failure in (each for each in failures if each["NodeID"] == host.membership.node_id):
        for each in failure["Stops"]:
            yield f"service {each['Service']} pauses: {each['Reason']}"
        if failure["CostsMajority"]:
            yield "the swarm has no leader meanwhile, so nothing can be changed or repaired"
        if failure["StrandsVisitors"]:
            yield "visitors who use this host's address get no answer meanwhile"


def swarm_troubles(
    services: Sequence[ReadOnlyJson], quorums: Sequence[ReadOnlyJson], alerts: Sequence[ReadOnlyJson]
) -> dict[str, str]:
    """Return what doesn't serve, under keys that stay the same for as long as it lasts."""
    found = {f"{each['Kind']} {each['Subject']}": each["Text"] for each in alerts if each["Kind"] in _PRESENT_KINDS}
    counts = [(each["Service"], each["Ready"], each["Replicas"]) for each in quorums]
    for service in filter(_always_runs, services):
        status = service["ServiceStatus"]
        counts.append((service["Spec"]["Name"], status["RunningTasks"], status["DesiredTasks"]))
    for name, ready, wanted in counts:
        # one key for each missing task: a service that lacked one before must not lose a second
        found |= {f"task {number} {name}": f"{name} has {ready} of {wanted} tasks" for number in range(wanted - ready)}
    return found


def _always_runs(service: ReadOnlyJson) -> bool:
    spec = service["Spec"]
    condition = (spec["TaskTemplate"].get("RestartPolicy") or {}).get("Condition") or "any"
    return condition == "any" and not any(mode.endswith("Job") for mode in spec["Mode"])


def host_troubles(checks: Sequence[ReadOnlyJson]) -> dict[str, str]:
    """Like `swarm_troubles`, from a host's `doctor`. Its firewall, for one, may be another after a reboot."""
    problems = (each for each in checks if each["Level"] == PROBLEM and check_of(each["Check"]) in NEEDED_TO_SERVE)
    return {each["Check"]: f"{each['Check']}: {each['Text']}" for each in problems}
