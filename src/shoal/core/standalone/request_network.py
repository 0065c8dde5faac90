"""Validation of a standalone container's network mode, ports and endpoints, with Docker's messages."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable

from shoal.core.networks.endpoint_options import parse_link_options
from shoal.errors import InvalidArgument, Unimplemented
from shoal.lib.addresses import MAX_PORT
from shoal.model.base import replace
from shoal.model.containers.requests import ContainerRequest, EndpointIPAM, EndpointSettings, PortBinding
from shoal.model.containers.standalone import (
    BRIDGE,
    CONTAINER_PREFIX,
    HOST,
    NONE,
    ContainerLink,
    EndpointRequest,
    PortRequest,
)

PROTOCOLS = ("tcp", "udp", "sctp")
BUILT_IN = frozenset({BRIDGE, HOST, NONE, "default"})
# host addresses that mean every address of the node
ONE_VERSION = {"0.0.0.0": 4, "::": 6}  # noqa: S104 - compared, not listened on
ANY_ADDRESSES = ("", *ONE_VERSION)
HOST_LINK = (
    "conflicting options: host type networking can't be used with links. This would result in undefined behavior"
)
_MAC_ADDRESS = re.compile(r"[0-9a-fA-F]{2}([:-][0-9a-fA-F]{2}){5}", re.ASCII)


def parse_port(text: str) -> tuple[int, str]:
    """Parse `80/tcp` or `80` into number and protocol. Raises InvalidArgument."""
    number, slash, protocol = text.partition("/")
    protocol = protocol.lower() if slash else "tcp"
    if protocol not in PROTOCOLS:
        raise InvalidArgument(f'invalid port specification: "{text}": invalid proto: {protocol}')
    if not (number.isascii() and number.isdigit()) or not 0 < int(number) <= MAX_PORT:
        raise InvalidArgument(f'invalid port specification: "{text}": use a number from 1 to {MAX_PORT}')
    return int(number), protocol


def parse_port_key(text: str) -> tuple[int, str]:
    """Parse a port that is a key in a request's JSON. Raises InvalidArgument as Docker's decoder does."""
    number = text.partition("/")[0]
    reason = "value is empty" if not number else "invalid syntax"
    if number.isascii() and number.isdigit():
        if 0 < int(number) <= MAX_PORT:
            return parse_port(text)
        reason = "value out of range"
    raise InvalidArgument(f"invalid JSON: invalid port '{number}': {reason}; use a number from 1 to {MAX_PORT}")


def published_ports(bindings: dict[str, tuple[PortBinding, ...]]) -> tuple[PortRequest, ...]:
    """Return the ports to publish. Raises InvalidArgument, or Unimplemented for SCTP on a single IPv6 address."""
    found: list[PortRequest] = []
    for text, wanted in bindings.items():
        target, protocol = parse_port_key(text)
        found += (
            PortRequest(
                protocol=protocol,
                target_port=target,
                published_port=first,
                last_port=last,
                host_address=_host_address(text, binding.host_ip),
                host_ip=binding.host_ip,
                ip_version=ONE_VERSION.get(binding.host_ip, 0),
            )
            for binding in wanted or (PortBinding(),)
            for first, last in (_host_ports(binding),)
        )
    # the same binding for IPv4 and IPv6 is a single port here
    merged: dict[PortRequest, PortRequest] = {}
    for port in found:
        key = replace(port, host_ip="", ip_version=0)
        first = merged.get(key, port)
        merged[key] = first if first.ip_version == port.ip_version else replace(first, ip_version=0)
    return tuple(merged.values())


def _host_address(port: str, text: str) -> str:
    if text in ANY_ADDRESSES:
        return ""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        raise InvalidArgument(f"--publish {port}: invalid IP address: {text}") from None
    if address.version == 6 and port.lower().endswith("/sctp"):
        raise Unimplemented(f"--publish {port}: SCTP is published on IPv4 only: omit the address {text}")
    return str(address)


def _host_ports(binding: PortBinding) -> tuple[int, int]:
    """Return the requested host port and the end of its range; 0 for none."""
    text = binding.host_port
    if not text:
        return 0, 0
    first, dash, last = text.partition("-")
    numbers = [int(part) for part in (first, last if dash else first) if part.isascii() and part.isdigit()]
    if len(numbers) < 2 or numbers[1] > MAX_PORT or numbers[0] > numbers[1]:
        raise InvalidArgument(f'invalid port specification: "{text}"')
    return numbers[0], numbers[1] if dash else 0


def network_mode(request: ContainerRequest) -> str:
    """Return a container's network mode in canonical form. Raises InvalidArgument, Unimplemented."""
    mode = NONE if request.network_disabled else request.host_config.network_mode
    if mode in ("", "default"):
        mode = BRIDGE
    if mode in (CONTAINER_PREFIX, CONTAINER_PREFIX.removesuffix(":")):
        raise InvalidArgument("invalid network mode: invalid container format container:<name|id>")
    if mode.startswith(CONTAINER_PREFIX):
        _check_shared(request)
    if mode == NONE and request.host_config.port_bindings:
        raise InvalidArgument("--publish: ports cannot be published without a network: remove them")
    return mode


