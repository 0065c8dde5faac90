"""Published ports. Dynamic ones get a number from 30000 to 32767, and keep it when the service is updated."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from shoal.model.base import replace
from shoal.model.specs import PortConfig

DYNAMIC_FIRST = 30_000
DYNAMIC_LAST = 32_767


def complete(port: PortConfig) -> PortConfig:
    """Fill in the default protocol and mode of a port."""
    return replace(port, protocol=port.protocol or "tcp", publish_mode=port.publish_mode or "ingress")


def with_numbers(requested: Iterable[PortConfig], given: Iterable[PortConfig]) -> tuple[PortConfig, ...]:
    """Return the ports, the dynamic ones with the numbers that they have in `given`. Those without are left out."""
    ports = list(requested)
    numbered = [port for port in ports if port.published_port]
    for port in given:
        wish = replace(port, published_port=0)
        if wish in ports and port not in numbered and DYNAMIC_FIRST <= port.published_port <= DYNAMIC_LAST:
            ports.remove(wish)
            numbered.append(port)
    return tuple(numbered)


def allocate_ports(
    requested: tuple[PortConfig, ...], given: tuple[PortConfig, ...], is_used: Callable[[str, int], bool]
) -> tuple[PortConfig, ...] | None:
    """Return a service's ports with all numbers assigned; None if the dynamic range is exhausted.

    Args:
        requested: the ports in the spec. Those in `host` mode without a number get one from their node.
        given: the service's current ports, whose dynamic numbers are kept.
        is_used: whether another service uses (protocol, number).
    """
    settled: list[PortConfig] = []
    kept = {(p.name, p.protocol, p.target_port, p.publish_mode): p.published_port for p in given}
    taken: set[tuple[str, int]] = {(p.protocol or "tcp", p.published_port) for p in requested if p.published_port}
    for port in map(complete, requested):
        if port.published_port or port.publish_mode == "host":
            settled.append(port)
            continue
        number = kept.get((port.name, port.protocol, port.target_port, port.publish_mode), 0)
        if not DYNAMIC_FIRST <= number <= DYNAMIC_LAST or (port.protocol, number) in taken:
            free = (
                candidate
                for candidate in range(DYNAMIC_FIRST, DYNAMIC_LAST + 1)
                if (port.protocol, candidate) not in taken and not is_used(port.protocol, candidate)
            )
            found = next(free, None)
            if found is None:
                return None
            number = found
        taken.add((port.protocol, number))
        settled.append(replace(port, published_port=number))
    return tuple(settled)
