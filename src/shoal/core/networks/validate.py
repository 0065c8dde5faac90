"""Validation and defaults of a NetworkSpec."""

from __future__ import annotations

import ipaddress

from shoal.core.containers.names import validate_dns_name
from shoal.core.networks.bridge_options import check_bridge_options
from shoal.core.networks.kinds import (
    BRIDGE_DRIVER,
    DEFAULT_IPAM,
    GATEWAY_NAME,
    IPVLAN_DRIVER,
    IPVLAN_FLAG_OPTION,
    IPVLAN_FLAGS,
    IPVLAN_MODE_OPTION,
    IPVLAN_MODES,
    MACVLAN_DRIVER,
    MACVLAN_MODE_OPTION,
    MACVLAN_MODES,
    MTU_OPTION,
    NO_DRIVER,
    NO_IPAM,
    OVERLAY_DRIVER,
    PARENT_OPTION,
    RESERVED_NAMES,
    has_own_addresses,
    is_plugin,
    local_options,
    overlay_options,
)
from shoal.errors import Forbidden, InvalidArgument, NotFound, Unimplemented
from shoal.model.base import replace
from shoal.model.specs import IPAMPool, NetworkSpec

CONFIG = "invalid network config:\n"
MAX_VNI = 2**24 - 1
# IPv6 needs 1280, and no path supports more than this
MTU_LEAST_BYTES = 576
MAX_MTU_BYTES = 65_485
LONGEST_IPV4_PREFIX = 29
# on one node nobody else takes addresses: two are enough
LONGEST_LOCAL_PREFIX = 31
CONFIG_ONLY_FIELDS = (
    "configuration network can only contain network specific fields. Network operator fields like "
    "[ ingress | internal | attachable | scope ] are not supported."
)
# options of docker_gwbridge that describe what is done anyway
GATEWAY_OPTIONS = {
    "com.docker.network.bridge.enable_ip_masquerade": "true",
    "com.docker.network.bridge.host_binding_ipv4": "0.0.0.0",  # noqa: S104 - the value Docker's client sends
    "com.docker.network.bridge.name": GATEWAY_NAME,
    "com.docker.network.bridge.enable_icc": "false",
}
# the options of drivers on a link of the host that are one of several words, the default first
LINK_CHOICES: dict[str, dict[str, tuple[str, ...]]] = {
    MACVLAN_DRIVER: {MACVLAN_MODE_OPTION: MACVLAN_MODES},
    IPVLAN_DRIVER: {IPVLAN_MODE_OPTION: IPVLAN_MODES, IPVLAN_FLAG_OPTION: IPVLAN_FLAGS},
}
IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network


def prepare_network(spec: NetworkSpec) -> NetworkSpec:
    """Return `spec` in the form in which it is stored.

    Raises:
        Forbidden: the name is reserved for a predefined network.
        InvalidArgument: an invalid name, subnet, range, gateway or option, or a contradiction between them.
        NotFound: an unknown driver; Docker's message for a missing plugin.
        Unimplemented: an IPAM plugin.
    """
    _check_name(spec)
    validate_dns_name(spec.name)
    if spec.name == GATEWAY_NAME:
        raise Forbidden(f"operation is not permitted on predefined {spec.name} network")
    driver = spec.driver or OVERLAY_DRIVER
    config_from = spec.config_from if spec.config_from is not None and spec.config_from.network else None
    spec = replace(spec, driver=driver, scope="swarm", config_from=config_from)
    if not has_own_addresses(spec):
        raise Unimplemented(f'IPAM driver "{spec.ipam.driver}" is not supported in swarm mode: omit --ipam-driver')
    _check_addresses(spec)
    if is_plugin(driver):
        raise NotFound(f'plugin "{driver}" not found')
    if spec.config_only:
        raise InvalidArgument(f"{CONFIG_ONLY_FIELDS}; omit --scope")
    if driver != OVERLAY_DRIVER:
        return _prepare_node_local(spec)
    _check_overlay(spec)
    return replace(spec, ipam=replace(spec.ipam, driver=DEFAULT_IPAM))


