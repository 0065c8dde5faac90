"""A `PureSwarm` whose services, secrets and configs are written by the manager's own plans, as for a client."""

from __future__ import annotations

from collections.abc import Callable

from shoal.core.deployments.manual_changes import as_changed_by_hand
from shoal.core.services.payload_versions import at_version
from shoal.manager.control.payload_rollout import plan_late_payloads
from shoal.manager.control.payloads import Deployment, plan_payload_update
from shoal.manager.control.service_plans import (
    ServiceUpdate,
    new_service,
    previous_spec,
    updated_service,
    warnings_of_update,
)
from shoal.model.actions import Create, Replace
from shoal.model.base import replace
from shoal.model.containers.spec import ConfigReference, ContainerSpec, ReferenceFileTarget
from shoal.model.objects import Config, Service, Task
from shoal.model.specs import ConfigSpec, ReplicatedService, ServiceMode, ServiceSpec
from tests.doubles.swarm import PureSwarm

Change = Callable[[ServiceSpec], ServiceSpec]
PAGE = ConfigReference(config_id="page-id", config_name="page", file=ReferenceFileTarget(name="/page", mode=0o444))


def container_of(spec: ServiceSpec | None) -> ContainerSpec:
    assert spec is not None
    assert spec.task_template.container_spec is not None
    return spec.task_template.container_spec


def container(**changes: object) -> Change:
    return lambda spec: template(container_spec=replace(container_of(spec), **changes))(spec)


def template(**changes: object) -> Change:
    return lambda spec: replace(spec, task_template=replace(spec.task_template, **changes))


def scaled(replicas: int) -> Change:
    return lambda spec: replace(spec, mode=ServiceMode(replicated=ReplicatedService(replicas=replicas)))


def labelled(**labels: str) -> Change:
    return lambda spec: replace(spec, labels=spec.labels | labels)


def forced(spec: ServiceSpec) -> ServiceSpec:
    return template(force_update=spec.task_template.force_update + 1)(spec)


def unchanged(spec: ServiceSpec) -> ServiceSpec:
    return spec


class ReleasingSwarm(PureSwarm):
    def launch(self, spec: ServiceSpec) -> str:
        """Create a service and let it start."""
        id_ = f"s-{spec.name}"
        self.apply(Create(object=new_service(self.view, id_, spec, "", self.now_ns)))
        self.pass_seconds(60)
        return id_

    def send(self, id_: str, change: Change, *, is_run: bool = False, token: str = "") -> list[str]:
        """Update a service; return the warnings."""
        service = self.service(id_)
        asked = ServiceUpdate(
            version=service.meta.version, spec=change(service.spec), is_run=is_run, registry_auth=token
        )
        changed = updated_service(self.view, service, asked, self.now_ns)
        if not is_run:
            changed = as_changed_by_hand(self.view, service, changed, self.now_ns)
        self.apply(Replace(object=changed))
        return warnings_of_update(self.view, service, changed)

    def go_back(self, id_: str) -> None:
        service = self.service(id_)
        asked = ServiceUpdate(version=service.meta.version, spec=service.spec, rollback="previous")
        self.apply(Replace(object=updated_service(self.view, service, asked, self.now_ns)))

    def target(self, id_: str) -> ServiceSpec | None:
        return previous_spec(self.view, self.service(id_))

    def write_page(self, data: bytes, deployment: Deployment | None = None, **labels: str) -> None:
        """Create or update the config `PAGE`."""
        spec, page = ConfigSpec(name="page", data=data, labels=labels), self.view.get(Config, "page-id")
        if page is None:
            self.apply(Create(object=Config(id="page-id", spec=spec)))
        else:
            self.apply(*plan_payload_update(self.view, page, spec, deployment, self.now_ns))

    def roll_out_late(self) -> None:
        for service in self.view.all(Service):
            self.apply(*plan_late_payloads(self.view, service.id, self.now_ns).actions)

    def image_of(self, task: Task) -> str:
        return container_of(self.view.revision_of(task).spec).image

    def page_of(self, task: Task) -> bytes:
        (reference,) = container_of(self.view.revision_of(task).spec).configs
        page = at_version(self.view.get(Config, reference.config_id), reference.version)
        assert page is not None
        return page.spec.data

    def images(self, id_: str) -> list[str]:
        return sorted(map(self.image_of, self.running(id_)))

    def live(self, id_: str, seconds: int, crashing: str = "", after_seconds: int = 4) -> None:
        """Let time pass, while the tasks of the image `crashing` exit a while after their start."""
        for _ in range(seconds):
            self.pass_seconds(1)
            for task in self.running(id_):
                if self.image_of(task) == crashing and self.now_ns - task.running_since_ns >= after_seconds * 10**9:
                    self.finish(task)
        self.pass_seconds(0)
