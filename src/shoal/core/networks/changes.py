"""Compares a stack's network with the existing one, which can't be changed. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from shoal.core.networks.kinds import BRIDGE_DRIVER, ENCRYPTED_OPTION, OVERLAY_DRIVER, VNI_OPTION, overlay_options
from shoal.model.objects import Network
from shoal.model.specs import IPAMPool, NetworkSpec

_UNSET = "not set"


class Difference(NamedTuple):
    """`field`: as in a Compose file. `is_refused`: false if a file that was never changed can differ like this."""

    field: str
    present: str
    wanted: str
    is_refused: bool = True

    @property
    def text(self) -> str:
        return (
            f"{self.field} is {self.wanted} in the file, but {self.present} for the existing network, which can't be "
            "changed: make the file match, or give the network a new `name:` (and a free subnet, if it names one), "
            "which moves its services to a new network"
        )


def network_changes(network: Network, wanted: NetworkSpec, subnets_in_use: Collection[str]) -> list[Difference]:
    """Return where a network isn't as wanted. `wanted` has its defaults, and the encryption that the swarm adds."""
    present = network.spec
    if (present.driver, wanted.driver) == (BRIDGE_DRIVER, OVERLAY_DRIVER):
        # `docker stack deploy` takes `driver: bridge` literally
        found = [Difference("driver", present.driver, wanted.driver, is_refused=False)]
    else:
        found = [Difference("driver", present.driver or OVERLAY_DRIVER, wanted.driver), *_options(network, wanted)]
    found += (
        _switch("internal", present.internal, wanted.internal),
        _switch("attachable", present.attachable, wanted.attachable),
        _switch("enable_ipv4", present.enable_ipv4 is not False, wanted.enable_ipv4 is not False),
        _switch("enable_ipv6", present.enable_ipv6, wanted.enable_ipv6),
        *_entries("labels", present.labels, wanted.labels),
        *_entries("ipam.options", present.ipam.options, wanted.ipam.options),
        *_subnets(network, wanted, subnets_in_use),
        *_pool_settings(network, wanted),
    )
    return [each for each in found if each.present != each.wanted]


def _switch(field: str, present: bool, wanted: bool) -> Difference:
    return Difference(field, str(present).lower(), str(wanted).lower())


def _entries(field: str, present: Mapping[str, str], wanted: Mapping[str, str]) -> Iterator[Difference]:
    for key in sorted({*present, *wanted}):
        before, after = (f'"{each[key]}"' if key in each else _UNSET for each in (present, wanted))
        yield Difference(f"{field}.{key}", before, after)


def _options(network: Network, wanted: NetworkSpec) -> Iterator[Difference]:
    present, requested = dict(network.spec.options), dict(wanted.options)
    was, is_to_be = (overlay_options(each).encrypted for each in (present, requested))
    # the empty value is also what --encrypt-networks has added, and that setting may be off by now
    is_refused = present.pop(ENCRYPTED_OPTION, None) != ""
    yield _switch(f"driver_opts.{ENCRYPTED_OPTION}", was, is_to_be)._replace(is_refused=is_refused)
    requested.pop(ENCRYPTED_OPTION, None)
    # `shoal migrate` copies what Docker has filled in, such as gateways and default options, but not the VXLAN id
    is_migrated = _names_gateway(network.spec) and not _names_gateway(wanted)
    present_id = present.pop(VNI_OPTION, "") or str(network.vni)
    yield Difference(
        f"driver_opts.{VNI_OPTION}", present_id, requested.pop(VNI_OPTION, "") or present_id, not is_migrated
    )
    for each in _entries("driver_opts", present, requested):
        yield each._replace(is_refused=not is_migrated or each.wanted != _UNSET)


def _names_gateway(spec: NetworkSpec) -> bool:
    return any(pool.gateway for pool in spec.ipam.config)


def _pools(spec: NetworkSpec) -> dict[str, IPAMPool]:
    return {str(ip_network(pool.subnet)): pool for pool in spec.ipam.config if pool.subnet}


def _subnets(network: Network, wanted: NetworkSpec, subnets_in_use: Collection[str]) -> Iterator[Difference]:
    """Compare the subnets of each IP version that the file names. Where it names none, any will do."""
    for version in sorted({ip_network(each).version for each in _pools(wanted)}):
        present, requested = (
            sorted(str(each) for each in map(ip_network, subnets) if each.version == version)
            for subnets in (network.subnets or _pools(network.spec), _pools(wanted))
        )
        # `shoal migrate` chooses another subnet if Docker's is taken
        is_displaced = not network.spec.ipam.config and all(each in subnets_in_use for each in requested)
        yield Difference("ipam.config.subnet", ", ".join(present) or _UNSET, ", ".join(requested), not is_displaced)


def _pool_settings(network: Network, wanted: NetworkSpec) -> Iterator[Difference]:
    present, requested = _pools(network.spec), _pools(wanted)
    gateways = dict(zip(network.subnets, network.gateways, strict=False))
    for subnet in sorted({*present, *network.subnets}):
        before, after = present.get(subnet, IPAMPool()), requested.get(subnet, IPAMPool())
        yield Difference("ipam.config.ip_range", before.ip_range or _UNSET, after.ip_range or _UNSET)
        yield from _entries("ipam.config.aux_addresses", before.auxiliary_addresses, after.auxiliary_addresses)
        if after.gateway:
            gateway = before.gateway or gateways.get(subnet, "").partition("/")[0]
            shown = str(ip_address(gateway)) if gateway else _UNSET
            yield Difference("ipam.config.gateway", shown, str(ip_address(after.gateway)))
