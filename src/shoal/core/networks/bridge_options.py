"""Driver options of a bridge network on one node (`docker network create -o com.docker.network.…`). Pure.

Each one works or is refused by name: an option never has no effect silently. Options of other programs, which Docker
ignores, are kept.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping

from shoal.errors import InvalidArgument, Unimplemented
from shoal.model.base import Struct

PREFIX = "com.docker.network."
MTU = f"{PREFIX}driver.mtu"
NAME = f"{PREFIX}bridge.name"
# whether containers of the network reach each other
BETWEEN_CONTAINERS = f"{PREFIX}bridge.enable_icc"
PUBLISH_AT = f"{PREFIX}bridge.host_binding_ipv4"
# the node's address that other hosts see when containers connect to them
SOURCE = f"{PREFIX}host_ipv4"
INTERFACE_PREFIX = f"{PREFIX}container_iface_prefix"
MASQUERADE = f"{PREFIX}bridge.enable_ip_masquerade"
WITHOUT_ADDRESS = f"{PREFIX}bridge.inhibit_ipv4"
GATEWAY_MODES = (f"{PREFIX}bridge.gateway_mode_ipv4", f"{PREFIX}bridge.gateway_mode_ipv6")
ISOLATED, TRANSLATED, UNPROTECTED, ROUTED = "isolated", "nat", "nat-unprotected", "routed"
# links of the node, separated by colons, through which other hosts reach published ports at containers' addresses
TRUSTED_INTERFACES = f"{PREFIX}bridge.trusted_host_interfaces"
# reserved addresses with these names are the containers' gateways, instead of the node
ROUTERS = {4: "DefaultGatewayIPv4", 6: "DefaultGatewayIPv6"}
# decide on the versions of IP if the request doesn't
HAS_IPV4, HAS_IPV6 = f"{PREFIX}enable_ipv4", f"{PREFIX}enable_ipv6"
# accepted with the value that describes what is done anyway, refused with others
FIXED = {f"{PREFIX}bridge.default_bridge": "false"}
# how often, and at what intervals in ms, Docker tells neighbours the MAC of a new container. Here it is told once,
# and follows from the address unless it was chosen.
ANNOUNCEMENTS = {f"{PREFIX}advertise_addr_nmsgs": (0, 3), f"{PREFIX}advertise_addr_ms": (100, 2000)}
SWITCHES = (BETWEEN_CONTAINERS, MASQUERADE, WITHOUT_ADDRESS, HAS_IPV4, HAS_IPV6)
TRUE, FALSE = ("1", "t", "true"), ("0", "f", "false")
MAX_INTERFACE_BYTES = 15
# leaves room for a number
MAX_PREFIX_BYTES = 12
_INTEGER = re.compile(r"-?[0-9]{1,18}")
_INTERFACE = re.compile(r"(?!\.{1,2}$)[^\s/:%]+")
# names that can stand in rules for nft as they are; a final * matches any rest
_INTERFACE_IN_RULES = re.compile(r"[\w.@-]{1,14}[\w.@*-]?", re.ASCII)


class BridgeOptions(Struct):
    """The parsed options.

    Attributes:
        host_link: requested name of the node's interface on the network.
        interface_prefix: what the names of containers' interfaces begin with, if not `eth`.
        publish_at: the node's address on which ports are published if none is given.
        source_address: the node's address that other hosts see when containers connect to them; empty: its usual one.
        is_isolating: containers reach the node, but not each other.
        routed_versions: those of IP for which other hosts know the way, and see the containers' own addresses.
        direct_versions: those for which ports are published at the containers' addresses only, not at the node's.
        unprotected_versions: those for which other hosts reach every port of the containers.
        trusted_interfaces: links of the node through which they reach published ports at the containers' addresses.
        without_gateway: the versions of IP for which the node has no address there.
    """

    host_link: str = ""
    interface_prefix: str = ""
    publish_at: str = ""
    source_address: str = ""
    is_isolating: bool = False
    routed_versions: tuple[int, ...] = ()
    direct_versions: tuple[int, ...] = ()
    unprotected_versions: tuple[int, ...] = ()
    trusted_interfaces: tuple[str, ...] = ()
    without_gateway: frozenset[int] = frozenset()


def bridge_options(options: Mapping[str, str]) -> BridgeOptions:
    """Parse validated options."""
    modes = {version: options.get(mode) for version, mode in zip((4, 6), GATEWAY_MODES, strict=True)}
    without_gateway = {version for version, mode in modes.items() if mode == ISOLATED}
    if switch(options, WITHOUT_ADDRESS):
        without_gateway.add(4)
    publish_at = options.get(PUBLISH_AT, "")
    masquerades = switch(options, MASQUERADE) is not False
    return BridgeOptions(
        host_link=options.get(NAME, ""),
        interface_prefix=options.get(INTERFACE_PREFIX, ""),
        publish_at="" if publish_at == "0.0.0.0" else publish_at,  # noqa: S104 - compared, not listened on
        source_address=options.get(SOURCE, ""),
        is_isolating=switch(options, BETWEEN_CONTAINERS) is False,
        routed_versions=tuple(version for version, mode in modes.items() if mode == ROUTED or not masquerades),
        direct_versions=tuple(version for version, mode in modes.items() if mode == ROUTED),
        unprotected_versions=tuple(version for version, mode in modes.items() if mode == UNPROTECTED),
        trusted_interfaces=tuple(filter(None, options.get(TRUSTED_INTERFACES, "").split(":"))),
        without_gateway=frozenset(without_gateway),
    )


def switch(options: Mapping[str, str], name: str) -> bool | None:
    """Return an option that is on or off, None if it isn't given."""
    word = options.get(name, "").lower()
    return None if not word else word in TRUE


