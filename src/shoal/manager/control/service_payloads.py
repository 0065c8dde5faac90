"""The secrets and configs of a service: whether they exist, and which versions of their data it uses."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.services.payload_versions import has_version, pinned, version_to_use
from shoal.errors import InvalidArgument
from shoal.model.base import Struct, replace
from shoal.model.objects import Config, Secret
from shoal.model.specs import ServiceSpec
from shoal.store.view import View


class PayloadUse(Struct):
    """A reference to a secret or config. `payload` is None if none has that id and name."""

    kind: str
    id: str
    name: str
    version: int
    payload: Secret | Config | None


def uses_of(view: View, spec: ServiceSpec) -> Iterator[PayloadUse]:
    """Yield the references of a spec to secrets and configs."""
    container = spec.task_template.container_spec
    if container is None:
        return
    for secret in container.secrets:
        yield _use("secret", secret.secret_id, secret.secret_name, secret.version, view.get(Secret, secret.secret_id))
    for config in container.configs:
        yield _use("config", config.config_id, config.config_name, config.version, view.get(Config, config.config_id))


def _use(kind: str, id_: str, name: str, version: int, found: Secret | Config | None) -> PayloadUse:
    payload = found if found is not None and found.spec.name == name else None
    return PayloadUse(kind=kind, id=id_, name=name, version=version, payload=payload)


def check_payloads(view: View, spec: ServiceSpec) -> None:
    """Check that all referenced secrets and configs exist with the given id and name. Raises InvalidArgument."""
    for kind in ("secret", "config"):
        missing = [use.name for use in uses_of(view, spec) if use.kind == kind and use.payload is None]
        if missing:
            plural = "s" if len(missing) > 1 else ""
            raise InvalidArgument(f"{kind}{plural} not found: {', '.join(missing)}")


def check_versions(view: View, spec: ServiceSpec) -> None:
    """Check that the data to which a stored spec refers is still there. Raises InvalidArgument."""
    for use in uses_of(view, spec):
        if use.payload is not None and not has_version(use.payload, use.version):
            raise InvalidArgument(f"{use.kind} {use.name} no longer has the data of that time")


def versions_of(view: View, spec: ServiceSpec | None) -> dict[str, int]:
    """Return the versions of data that a spec uses, by the ids of secrets and configs."""
    return {use.id: use.version for use in uses_of(view, spec)} if spec is not None else {}


def current_versions(view: View, spec: ServiceSpec, before: ServiceSpec | None = None) -> dict[str, int]:
    """Return versions with the current data for a spec's secrets and configs: those used `before`, if they have it."""
    used = versions_of(view, before)
    return {
        use.id: version_to_use(use.payload, used.get(use.id)) for use in uses_of(view, spec) if use.payload is not None
    }


def with_versions(spec: ServiceSpec, versions: dict[str, int]) -> ServiceSpec:
    """Return a spec that uses these versions of data."""
    template = spec.task_template
    if template.container_spec is None:
        return spec
    return replace(spec, task_template=replace(template, container_spec=pinned(template.container_spec, versions)))


def outdated_uses(view: View, spec: ServiceSpec) -> list[PayloadUse]:
    """Return the references of a spec to data that has been replaced since."""
    current = current_versions(view, spec, spec)
    return [use for use in uses_of(view, spec) if current.get(use.id, use.version) != use.version]


def with_payload_ids(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Fill in the ids of secrets and configs by their names. A client can't know them before these exist."""
    container = spec.task_template.container_spec
    if container is None:
        return spec

    def id_of(kind: type[Secret | Config], name: str) -> str:
        found = view.by_name(kind, name)
        return found.id if found is not None else ""

    container = replace(
        container,
        secrets=tuple(replace(each, secret_id=id_of(Secret, each.secret_name)) for each in container.secrets),
        configs=tuple(replace(each, config_id=id_of(Config, each.config_name)) for each in container.configs),
    )
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