def prepare_local_network(spec: NetworkSpec) -> NetworkSpec:
    """Return the spec of a node-local network as it is stored. Any unknown driver may be a plugin.

    Raises the same errors as `prepare_network`.
    """
    _check_name(spec)
    driver = spec.driver or BRIDGE_DRIVER
    config_from = spec.config_from if spec.config_from is not None and spec.config_from.network else None
    if spec.config_only and not has_own_addresses(spec):
        raise Unimplemented("--ipam-driver is not supported for configuration networks: omit it, or --config-only")
    if spec.ipam.driver == NO_IPAM and (not is_plugin(driver) or any(pool.subnet for pool in spec.ipam.config)):
        raise InvalidArgument(
            f"--ipam-driver {NO_IPAM} leaves addresses to a plugin: name it with -d, and omit --subnet"
        )
    if spec.ingress and not spec.config_only:
        raise InvalidArgument("--ingress: only a swarm network (-d overlay) can be the ingress network")
    _check_addresses(spec, LONGEST_LOCAL_PREFIX)
    # as in Docker, IPv4 comes first
    pools = tuple(sorted(spec.ipam.config, key=lambda pool: ":" in pool.subnet))
    ipam = replace(spec.ipam, driver=spec.ipam.driver or DEFAULT_IPAM, config=pools)
    spec = replace(spec, driver=driver, config_from=config_from, ipam=ipam)
    if spec.config_only:
        if spec.ingress or spec.internal or spec.attachable or spec.scope:
            raise InvalidArgument(CONFIG_ONLY_FIELDS)
        if config_from is not None:
            raise InvalidArgument(
                "--config-from: a configuration network cannot depend on another configuration network"
            )
        return replace(spec, driver=NO_DRIVER, scope="local")
    return replace(_prepare_node_local(spec), scope="local")


def _prepare_node_local(spec: NetworkSpec) -> NetworkSpec:
    """Validate the spec of a node-local network by itself; the node adds and checks what comes from another network."""
    if spec.ingress:
        raise InvalidArgument("--ingress: only an overlay network (-d overlay) can be the ingress network")
    spec = replace(spec, ipam=replace(spec.ipam, driver=spec.ipam.driver or DEFAULT_IPAM))
    if spec.config_from is None:
        check_local_network(spec)
        return spec
    check_local_driver(spec)
    if spec.options:
        raise Forbidden("network driver options are not supported if the network depends on a configuration network")
    if spec.labels or spec.enable_ipv6 or spec.ipam.config or spec.ipam.options or not has_own_addresses(spec):
        raise Forbidden(
            "user specified configurations are not supported if the network depends on a configuration network: "
            f"subnets, --ipv6 and labels come from {spec.config_from.network}"
        )
    return spec


def check_local_driver(spec: NetworkSpec) -> None:
    """Reject unsupported drivers of node-local networks. Raises Forbidden (only one instance)."""
    if spec.driver in ("host", NO_DRIVER):
        raise Forbidden(f'only one instance of "{spec.driver}" network is allowed')


def check_local_network(spec: NetworkSpec) -> None:
    """Validate a node-local network, including what comes from another network.

    Raises:
        Forbidden, Unimplemented: an unsupported driver or option.
        InvalidArgument: an invalid option.
    """
    check_local_driver(spec)
    if spec.enable_ipv4 is False and spec.driver == BRIDGE_DRIVER and not spec.enable_ipv6:
        raise InvalidArgument("IPv4 or IPv6 must be enabled: leave out --ipv4=false, or add --ipv6")
    if spec.name == GATEWAY_NAME:
        _check_gateway_network(spec)
        return
    if is_plugin(spec.driver):
        return
    choices = LINK_CHOICES.get(spec.driver, {})
    for option, value in spec.options.items():
        is_known = option in (PARENT_OPTION, *choices) if choices else not _is_of_link(option)
        if not is_known and option != MTU_OPTION:
            raise Unimplemented(f"--opt {option}={value} is not supported for the driver {spec.driver}: omit it")
    if spec.driver == BRIDGE_DRIVER:
        check_bridge_options(spec.options, spec.internal)
    try:
        options = local_options(spec)
    except ValueError as error:
        raise InvalidArgument(f"--opt: {error}") from None
    if options.parent == "lo":
        raise InvalidArgument(f"--opt: loopback interface is not a valid {spec.driver} parent link")
    for option, words in choices.items():
        value = spec.options.get(option, "")
        if value not in ("", *words):
            kind = option.partition("_")[2]
            raise InvalidArgument(
                f"--opt: requested {spec.driver} {kind} '{value}' is not valid, '{words[0]}' {kind} is the "
                f"{spec.driver} driver default; it is one of {', '.join(words)}"
            )


def _check_gateway_network(spec: NetworkSpec) -> None:
    """Validate the settings of the network that gives containers egress. Raises Unimplemented, naming the field."""
    refused = (
        ("--driver", spec.driver != BRIDGE_DRIVER),
        ("--ipam-driver", not has_own_addresses(spec)),
        ("--ipv4=false", spec.enable_ipv4 is False),
        ("--ipv6", spec.enable_ipv6),
        ("--internal", spec.internal),
        ("more than one --subnet", len(spec.ipam.config) > 1),
    )
    for field, is_requested in refused:
        if is_requested:
            raise Unimplemented(f"{field} of {GATEWAY_NAME} is not supported: omit it")
    for option, value in spec.options.items():
        if GATEWAY_OPTIONS.get(option) != value.lower() and option != MTU_OPTION:
            raise Unimplemented(f"--opt {option}={value} of {GATEWAY_NAME} is not supported: omit it")
    try:
        mtu_bytes = local_options(spec).mtu_bytes
    except ValueError as error:
        raise InvalidArgument(f"--opt: {error}") from None
    if mtu_bytes and not MTU_LEAST_BYTES <= mtu_bytes <= MAX_MTU_BYTES:
        raise InvalidArgument(f"--opt: the MTU must be from {MTU_LEAST_BYTES} to {MAX_MTU_BYTES}")