def _check_shared(request: ContainerRequest) -> None:
    host = request.host_config
    conflicts: tuple[tuple[object, str], ...] = (
        (request.hostname, "hostname and the network mode"),
        (host.links, "container type network can't be used with links. This would result in undefined behavior"),
        (host.dns, "dns and the network mode"),
        (host.extra_hosts, "custom host-to-IP mapping and the network mode"),
        (request.mac_address, "mac-address and the network mode"),
        (host.port_bindings or host.publish_all_ports, "port publishing and the container type network mode"),
        (request.exposed_ports, "port exposing and the container type network mode"),
    )
    for value, text in conflicts:
        if value:
            raise InvalidArgument(f"conflicting options: {text}")


def endpoint_request(network: str, settings: EndpointSettings, field: str) -> EndpointRequest:
    """Return the endpoint that a container requests on a swarm network. Errors name the offending field."""
    ipam = settings.ipam_config
    wanted = [address for address in (ipam.ipv4_address, ipam.ipv6_address) if address] if ipam else []
    link_local = ipam.link_local_ips if ipam else ()
    for address in (*wanted, *link_local):
        try:
            ipaddress.ip_address(address)
        except ValueError:
            raise InvalidArgument(
                f"{field}: invalid IP address: {address}: unable to parse IP (--ip, --ip6, --link-local-ip)"
            ) from None
    if ipam and ":" in ipam.ipv4_address:
        raise InvalidArgument(f"{field}: invalid IPv4 address: {ipam.ipv4_address}: give it with --ip6")
    if (
        ipam
        and ipam.ipv6_address
        and (":" not in ipam.ipv6_address or ipaddress.IPv6Address(ipam.ipv6_address).ipv4_mapped)
    ):
        raise InvalidArgument(f"{field}: invalid IPv6 address: {ipam.ipv6_address}: give IPv4 with --ip")
    for address in link_local:
        if not ipaddress.ip_address(address).is_link_local:
            raise InvalidArgument(
                f"{field}: invalid link-local IP address: {address}: "
                "give --link-local-ip one of 169.254.0.0/16 or fe80::/64"
            )
    for link in settings.links:
        parse_link(link)
    return EndpointRequest(
        network=network,
        aliases=_words(settings.aliases, field),
        addresses=tuple(wanted),
        driver_options=settings.driver_opts,
        link=replace(
            parse_link_options(settings.driver_opts, f"{field}: driver-opt"),
            mac_address=parse_mac_address(settings.mac_address),
            link_local_addresses=link_local,
        ),
        priority=settings.gw_priority,
        links=settings.links,
    )


def parse_mac_address(text: str) -> str:
    """Return a MAC address with colons and in lower case, empty if there is none. Raises InvalidArgument."""
    if text and _MAC_ADDRESS.fullmatch(text) is None:
        raise InvalidArgument(f"invalid MAC address: address {text}: invalid MAC address")
    return text.lower().replace("-", ":")


def parse_link(text: str) -> tuple[str, str]:
    """Return the container and the alias of `--link CONTAINER[:ALIAS]`. Raises InvalidArgument."""
    if not text:
        raise InvalidArgument("invalid empty string for links: use --link CONTAINER:ALIAS")
    parts = text.split(":")
    if len(parts) > 2 or not parts[0]:
        raise InvalidArgument(f"bad format for links: {text}: use --link CONTAINER:ALIAS")
    # inspect shows them as /web:/client/alias
    name = parts[0].removeprefix("/")
    return name, parts[-1].rpartition("/")[2] or name


