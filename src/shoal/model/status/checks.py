"""The checks of `shoal doctor` on which other code acts."""

from __future__ import annotations

from enum import StrEnum


class Check(StrEnum):
    """A result's label is one of these names, and then what was checked. Nodes of all versions exchange the labels."""

    API_PORT = "api port"
    CLOCK = "clock"
    DATA_PATH = "data path"
    ENCRYPTED_PATH = "encrypted path"
    FIREWALL = "firewall"
    KEEPER = "keeper"
    MANAGER = "manager"
    REBOOT = "reboot"
    RESOLVER = "resolver"
    ROUTE = "route"


# Without these, containers can't be reached or can't find each other. A swarm may work well without the others.
NEEDED_BY_CONTAINERS = (Check.FIREWALL, Check.KEEPER, Check.RESOLVER)
NEEDED_TO_SERVE = (Check.DATA_PATH, Check.ENCRYPTED_PATH, Check.FIREWALL)
BETWEEN_NODES = (Check.DATA_PATH, Check.ENCRYPTED_PATH, Check.MANAGER)


def check_of(label: str) -> Check | None:
    return next((each for each in Check if f"{label} ".startswith(f"{each} ")), None)
