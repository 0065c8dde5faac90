"""Keeps a new swarm off the ports of a Docker Swarm on the same host."""

from __future__ import annotations

from collections.abc import Callable

from shoal.errors import Conflict

# every node of a Docker Swarm listens here
DOCKER_GOSSIP_PORT = 7946
PORTS_TRIED = 100
# Docker counts its VXLAN ids from 4096, and never gets this far
APART_VNI = 1_000_000


def check_beside_docker(node_port: int, data_port: int, first_vni: int, is_busy: Callable[[str, int], bool]) -> None:
    """Raise Conflict, with free ports to use instead, if a Docker Swarm has one of the two.

    The UDP port can be shared, if the VXLAN ids are apart. `first_vni`: 0 for the default.
    """
    if not is_busy("tcp", DOCKER_GOSSIP_PORT):
        return

    def free(protocol: str, port: int) -> int:
        return next((each for each in range(port + 1, port + PORTS_TRIED) if not is_busy(protocol, each)), port + 1)

    taken, flags, other_way = [], [], ""
    if is_busy("tcp", node_port):
        taken.append(f"TCP port {node_port}")
        flags.append(f"--listen-addr 0.0.0.0:{free('tcp', node_port)}")
    if first_vni < APART_VNI and is_busy("udp", data_port):
        other_way = f" (--first-vxlan-id {APART_VNI} shares the UDP port instead)"
        taken.append(f"UDP port {data_port} with the same VXLAN ids (4096 and up)")
        flags.append(f"--data-path-port {free('udp', data_port)}")
    if taken:
        raise Conflict(
            f"a Docker Swarm on this host uses {' and '.join(taken)}: use {' '.join(flags)}{other_way}, "
            "or let shoal migrate prepare create the swarm"
        )
