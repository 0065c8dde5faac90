"""Creates, updates and removes secrets and configs."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Literal

from shoal.core.data.backups.checks import check_repository_secret
from shoal.core.services.payload_versions import Payload
from shoal.core.validation.payload import template_driver_refusal, validate_config, validate_secret
from shoal.errors import InvalidArgument, OutOfSequence
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.manager.control.effects import refuse_ignored_password
from shoal.manager.control.notify_checks import check_notify_secret
from shoal.manager.control.payload_rollout import has_outdated_users, roll_out, with_data
from shoal.manager.control.rollback_target import check_no_update_needs
from shoal.manager.control.service_payloads import versions_of
from shoal.manager.lookup import find_object
from shoal.manager.routes.checks import check_route_secret, route_secret_ids
from shoal.model.actions import Action, Create, Remove, Replace
from shoal.model.base import Struct, replace
from shoal.model.containers.spec import ContainerSpec
from shoal.model.objects import Config, Secret, Service
from shoal.model.specs import ConfigSpec, SecretSpec
from shoal.store.store import Planned, Store
from shoal.store.view import FEW_SERVICES, View

ONLY_LABELS_AND_DATA = "only updates to Labels and Data are allowed"

Kind = Literal["secret", "config"]
# how often to plan a change again after the leader's loops have written to a service that it updates
MAX_ATTEMPTS = 20


class Deployment(Struct):
    """The services that are about to be updated: those named, and with `is_of_stack` the payload's stack."""

    service_names: Collection[str] = ()
    is_of_stack: bool = False
    # Unchanged data doesn't show that: a client that only changes a config's labels sends its data back too.
    wants_all_updated: bool = False
    # refuse a secret's new data if a database would go on with its old password
    guards_passwords: bool = False


def plan_payload_update(
    view: View, payload: Payload, spec: SecretSpec | ConfigSpec, deployment: Deployment | None, now_ns: int
) -> list[Action]:
    """Return the actions that give a secret or config the labels and data of `spec`. Raises InvalidArgument."""
    _check_drivers(payload, spec, deployment)
    is_new = spec.data not in (b"", payload.spec.data)
    if spec.data and deployment is not None and deployment.wants_all_updated:
        # as a new version, the data is no longer one that a rollback has withdrawn
        is_new |= has_outdated_users(view, payload)
    if is_new:
        check_notify_secret(view, payload, spec.data)
        check_repository_secret(view, payload, spec.data)
        check_route_secret(view, payload, spec.data)
    changed = with_data(view, payload, spec.data) if is_new else payload
    changed = replace(changed, spec=replace(changed.spec, labels=spec.labels))
    deployed = set(deployment.service_names if deployment is not None else ())
    stack = spec.labels.get(NAMESPACE_LABEL)
    if deployment is not None and deployment.is_of_stack and stack:
        deployed |= {each.spec.name for each in view.find(Service) if each.spec.labels.get(NAMESPACE_LABEL) == stack}
    actions: list[Action] = [Replace(object=changed, expected_version=payload.meta.version)]
    actions += roll_out(view, changed, deployed, now_ns, to_others=is_new)
    return actions


def _check_drivers(payload: Payload, spec: SecretSpec | ConfigSpec, deployment: Deployment | None) -> None:
    if isinstance(spec, SecretSpec) and spec.driver is not None and spec.driver.name:
        raise InvalidArgument("secret drivers are not supported: provide the secret's data")
    present, wanted = (each.templating.name if each.templating else "" for each in (payload.spec, spec))
    # `docker stack deploy` sends the whole spec, while other clients may leave out what they don't change
    is_whole = deployment is not None and deployment.is_of_stack and bool(spec.data) and NAMESPACE_LABEL in spec.labels
    if (wanted or is_whole) and (refusal := template_driver_refusal(kind_of(type(payload)), present, wanted)):
        raise InvalidArgument(refusal)


