"""Which ports and routes a lab publishes, and their addresses on this machine's loopback. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.lib.json_types import ReadOnlyJson
from shoal.model.base import Struct

LOOPBACK = "127.0.0.1"
HTTPS_PORT = 443
FIRST_USER_PORT, LOW_PORT_OFFSET = 1024, 8000


class Published(Struct):
    """A port of the service or container `name`. `node`: the only one that has it. `route`: its host name and path."""

    name: str
    port: int
    protocol: str = "tcp"
    node: str = ""
    route: str = ""

    @property
    def target(self) -> tuple[str, int, str]:
        """Where connections go; all routes share that."""
        return self.protocol, self.port, self.node

    def describe(self, outer_port: int) -> list[str]:
        """Return its name, its address in the lab, and that on loopback."""
        host, slash, path = self.route.partition("/")
        if host:
            outer = f"https://{host}:{outer_port}{slash}{path}"
            outer += "" if f".{host}".endswith(".localhost") else f" (resolve it to {LOOPBACK})"
        else:
            outer = f"{'http' if self.protocol == 'tcp' else self.protocol}://{LOOPBACK}:{outer_port}"
        if outer_port != loopback_port(self.port):
            outer += f" ({loopback_port(self.port)} was in use)"
        return [self.name, self.route or f"{self.node or '*'}:{self.port}/{self.protocol}", outer]


def loopback_port(port: int) -> int:
    """Return the port on loopback for one of the lab: the same, unless only root may have that."""
    return port if port >= FIRST_USER_PORT else port + LOW_PORT_OFFSET


def of_swarm(services: Iterable[ReadOnlyJson], routes: Iterable[ReadOnlyJson]) -> list[Published]:
    """Return what every node answers for, given the API's lists."""
    return [
        Published(name=service["Spec"]["Name"], port=port["PublishedPort"], protocol=port["Protocol"])
        for service in services
        for port in (service.get("Endpoint") or {}).get("Ports") or ()
        if port.get("PublishedPort") and port.get("PublishMode") != "host"
    ] + [Published(name=route["Service"], port=HTTPS_PORT, route=route["Address"]) for route in routes]


def of_containers(node: str, containers: Iterable[ReadOnlyJson]) -> list[Published]:
    """Return the ports of a single node: of `docker run -p`, and of tasks in host mode."""
    return [
        Published(name=container["Names"][0].lstrip("/"), port=port["PublicPort"], protocol=port["Type"], node=node)
        for container in containers
        for port in container.get("Ports") or ()
        if port.get("PublicPort") and ":" not in port.get("IP", "")
    ]
