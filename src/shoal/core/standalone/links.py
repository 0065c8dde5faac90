"""Links (`--link CONTAINER:ALIAS`): what a container gets to know about others on the predefined bridge. Pure.

On other networks a link is nothing but a further name, which the resolver answers for this container alone.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.standalone.request_network import parse_port
from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.model.containers.container import Container, RunStatus
from shoal.model.containers.standalone import BRIDGE, ContainerLink

# variables that say something about the other container itself rather than about its service
NOT_SHARED = ("HOME", "PATH")


def address_on_bridge(container: Container) -> str:
    """Return a running container's address on the predefined bridge, empty if it has none."""
    joined = next((each for each in container.config.networks if each.name == BRIDGE), None)
    is_there = joined is not None and container.state.status == RunStatus.RUNNING
    return joined.addresses[0].partition("/")[0] if joined is not None and is_there and joined.addresses else ""


def link_host(other: Container, alias: str) -> str:
    """Return the line of /etc/hosts for a linked container: its alias, host name and name."""
    names = (alias, other.config.hostname or other.id[:SHORT_ID_LENGTH], other.config.name)
    return f"{address_on_bridge(other)} {' '.join(dict.fromkeys(names))}"


def link_environment(
    name: str, other: Container, alias: str, image_env: Iterable[str] = (), image_ports: Iterable[str] = ()
) -> tuple[str, ...]:
    """Return the variables that describe a linked container, as Docker names them.

    Args:
        name: of the container that gets them.
        other: the linked container.
        alias: what it is called.
        image_env, image_ports: what its image sets.
    """
    prefix = alias.replace("-", "_").upper()
    exposed = other.config.standalone.exposed_ports
    ports = sorted({parse_port(text) for text in (*exposed, *image_ports)}, key=lambda port: (port[1] != "tcp", port))
    return (
        *_port_lines(prefix, address_on_bridge(other), ports),
        f"{prefix}_NAME=/{name}/{alias}",
        *(f"{prefix}_ENV_{line}" for line in _shared((*image_env, *other.config.env))),
    )


def _port_lines(prefix: str, address: str, ports: list[tuple[int, str]]) -> Iterator[str]:
    if ports:
        number, protocol = ports[0]
        yield f"{prefix}_PORT={protocol}://{address}:{number}"
    for number, protocol in ports:
        name = f"{prefix}_PORT_{number}_{protocol.upper()}"
        yield f"{name}={protocol}://{address}:{number}"
        yield f"{name}_ADDR={address}"
        yield f"{name}_PORT={number}"
        yield f"{name}_PROTO={protocol}"


def _shared(lines: Iterable[str]) -> Iterator[str]:
    merged = {line.partition("=")[0]: line for line in lines if "=" in line}
    return (line for name, line in merged.items() if name not in NOT_SHARED)


def link_names(containers: Iterable[Container]) -> dict[str, list[str]]:
    """Return the names that containers have as links of others (`/client/db`), by container id."""
    names: dict[str, list[str]] = {}
    for container in containers:
        for link in container.config.standalone.links:
            names.setdefault(link.container_id, []).append(f"/{container.config.name}/{link.alias}")
    return names


def shown_links(name: str, links: Iterable[ContainerLink]) -> list[str]:
    """Return the links of a container as inspect shows them."""
    return [f"/{link.name}:/{name}/{link.alias}" for link in links]
