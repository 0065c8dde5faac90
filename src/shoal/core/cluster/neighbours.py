"""Keeps a new swarm off the ports of a Docker Swarm on the same host."""

from __future__ import annotations

from collections.abc import Callable

from shoal.errors import Conflict

# every node of a Docker Swarm listens here
DOCKER_GOSSIP_PORT = 7946
PORTS_TRIED = 100


def check_beside_docker(node_port: int, data_port: int, is_busy: Callable[[str, int], bool]) -> None:
    """Raise Conflict, with free ports to use instead, if a Docker Swarm has one of the two.

    Other programs may share the UDP port with VXLAN ids of their own. Docker can't: it counts its ids from 4096, too.
    """
    if not is_busy("tcp", DOCKER_GOSSIP_PORT):
        return

    def free(protocol: str, port: int) -> int:
        return next((each for each in range(port + 1, port + PORTS_TRIED) if not is_busy(protocol, each)), port + 1)

    taken, flags = [], []
    if is_busy("tcp", node_port):
        taken.append(f"TCP port {node_port}")
        flags.append(f"--listen-addr 0.0.0.0:{free('tcp', node_port)}")
    if is_busy("udp", data_port):
        taken.append(f"UDP port {data_port} with the same VXLAN ids (4096 and up)")
        flags.append(f"--data-path-port {free('udp', data_port)}")
    if taken:
        raise Conflict(
            f"a Docker Swarm on this host uses {' and '.join(taken)}: use {' '.join(flags)}, "
            "or let shoal migrate prepare create the swarm"
        )
