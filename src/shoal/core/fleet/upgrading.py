"""Plans the upgrade of a swarm's nodes, and judges whether a node is back as it was."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence

from shoal.core.fleet.forming import installation_obstacles, package_for
from shoal.core.fleet.hosts import Host, Package
from shoal.language.predecessor import why_too_old
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.base import Struct


class UpgradePlan(Struct):
    """The names of the hosts that lack the version, and why none may be upgraded."""

    hosts: tuple[str, ...]
    obstacles: tuple[str, ...]


def plan_upgrade(hosts: Sequence[Host], nodes: Sequence[ReadOnlyJson], packages: Sequence[Package]) -> UpgradePlan:
    """Order the hosts: workers, managers, the leader. `nodes`: as the API lists them."""
    due = [host for host in hosts if not _is_current(host, packages)]
    obstacles = [f"{host.name}: {text}" for host in due for text in installation_obstacles(host, packages)]
    obstacles += [
        f"{host.name}: has Shoal {host.package_version}, which is newer than {package.version}: "
        "upgrade this command, or go back with --undo"
        for host in due
        if (package := package_for(host, packages)) and numbers_of(package.version) < numbers_of(host.package_version)
    ]
    installed = (host for host in due if host.package_version)
    obstacles += filter(None, (why_too_old(f"{host.name}: it", host.package_version) for host in installed))
    obstacles += membership_obstacles(hosts, nodes)
    return UpgradePlan(hosts=tuple(host.name for host in leader_last(due, nodes)), obstacles=tuple(obstacles))


def leader_last(hosts: Sequence[Host], nodes: Sequence[ReadOnlyJson]) -> list[Host]:
    """Order hosts so that their restarts cost one election: workers, managers, the leader."""
    by_id = {node["ID"]: node for node in nodes}

    def rank(host: Host) -> tuple[bool, bool]:
        status = by_id.get(host.membership.node_id, {}).get("ManagerStatus") or {}
        return bool(status.get("Leader")), bool(status)

    return sorted(hosts, key=rank)


def numbers_of(version: str) -> list[int]:
    """Return what orders versions. Two builds of one version have no order."""
    return [int(number) for number in re.findall(r"\d+", version.partition("+")[0])]


def _is_current(host: Host, packages: Sequence[Package]) -> bool:
    package = package_for(host, packages)
    return package is not None and package.version == host.package_version


def membership_obstacles(hosts: Sequence[Host], nodes: Sequence[ReadOnlyJson]) -> Iterator[str]:
    """Yield why these hosts aren't the whole of a healthy swarm."""
    named = {host.membership.node_id for host in hosts}
    for host in hosts:
        if host.membership.node_id not in {node["ID"] for node in nodes}:
            yield f"{host.name}: isn't a node of this swarm: leave it out, or add it with shoal fleet up"
        elif not host.package_version:
            yield f"{host.name}: Shoal wasn't installed from the package or a bundle: upgrade it as it was installed"
    for node in nodes:
        name = node["Description"].get("Hostname") or node["ID"]
        if trouble := node_trouble(node):
            yield f"node {name} {trouble}: bring it back, or remove it from the swarm"
        elif node["ID"] not in named:
            yield f"node {name} isn't among the hosts: name every node, so that the leader can come last"


def node_trouble(node: ReadOnlyJson) -> str:
    """Return what is wrong with a node, empty if it is ready and, as a manager, takes part."""
    if node["Status"]["State"] != "ready":
        return f"is {node['Status']['State']}"
    reachability = (node.get("ManagerStatus") or {}).get("Reachability", "reachable")
    return "" if reachability == "reachable" else f"is {reachability} as a manager"


def lasting_tasks(tasks: Sequence[ReadOnlyJson]) -> set[str]:
    """Return the ids of the tasks that run and are meant to go on; those of jobs end by themselves."""
    return {task["ID"] for task in tasks if task["Status"]["State"] == "running" == task["DesiredState"]}


def lost_tasks(before: Collection[str], tasks: Sequence[ReadOnlyJson]) -> list[str]:
    """Return those of the tasks `before` that neither run nor have completed their work."""
    completed = {task["ID"] for task in tasks if task["Status"]["State"] == "complete"}
    return sorted(set(before) - lasting_tasks(tasks) - completed)
