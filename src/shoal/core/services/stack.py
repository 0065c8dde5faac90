"""The stack that a service, network, secret or config belongs to."""

from __future__ import annotations

from shoal.core.settings.service import ONE_OFF
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.containers.container import ONE_OFF_SERVICE_LABEL
from shoal.model.deployments import DEPLOYMENTS
from shoal.model.specs import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec


def stack_label(spec: ServiceSpec) -> str:
    return spec.labels.get(NAMESPACE_LABEL, "")


def stack_of(view: SwarmView, spec: ServiceSpec | NetworkSpec | SecretSpec | ConfigSpec) -> str:
    """Return the stack in an object's label. A one-off task has that of the service that it was made from."""
    if stack := spec.labels.get(NAMESPACE_LABEL):
        return stack
    container = (
        spec.task_template.container_spec if isinstance(spec, ServiceSpec) and ONE_OFF.is_set(spec.labels) else None
    )
    if container is None:
        return ""
    # before a stack's first deployment, there is no such service
    if stack := container.labels.get(NAMESPACE_LABEL):
        return stack
    origin = view.service(container.labels.get(ONE_OFF_SERVICE_LABEL, ""))
    return origin.spec.labels.get(NAMESPACE_LABEL, "") if origin else ""


def follows_compose(view: SwarmView, spec: ServiceSpec) -> bool:
    """Whether a service has the meaning that Compose gives its file. Only `shoal stack deploy` records a history."""
    stack = spec.labels.get(NAMESPACE_LABEL)
    records = view.records(DEPLOYMENTS.topic) if stack else ()
    return any(DEPLOYMENTS.key_of(each).startswith(f"{stack}/") for each in records)
