"""Which containers the filters of `docker ps` select."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import NamedTuple

from shoal.api.container_images import images_built_on
from shoal.api.filters import Filters, matches_labels, parse_boolean, pattern_filter
from shoal.api.views.container import health_word, networks_view, ports_view, state_word
from shoal.engine.protocol import Engine
from shoal.errors import InvalidArgument
from shoal.lib.addresses import MAX_PORT
from shoal.model.containers.container import Container, ContainerKind

FILTERS = frozenset(
    {
        "ancestor", "before", "expose", "exited", "health", "id", "is-task", "isolation", "label", "name", "network",
        "publish", "since", "status", "volume",
    }
)  # fmt: skip
STATUSES = frozenset({"created", "running", "paused", "restarting", "removing", "exited", "dead"})
HEALTH_WORDS = frozenset({"starting", "healthy", "unhealthy", "none"})
_EXIT_CODE = re.compile(r"[+-]?[0-9]{1,18}")
_PORTS = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?(?:/(\w*))?")


class _Ports(NamedTuple):
    """A filter by port; `field` is that of the ports in a list of containers."""

    field: str
    numbers: range
    protocol: str


def filtered_containers(engine: Engine, filters: Filters) -> list[Container]:
    """Return the containers that match any value of each filter, and all labels; newest first.

    Raises:
        InvalidArgument: a value that no container can have.
        NotFound: the container in `before` or `since` doesn't exist.
    """
    _check_values(filters)
    is_task = parse_boolean(filters.get("is-task", ()), "is-task")
    has_name = pattern_filter(filters, "name")
    ports = [_parse_ports(key, value) for key in ("publish", "expose") for value in filters.get(key, ())]
    later = max((engine.get(each).created_at_ns for each in filters.get("since", ())), default=None)
    earlier = min((engine.get(each).created_at_ns for each in filters.get("before", ())), default=None)
    found = [
        container
        for container in engine.list()
        if (later is None or container.created_at_ns > later)
        and (earlier is None or container.created_at_ns < earlier)
        # not by its labels, which an image that was committed from a task passes on
        and is_task in (None, container.config.kind is ContainerKind.TASK)
        and (has_name(container.config.name) or has_name(f"/{container.config.name}"))
        and (not ports or _has_any_port(container, ports))
        and _passes(container, filters)
    ]
    if "ancestor" not in filters:
        return found
    wanted = images_built_on(engine.images, filters["ancestor"], [container.image_id for container in found])
    return [container for container in found if container.image_id in wanted]


def _check_values(filters: Filters) -> None:
    for key, words in (("status", STATUSES), ("health", HEALTH_WORDS)):
        for value in filters.get(key, ()):
            if value not in words:
                raise InvalidArgument(f"invalid filter '{key}={value}': must be one of {', '.join(sorted(words))}")
    for value in filters.get("exited", ()):
        if not _EXIT_CODE.fullmatch(value):
            raise InvalidArgument(f"invalid filter 'exited={value}': must be an exit code")


def _passes(container: Container, filters: Filters) -> bool:
    config, state = container.config, container.state
    tests: tuple[tuple[str, Callable[[str], bool]], ...] = (
        # an empty value, such as that of an unset shell variable, is no id
        ("id", lambda value: bool(value) and container.id.startswith(value)),
        ("status", lambda value: state_word(state) == value),
        ("exited", lambda value: state_word(state) == "exited" and state.exit_code == int(value)),
        ("volume", lambda value: bool(value) and any(value in (each.source, each.target) for each in config.mounts)),
        ("health", lambda value: health_word(state) == value),
        ("network", lambda value: _is_on(container, value)),
    )
    for key, test in tests:
        if key in filters and not any(test(value) for value in filters[key]):
            return False
    return matches_labels(config.labels, filters.get("label", ()))


def _is_on(container: Container, network: str) -> bool:
    """Return whether a container is connected to a network, given by name or id prefix."""
    shown = networks_view(container)
    return network in shown or (bool(network) and any(each["NetworkID"].startswith(network) for each in shown.values()))


def _parse_ports(key: str, text: str) -> _Ports:
    """Parse a filter such as `80`, `80/tcp` or `8000-8080/udp`. Raises InvalidArgument."""
    found = _PORTS.fullmatch(text)
    if found is None or not int(found[1]) <= int(found[2] or found[1]) <= MAX_PORT:
        raise InvalidArgument(f"invalid filter '{key}={text}': use PORT or FIRST-LAST, with /tcp or /udp")
    numbers = range(int(found[1]), int(found[2] or found[1]) + 1)
    return _Ports("PublicPort" if key == "publish" else "PrivatePort", numbers, (found[3] or "tcp").lower())


def _has_any_port(container: Container, wanted: list[_Ports]) -> bool:
    return any(
        port.get(each.field, 0) in each.numbers and port["Type"] == each.protocol
        for port in ports_view(container)
        for each in wanted
    )
