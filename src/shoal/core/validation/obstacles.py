"""What a swarm lacks for the services of a stack: permissions, free ports, drivers and devices. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from shoal.core.data.volumes.first_decision import labelled_home
from shoal.core.data.volumes.sharing import mounts_of
from shoal.core.services.constraint import may_run_on
from shoal.core.services.defaults import is_replicated, replicas_of
from shoal.core.services.drivers import drivers_of, missing_driver
from shoal.core.services.privileges import parse_privileges, powers_of
from shoal.core.settings.service import DEVICES, HOME
from shoal.core.settings.swarm import ALLOW
from shoal.core.view import SwarmView
from shoal.language.device_names import GPU_CLASS
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, obstacle


def taken_ports(view: SwarmView, specs: Sequence[ServiceSpec], removed: Collection[str]) -> Iterator[Effect]:
    """Report the ports that another service has, of the swarm or earlier in `specs`. `removed` ones don't count."""
    replaced = {spec.name for spec in specs} | set(removed)
    claims: dict[str, list[tuple[str, str]]] = {}
    for spec in (*(each.spec for each in view.services() if each.spec.name not in replaced), *specs):
        for port, mode in _published(spec):
            # ports in host mode may be shared, but a port of the routing mesh belongs to one service
            owners = (name for name, other in claims.get(port, ()) if "ingress" in (mode, other) and name != spec.name)
            if spec.name in replaced and (owner := next(owners, "")):
                text = f"port {port} is already published by service {owner}; choose another port"
                yield obstacle(name=spec.name, text=text, topic="port", detail=port)
            claims.setdefault(port, []).append((spec.name, mode))


def _published(spec: ServiceSpec) -> list[tuple[str, str]]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    return [
        (f"{port.published_port}/{port.protocol or 'tcp'}", port.publish_mode or "ingress")
        for port in ports
        if port.published_port
    ]


def missing_permissions(view: SwarmView, specs: Sequence[ServiceSpec]) -> Iterator[Effect]:
    """Report the privileges that the swarm doesn't allow, with the one command that allows them all."""
    cluster = view.cluster()
    allowed = frozenset(ALLOW.of(cluster.spec.labels)) if cluster is not None else frozenset()
    powers = [(spec, *power) for spec in specs for power in powers_of(parse_privileges(spec.labels))]
    words = ",".join(sorted(allowed.union(word for _, word, _ in powers)))
    for spec, word, label in powers:
        if word not in allowed:
            text = (
                "this swarm does not allow it (it gives containers power over their node): "
                f"shoal swarm update --allow {words}"
            )
            yield obstacle(name=spec.name, text=f"service label {label}: {text}", topic="label", detail=label)


def missing_plugins(view: SwarmView, spec: ServiceSpec) -> Iterator[Effect]:
    """Report the drivers of logs and volumes that no ready node has."""
    for kind, driver in dict.fromkeys(drivers_of(spec)):
        if text := missing_driver(view.nodes(), kind, driver):
            volumes = [
                each.source
                for each in mounts_of(spec, "volume")
                if each.volume_options
                and each.volume_options.driver_config
                and each.volume_options.driver_config.name == driver
            ]
            topic, detail = ("logging", "") if kind == "Log" else ("mount", volumes[0])
            yield obstacle(name=spec.name, text=f"{text}, or install the plugin", topic=topic, detail=detail)


def unknown_home(view: SwarmView, spec: ServiceSpec) -> Iterator[Effect]:
    """Report a label that names no node."""
    if HOME.is_set(spec.labels) and labelled_home(spec, view) is None:
        text = (
            f'service label {HOME}: there is no node "{HOME.of(spec.labels)}"; '
            "use an id or a host name from `shoal node ls`"
        )
        yield obstacle(name=spec.name, text=text, topic="label", detail=HOME.label)


def wanted_devices(specs: Iterable[ServiceSpec]) -> set[str]:
    """Return the paths of the devices that services ask for."""
    return {device.source for spec in specs for device in parse_privileges(spec.labels).devices}


def missing_devices(
    view: SwarmView, spec: ServiceSpec, devices_by_node: Mapping[str, Collection[str]]
) -> Iterator[Effect]:
    """Report the devices and GPUs that none of a service's nodes has, if all of these have named theirs."""
    requested = parse_privileges(spec.labels)
    nodes = [devices_by_node.get(node.id) for node in view.nodes() if may_run_on(spec, node)]
    if not nodes or None in nodes or (is_replicated(spec) and not replicas_of(spec)):
        return
    known = {name for names in nodes for name in names or ()}
    # a name without a vendor stands for that of any vendor
    known |= {name.partition("/")[2] for name in known if not name.startswith("/")}
    for name in (*(device.source for device in requested.devices), *requested.named_devices):
        if name in known:
            continue
        remedy = "attach it, or remove it from the file"
        if f"{GPU_CLASS}=" in name:
            remedy = (
                "describe the node's GPUs in /etc/cdi (for NVIDIA: "
                "nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml), or remove the request"
            )
        yield obstacle(
            name=spec.name,
            text=f"no node where the service may run has the device {name}: {remedy}",
            topic="label",
            detail=DEVICES.label,
        )
