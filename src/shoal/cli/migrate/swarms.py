"""The two swarms on the hosts that the user has named."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.fleet.remote import Remote, on_each, refuse
from shoal.cli.fleet.survey import membership_of
from shoal.cli.migrate import journal
from shoal.core.fleet.upgrading import node_trouble
from shoal.core.migrate.obstacles import DockerHost
from shoal.daemon.host.routes import MAX_READ_BYTES, ROUTES, parse_routes
from shoal.errors import InvalidArgument
from shoal.lib.json_types import Json

SHOAL_ROOT = "/var/lib/shoal"
FIND_SHOAL = """
command -v shoal >/dev/null || exit 0
echo installed
"""
# a rename needs one mount, not only one filesystem
MOUNTS = r"""
for place; do
    while [ ! -e "$place" ]; do place=$(dirname "$place"); done
    stat -c '%d %m' "$(readlink -f "$place")"
done
"""


class Swarms:
    """Reads both swarms. Raises ShoalError unless the hosts are exactly the nodes of a Docker Swarm.

    Attributes:
        manager: of both swarms; always the same one, so that its lock keeps switches apart.
        is_formed: every host is in Shoal's swarm.
    """

    def __init__(self, remotes: Sequence[Remote]) -> None:
        self.remotes = remotes
        self.infos = dict(
            zip((each.name for each in remotes), on_each(lambda each: each.docker.get("/info"), remotes), strict=True)
        )
        self.node_ids = {name: info["Swarm"]["NodeID"] for name, info in self.infos.items()}
        self.managers = [each for each in remotes if self.infos[each.name]["Swarm"]["ControlAvailable"]]
        if not self.managers:
            raise InvalidArgument("none of the hosts is an unlocked manager of a Docker Swarm: name every node")
        self.manager = min(self.managers, key=lambda each: self.node_ids[each.name])
        self.docker, self.shoal = self.manager.docker, self.manager.shoal
        self.nodes = {node["ID"]: node for node in self.docker.get("/nodes")}
        found = on_each(lambda each: "installed" in each.script(FIND_SHOAL).split(), remotes)
        self._installed = [remote for remote, has_shoal in zip(remotes, found, strict=True) if has_shoal]
        self.joined = {each.name: node_id for each in self._installed if (node_id := membership_of(each).node_id)}
        refuse(self._obstacles())
        self.is_formed = len(self.joined) == len(remotes)
        self.entries = journal.read_entries(self.docker)
        self.groups = journal.read_groups(self.docker, self.entries)

    def _obstacles(self) -> list[str]:
        obstacles = []
        for name, node_id in self.node_ids.items():
            if node_id not in self.nodes:
                obstacles.append(f"{name}: isn't a node of this Docker Swarm: leave it out")
            elif self.joined.get(name, node_id) != node_id:
                obstacles.append(
                    f"{name}: is in a swarm of Shoal that prepare didn't form: run shoal swarm leave there"
                )
        for node_id, node in self.nodes.items():
            if node_id not in self.node_ids.values():
                name = node["Description"].get("Hostname") or node_id
                obstacles.append(f"Docker's node {name} isn't among the hosts: name it, or run docker node rm")
        return obstacles

    def node_obstacles(self) -> list[str]:
        """Return what is wrong with Docker's nodes."""
        troubles = ((name, node_trouble(self.nodes[node_id])) for name, node_id in self.node_ids.items())
        return [f"{name}: Docker's node {trouble}: bring it back first" for name, trouble in troubles if trouble]

    def routed_networks(self) -> set[str]:
        """Return the networks to which any host has a route."""
        tables = on_each(lambda each: each.script(f"head -c {MAX_READ_BYTES} {ROUTES}"), self.remotes)
        # a login may print something before the table's header
        return {route for table in tables for route in parse_routes(table.rpartition("Iface")[2])}

    def hosts(self) -> list[DockerHost]:
        """Return the containers and volumes of every host."""
        return on_each(self._host, self.remotes)

    def _host(self, remote: Remote) -> DockerHost:
        root = SHOAL_ROOT
        volumes: list[Json] = []
        containers: list[Json] = []
        if remote in self._installed:
            root, volumes = remote.shoal.get("/info")["DockerRootDir"], remote.shoal.get("/volumes")["Volumes"] or []
            containers = remote.shoal.get("/containers/json", {"all": "1"})
        places = (f"{self.infos[remote.name]['DockerRootDir']}/volumes", f"{root}/volumes")
        return DockerHost(
            name=remote.name,
            node_id=self.node_ids[remote.name],
            containers=tuple(remote.docker.get("/containers/json", {"all": "1"})),
            volumes=tuple(remote.docker.get("/volumes")["Volumes"] or ()),
            shoal_containers=tuple(containers),
            shoal_volumes=tuple(
                each["Name"] for each in volumes if each["Driver"] == "local" and not each.get("Options")
            ),
            can_rename=len(set(remote.script(MOUNTS, *places).splitlines()[-2:])) == 1,
            is_active=self.nodes[self.node_ids[remote.name]]["Spec"]["Availability"] == "active",
            root=self.infos[remote.name]["DockerRootDir"],
            remaps_users="name=userns" in (self.infos[remote.name].get("SecurityOptions") or ()),
        )