def _is_of_link(option: str) -> bool:
    """Tell whether an option is for networks on a link of the host."""
    return option == PARENT_OPTION or any(option in choices for choices in LINK_CHOICES.values())


def _check_name(spec: NetworkSpec) -> None:
    if spec.name in RESERVED_NAMES:
        raise Forbidden(f"operation is not permitted on predefined {spec.name} network")
    if not spec.name.strip():
        raise InvalidArgument("invalid name: name is empty")


def _check_addresses(spec: NetworkSpec, longest_prefix: int = LONGEST_IPV4_PREFIX) -> None:
    for pool in spec.ipam.config:
        _check_pool(pool, longest_prefix)
    _refuse_overlaps(spec)


def _check_overlay(spec: NetworkSpec) -> None:
    if spec.config_from is not None:
        raise InvalidArgument("--config-from: overlay networks can't use the configuration of another network")
    if spec.ingress and spec.attachable:
        raise InvalidArgument("--attachable: the ingress network cannot be attachable")
    if spec.ingress and spec.internal:
        raise InvalidArgument("--internal: the ingress network cannot be internal")
    if spec.enable_ipv4 is False:
        raise InvalidArgument("IPv4 cannot be disabled in a Swarm scoped network: add --ipv6 to have both")
    if any(network_of(pool).version == 6 for pool in spec.ipam.config) and not spec.enable_ipv6:
        raise InvalidArgument("an IPv6 --subnet needs --ipv6")
    try:
        options = overlay_options(spec.options)
    except ValueError as error:
        raise InvalidArgument(f"--opt: {error}") from None
    if any(not 1 <= vni <= MAX_VNI for vni in options.vnis):
        raise InvalidArgument(f"--opt: a VXLAN id must be from 1 to {MAX_VNI}")
    if options.mtu_bytes and not MTU_LEAST_BYTES <= options.mtu_bytes <= MAX_MTU_BYTES:
        raise InvalidArgument(f"--opt: the MTU must be from {MTU_LEAST_BYTES} to {MAX_MTU_BYTES}")
    if spec.enable_ipv6 and 0 < options.mtu_bytes < 1280:
        raise InvalidArgument("--opt: IPv6 needs an MTU of at least 1280")


def _check_pool(pool: IPAMPool, longest_prefix: int) -> None:
    if not pool.subnet:
        if pool.gateway or pool.ip_range or pool.auxiliary_addresses:
            raise InvalidArgument("a range, a gateway or reserved addresses need a subnet: add --subnet")
        return
    subnet = network_of(pool)
    if subnet.version == 4 and subnet.prefixlen > longest_prefix:
        raise InvalidArgument(f"--subnet {pool.subnet} is too small: the mask may be at most {longest_prefix}")
    if pool.ip_range:
        try:
            inner = ipaddress.ip_network(pool.ip_range)
        except ValueError:
            raise InvalidArgument(f'invalid --ip-range "{pool.ip_range}": use CIDR notation') from None
        if inner.version != subnet.version or not inner.subnet_of(subnet):  # type: ignore[arg-type]
            raise InvalidArgument(f"--ip-range: no matching subnet for range {pool.ip_range}")
    addresses = {
        "gateway": pool.gateway,
        **{f"aux-address {name}": at for name, at in pool.auxiliary_addresses.items()},
    }
    for word, text in addresses.items():
        if text:
            _check_within(subnet, word, text)


def _check_within(subnet: IPNetwork, word: str, text: str) -> None:
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        raise InvalidArgument(f'invalid --{word} "{text}": not an IP address') from None
    if address not in subnet or (address == subnet.network_address and subnet.num_addresses > 2):
        raise InvalidArgument(f"no matching subnet for --{word} {text}: it is not within {subnet}")


def network_of(pool: IPAMPool) -> IPNetwork:
    """Return a pool's subnet. Raises InvalidArgument if it is invalid."""
    try:
        return ipaddress.ip_network(pool.subnet)
    except ValueError:
        try:
            meant = ipaddress.ip_network(pool.subnet, strict=False)
        except ValueError:
            raise InvalidArgument(f"{CONFIG}invalid subnet {pool.subnet}: invalid CIDR block notation") from None
        raise InvalidArgument(f"{CONFIG}invalid subnet {pool.subnet}: it should be {meant}") from None


def _refuse_overlaps(spec: NetworkSpec) -> None:
    subnets = [network_of(pool) for pool in spec.ipam.config if pool.subnet]
    for index, first in enumerate(subnets):
        for second in subnets[index + 1 :]:
            if first.version == second.version and first.overlaps(second):
                raise InvalidArgument(f"--subnet: the subnets {first} and {second} of the network overlap")