def requested_links(request: ContainerRequest, mode: str) -> tuple[ContainerLink, ...]:
    """Return a container's links on the predefined bridge. Raises InvalidArgument."""
    links = request.host_config.links
    if links and mode == HOST:
        raise InvalidArgument(HOST_LINK)
    parsed = tuple(parse_link(text) for text in links)
    return tuple(ContainerLink(name=name, alias=alias) for name, alias in parsed) if mode == BRIDGE else ()


def refuse_user_defined_settings(aliases: Iterable[str], addresses: Iterable[str], where: str = "") -> None:
    """Reject settings that predefined networks don't have. Raises InvalidArgument with Docker's message."""
    if tuple(aliases):
        text = "network-scoped aliases are only supported for user-defined networks"
        raise InvalidArgument(f"{where}{text}")
    if tuple(addresses):
        raise InvalidArgument(f"{where}user-specified IP address is supported on user-defined networks only")


def _words(aliases: Iterable[str], field: str) -> tuple[str, ...]:
    for alias in aliases:
        if not alias or len(alias) > 253 or any(letter.isspace() for letter in alias):
            raise InvalidArgument(f'{field}: invalid alias "{alias}": give --network-alias a host name')
    return tuple(dict.fromkeys(aliases))


def bridge_request(request: ContainerRequest, mode: str) -> EndpointRequest:
    """Return a container's endpoint on the predefined network of its mode: the bridge, or `host` or `none`.

    Raises the same errors as `endpoint_request`.
    """
    given = request.networking_config.endpoints_config
    name = next((name for name in (BRIDGE, "default") if name in given), BRIDGE)
    settings = given.get(name, EndpointSettings())
    network = mode if mode in (HOST, NONE) else BRIDGE
    endpoint = endpoint_request(network, settings, f"--network {name}")
    return _with_mac_address(endpoint, request) if mode == BRIDGE else endpoint


def names_bridge(request: ContainerRequest) -> bool:
    """Tell whether a request has settings for the predefined bridge."""
    return not {BRIDGE, "default"}.isdisjoint(request.networking_config.endpoints_config)


def _with_mac_address(endpoint: EndpointRequest, request: ContainerRequest) -> EndpointRequest:
    """Return the endpoint on a container's main network with the MAC address that was requested for the container."""
    wanted, own = parse_mac_address(request.mac_address), endpoint.link.mac_address
    if wanted and own and wanted != own:
        raise InvalidArgument(
            "the container-wide MAC address must match the endpoint-specific MAC address for the main network, or be "
            "left empty"
        )
    return replace(endpoint, link=replace(endpoint.link, mac_address=own or wanted))


def endpoint_requests(request: ContainerRequest, mode: str) -> tuple[EndpointRequest, ...]:
    """Return a container's endpoints on swarm networks, that of its network mode first.

    Raises like `endpoint_request`.
    """
    given = request.networking_config.endpoints_config
    found = {}
    for name, settings in given.items():
        field = f"--network {name}"
        if name in BUILT_IN:
            ipam = settings.ipam_config or EndpointIPAM()
            addresses = filter(None, (ipam.ipv4_address, ipam.ipv6_address))
            refuse_user_defined_settings(settings.aliases, addresses, f"{field}: ")
            if name in (HOST, NONE) and (settings.driver_opts or settings.gw_priority):
                raise InvalidArgument(f"{field}: no interface to apply options to: omit driver-opt and gw-priority")
            continue
        # Portainer's form names the network mode here, whatever it is
        if not (name == mode and mode.startswith(CONTAINER_PREFIX)):
            found[name] = endpoint_request(name, settings, field)
    if mode.startswith(CONTAINER_PREFIX) or mode in BUILT_IN:
        if found and mode != BRIDGE:
            raise InvalidArgument(f"--network: networks can't be combined with network mode {mode}: omit one")
        return tuple(found.values())
    main = _with_mac_address(found.pop(mode, EndpointRequest(network=mode)), request)
    # the docker command sends the links of a user-defined network in both places, other clients in one
    return (replace(main, links=tuple(dict.fromkeys((*main.links, *request.host_config.links)))), *found.values())
