"""Brings task templates and endpoints into a comparable form, in which specs for identical containers are equal.

Clients list variables, mounts and ports in varying order (the docker command keeps them in maps), and some omit
defaults that others state. Neither is a reason to replace a running task. Where the order matters (arguments, placement
preferences, lines of /etc/hosts, name servers), it is preserved.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeVar

from shoal.core.services.defaults import restart_policy
from shoal.core.services.kept_mounts import container_as_written
from shoal.core.services.port_addresses import host_mode_addresses
from shoal.core.settings.service import (
    DEFAULT_WAIT_LABEL,
    FAILOVER,
    SERVICE,
    has_default_lease,
    is_routed,
    waits_for_host,
)
from shoal.language.image_reference import has_registry
from shoal.model.base import Spec, replace
from shoal.model.containers.spec import ConfigReference, ContainerSpec, DNSConfig, SecretReference
from shoal.model.specs import (
    EndpointSpec,
    GenericResource,
    NetworkAttachmentConfig,
    Placement,
    PortConfig,
    ResourceRequirements,
    RestartPolicy,
    ServiceSpec,
    TaskSpec,
)

S = TypeVar("S", bound=Spec)
_REPLACING = [each for each in SERVICE.values() if each.replaces_tasks is True]

# An update compares every task at each step, but with few different templates, so results are cached by identity. An
# entry keeps a reference to its template, so that no other object can get the same id.
MAX_REMEMBERED = 64
_remembered: dict[int, tuple[TaskSpec, TaskSpec]] = {}


def is_same_release(one: ServiceSpec, other: ServiceSpec) -> bool:
    """Whether two specs make the same tasks: they differ at most in replicas, labels and the settings of updates."""
    placements = [comparable_placement(spec.task_template.placement) for spec in (one, other)]
    return placements[0] == placements[1] and not replaces_all_tasks(one, other)


def is_same_but_restarted(one: ServiceSpec, other: ServiceSpec) -> bool:
    """A restart or a scheduled run only counts up `force_update`, and changes no release."""
    template = replace(other.task_template, force_update=one.task_template.force_update)
    return is_same_release(one, replace(other, task_template=template))


def is_same_but_reached_otherwise(one: ServiceSpec, other: ServiceSpec) -> bool:
    """Whether two releases differ at most in their routes, published ports and networks."""
    if any(setting.of(one.labels) != setting.of(other.labels) for setting in _REPLACING):
        return False
    template = replace(other.task_template, networks=one.task_template.networks)
    return is_same_release(one, replace(one, task_template=template))


def is_same_spec(one: ServiceSpec, other: ServiceSpec) -> bool:
    """Whether two specs differ at most in registry credentials, stated defaults and the order of lists."""
    rest = replace(one, task_template=other.task_template, endpoint_spec=other.endpoint_spec)
    return rest == other and is_same_release(one, other)


def replaces_all_tasks(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether tasks of the `old` spec are outdated under the `new` one, wherever they run."""
    if comparable_endpoint(old.endpoint_spec) != comparable_endpoint(new.endpoint_spec):
        return True
    if differ_by_labels(old, new):
        return True
    was, now = comparable_template(old.task_template), comparable_template(new.task_template)
    return replace(was, placement=now.placement) != now