class PayloadControl:
    """Write operations on secrets and configs. Both are versioned data with labels and differ only in their types."""

    def __init__(self, store: Store, ids: Ids, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._ids = ids

    async def create(self, spec: SecretSpec | ConfigSpec, actor: str = "") -> str:
        """Create a secret or config; return its id. Raises InvalidArgument, NameConflict, Unimplemented (drivers)."""
        payload: Secret | Config
        if isinstance(spec, SecretSpec):
            validate_secret(spec)
            payload = Secret(id=self._ids.new(), spec=spec)
        else:
            validate_config(spec)
            payload = Config(id=self._ids.new(), spec=spec)
        await self._store.update(lambda _view: [Create(object=payload)], actor)
        return payload.id

    async def update(
        self,
        type_: type[Payload],
        reference: str,
        version: int,
        spec: SecretSpec | ConfigSpec,
        actor: str = "",
        deployment: Deployment | None = None,
    ) -> None:
        """Replace the labels, and the data if `spec` has new data, which is then rolled out to services using it.

        The services of a `deployment` get the data with their next update instead.

        Raises NotFound, InvalidArgument (a different name, bad data), OutOfSequence.
        """

        def change(view: View, payload: Payload) -> Sequence[Action]:
            if spec.name != payload.spec.name:
                raise InvalidArgument(ONLY_LABELS_AND_DATA)
            if deployment is not None and deployment.guards_passwords:
                refuse_ignored_password(view, spec)
            return plan_payload_update(view, payload, spec, deployment, self._clock.now_ns())

        await self._write(type_, reference, version, change, actor)

    async def _write(
        self,
        type_: type[Payload],
        reference: str,
        version: int,
        change: Callable[[View, Payload], Sequence[Action]],
        actor: str,
    ) -> None:
        """Write the result of `change` if the payload still has `version`, whatever happens to services meanwhile."""

        def find(view: View) -> Payload:
            return find_object(view, type_, kind_of(type_), reference)

        def plan(view: View) -> Sequence[Action]:
            payload = find(view)
            actions = change(view, payload)
            if payload.meta.version != version:
                raise OutOfSequence
            return actions

        if self._store.view.count(Service) > FEW_SERVICES:
            # all of them may use it
            await self._store.update_many(lambda view: Planned(plan(view), None), actor)
            return
        for attempt in range(1, MAX_ATTEMPTS + 1):
            try:
                await self._store.update(plan, actor)
                return
            except OutOfSequence:
                if attempt == MAX_ATTEMPTS or find(self._store.view).meta.version != version:
                    raise

    async def remove(self, type_: type[Payload], reference: str, actor: str = "") -> None:
        """Remove a secret or config. Raises NotFound, InvalidArgument (a service uses it)."""
        await self._store.update(lambda view: plan_payload_removal(view, type_, reference), actor)


def plan_payload_removal(view: View, type_: type[Payload], reference: str) -> Sequence[Action]:
    """Raises NotFound, InvalidArgument (something uses it)."""
    kind = kind_of(type_)
    payload = find_object(view, type_, kind, reference)
    _check_unused(view, kind, payload.id, payload.spec.name)
    check_notify_secret(view, payload, None)
    check_repository_secret(view, payload, None)
    check_route_secret(view, payload, None)
    check_no_update_needs(
        view,
        f"{kind} '{payload.spec.name}'",
        lambda spec: payload.id in (*versions_of(view, spec), *route_secret_ids(view, spec)),
    )
    return [Remove(kind=kind, id=payload.id, must_exist=True)]


def kind_of(type_: type[Secret | Config]) -> Kind:
    """Return the name of a type in the store, in routes and in messages."""
    return "secret" if type_ is Secret else "config"


def users_of(view: View, kind: Kind, id_: str) -> list[str]:
    """Return the names of the services that mount a secret or config."""
    users: list[str] = []
    for service in view.find(Service):
        container = service.spec.task_template.container_spec
        if container is not None and id_ in _referenced_ids(container, kind):
            users.append(service.spec.name)
    return users


def _check_unused(view: View, kind: Kind, id_: str, name: str) -> None:
    if users := users_of(view, kind, id_):
        plural = "s" if len(users) > 1 else ""
        raise InvalidArgument(f"{kind} '{name}' is in use by the following service{plural}: {', '.join(sorted(users))}")


def _referenced_ids(container: ContainerSpec, kind: Kind) -> tuple[str, ...]:
    if kind == "secret":
        return tuple(reference.secret_id for reference in container.secrets)
    return tuple(reference.config_id for reference in container.configs)