def check_bridge_options(options: Mapping[str, str], is_internal: bool) -> None:
    """Validate all options except for the MTU.

    Raises:
        InvalidArgument: an invalid value.
        Unimplemented: an option that isn't supported with its value.
    """
    for name, value in options.items():
        if name in FIXED and value.lower() == FIXED[name]:
            continue
        if name in SWITCHES and value.lower() not in ("", *TRUE, *FALSE):
            raise InvalidArgument(f'--opt {name}: "{value}" is neither true nor false')
        if name in GATEWAY_MODES:
            _check_gateway_mode(name, value, is_internal)
        elif name == WITHOUT_ADDRESS and value.lower() in TRUE and not is_internal:
            raise Unimplemented(f"--opt {name}={value} is supported for internal networks only: add --internal")
        elif name in ANNOUNCEMENTS:
            _check_number(name, value, *ANNOUNCEMENTS[name])
        elif name in (PUBLISH_AT, SOURCE):
            _check_address(name, value)
        elif name in (NAME, INTERFACE_PREFIX):
            _check_interface(name, value)
        elif name == TRUSTED_INTERFACES:
            _check_trusted(value)
        elif name.startswith(PREFIX) and name not in (MTU, *SWITCHES):
            raise Unimplemented(f"--opt {name}={value} is not supported for the driver bridge: omit it")


def _check_gateway_mode(name: str, value: str, is_internal: bool) -> None:
    if value in ("", TRANSLATED, UNPROTECTED, ROUTED):
        return
    if value != ISOLATED:
        raise InvalidArgument(f"--opt {name}={value}: use {TRANSLATED}, {UNPROTECTED}, {ROUTED} or {ISOLATED}")
    if not is_internal:
        raise InvalidArgument(f"--opt {name}={value} is for internal networks only: add --internal, or omit it")


def _check_trusted(value: str) -> None:
    for interface in filter(None, value.split(":")):
        if not _INTERFACE_IN_RULES.fullmatch(interface):
            raise InvalidArgument(
                f'--opt {TRUSTED_INTERFACES}: "{interface}" is no name of an interface: use up to '
                f"{MAX_INTERFACE_BYTES} letters, digits and _.@-, and separate names by colons"
            )


def _check_number(name: str, value: str, least: int, most: int) -> None:
    if not _INTEGER.fullmatch(value):
        raise InvalidArgument(f'--opt: value for option {name} "{value}" must be an integer')
    if not least <= int(value) <= most:
        raise InvalidArgument(f"--opt {name} must be in the range {least} to {most}")


def _check_address(name: str, value: str) -> None:
    try:
        ipaddress.IPv4Address(value or "0.0.0.0")  # noqa: S104 - parsed only
    except ValueError:
        raise InvalidArgument(f'--opt {name}: "{value}" is no IPv4 address') from None


def _check_interface(name: str, value: str) -> None:
    most = MAX_INTERFACE_BYTES if name == NAME else MAX_PREFIX_BYTES
    if value and (not _INTERFACE.fullmatch(value) or len(value.encode()) > most or value == "lo"):
        raise InvalidArgument(
            f'--opt {name}: "{value}" can\'t be used for an interface: use 1 to {most} characters without spaces, '
            "slashes, colons and %"
        )