def differ_by_labels(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether the labels of two specs make different containers."""
    if old.labels == new.labels:
        return False
    # A task may keep a default lease while its service waits for the host: no other task starts when that runs out.
    keeps_lease = has_default_lease(old.labels) and DEFAULT_WAIT_LABEL in new.labels and waits_for_host(new.labels)
    replacing = (each for each in _REPLACING if not (keeps_lease and each is FAILOVER))
    if any(each.of(old.labels) != each.of(new.labels) for each in replacing):
        return True
    # only with routes do tasks get an address in the routing mesh
    return is_routed(old.labels) != is_routed(new.labels) or host_mode_addresses(old) != host_mode_addresses(new)


def comparable_template(template: TaskSpec) -> TaskSpec:
    """Return a template without registry credentials, with its defaults, and with lists in canonical order."""
    known = _remembered.get(id(template))
    if known is not None:
        return known[1]
    if len(_remembered) >= MAX_REMEMBERED:
        _remembered.clear()
    found = _comparable(template)
    _remembered[id(template)] = (template, found)
    return found


def _comparable(template: TaskSpec) -> TaskSpec:
    policy = restart_policy(template)
    container = template.container_spec
    return replace(
        template,
        container_spec=_container(container_as_written(container)) if container is not None else None,
        resources=_resources(template.resources),
        restart_policy=RestartPolicy(
            condition=policy.condition,
            delay=policy.delay_ns,
            max_attempts=policy.max_attempts,
            window=policy.window_ns,
        ),
        placement=comparable_placement(template.placement),
        networks=tuple(sorted(map(_network, template.networks), key=lambda network: network.target)),
    )


def comparable_placement(placement: Placement | None) -> Placement:
    """Return a placement with constraints and platforms in canonical order; None equals an empty placement."""
    if placement is None:
        return Placement()
    return replace(
        placement,
        constraints=tuple(sorted(placement.constraints)),
        platforms=tuple(sorted(placement.platforms, key=lambda platform: (platform.os, platform.architecture))),
    )


def comparable_endpoint(spec: EndpointSpec | None) -> EndpointSpec:
    """Return an endpoint with its defaults, and with ports in canonical order."""
    spec = spec or EndpointSpec()
    return replace(spec, mode=spec.mode or "vip", ports=tuple(sorted(map(_port, spec.ports), key=_port_key)))


def _port(port: PortConfig) -> PortConfig:
    return replace(port, protocol=port.protocol or "tcp", publish_mode=port.publish_mode or "ingress")


def _port_key(port: PortConfig) -> tuple[int, int, str, str, str]:
    return (port.target_port, port.published_port, port.protocol, port.publish_mode, port.name)


def _container(spec: ContainerSpec) -> ContainerSpec:
    # sorting is stable: of two entries with the same key, the one that takes effect stays last
    return replace(
        spec,
        image=_image(spec),
        pull_options=None,
        env=tuple(sorted(spec.env, key=lambda line: line.partition("=")[0])),
        groups=tuple(sorted(spec.groups)),
        mounts=tuple(sorted(spec.mounts, key=lambda mount: mount.target)),
        secrets=tuple(sorted(spec.secrets, key=_payload_key)),
        configs=tuple(sorted(spec.configs, key=_payload_key)),
        capability_add=tuple(sorted(spec.capability_add)),
        capability_drop=tuple(sorted(spec.capability_drop)),
        ulimits=tuple(sorted(spec.ulimits, key=lambda limit: limit.name)),
        privileges=_or_none(spec.privileges),
        healthcheck=_or_none(spec.healthcheck),
        dns_config=_dns(spec.dns_config),
    )


def _image(spec: ContainerSpec) -> str:
    """Return an image of the swarm with the digests chosen for it, whether or not the client has appended one."""
    chosen = spec.pull_options.images if spec.pull_options is not None else ()
    is_built = spec.pull_options is not None and spec.pull_options.is_built
    if not chosen or (has_registry(spec.image) and not is_built):
        return spec.image
    return "@".join((spec.image.partition("@")[0], *(each.digest for each in chosen)))


def _dns(config: DNSConfig | None) -> DNSConfig | None:
    return _or_none(replace(config, options=tuple(sorted(config.options)))) if config is not None else None


def _payload_key(reference: SecretReference | ConfigReference) -> tuple[str, str]:
    payload_id = reference.secret_id if isinstance(reference, SecretReference) else reference.config_id
    return (reference.file.name if reference.file is not None else "", payload_id)


def _network(network: NetworkAttachmentConfig) -> NetworkAttachmentConfig:
    return replace(network, aliases=tuple(sorted(set(network.aliases))))


def _resources(resources: ResourceRequirements | None) -> ResourceRequirements | None:
    if resources is None:
        return None
    reservations = resources.reservations
    if reservations is not None:
        reservations = replace(reservations, generic_resources=_kinds(reservations.generic_resources))
    return _or_none(replace(resources, limits=_or_none(resources.limits), reservations=_or_none(reservations)))


def _kinds(resources: Iterable[GenericResource]) -> tuple[GenericResource, ...]:
    def key(resource: GenericResource) -> str:
        return str(sorted((resource.discrete_resource_spec or resource.named_resource_spec or {}).items()))

    return tuple(sorted(resources, key=key))


def _or_none(value: S | None) -> S | None:
    """Return None for an empty value."""
    return None if value is None or value == type(value)() else value
