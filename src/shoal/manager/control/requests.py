"""The operations that clients perform on services, nodes and the swarm itself.

Secrets and configs are in payloads.py, networks in networks.py. Every write is a plan that is validated again when it
is applied. Nothing here depends on HTTP: the API calls these methods.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

import structlog

from shoal.core.data.backups.checks import check_swarm_backups
from shoal.core.data.backups.recipe_keys import check_worker
from shoal.core.data.volumes.only_copies import loss_by_removal
from shoal.core.data.volumes.relative_folders import plan_folder_record
from shoal.core.data.volumes.shared.default_protection import with_default_protection
from shoal.core.data.volumes.shared.lost_writers import obstacle_to_removal
from shoal.core.data.volumes.unreported_storage import plan_volumes_of_removed_node
from shoal.core.data.volumes.writers import as_deployed
from shoal.core.migrate.adoption import plan_adoption
from shoal.core.networks.aliases import plan_late_aliases
from shoal.core.networks.encryption import check_setting
from shoal.core.networks.keys import order_rotation
from shoal.core.one_off import next_release_spec, one_off_spec, origin_in_stack
from shoal.core.services.names import RANDOM_BYTES_NEEDED, make_service_name
from shoal.core.validation.node import prepare_node
from shoal.core.validation.service import prepare_service
from shoal.core.validation.swarm import prepare_cluster
from shoal.errors import InvalidArgument, OutOfSequence
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.manager.control.effects import plan_password_records
from shoal.manager.control.networks import NetworkControl
from shoal.manager.control.notify_checks import check_notify_labels
from shoal.manager.control.payloads import PayloadControl
from shoal.manager.control.service_changes import requested_return, requested_update
from shoal.manager.control.service_images import auth_to_keep, check_has_image
from shoal.manager.control.service_payloads import with_payload_ids
from shoal.manager.control.service_plans import (
    ServiceUpdate,
    new_service,
    promotion_of,
)
from shoal.manager.control.traefik_switch import switch_traefik_labels
from shoal.manager.group.root_change import Signer
from shoal.manager.lookup import find_node, find_service, require_cluster
from shoal.manager.rebalance import order_rebalancing
from shoal.manager.routes.dns_account import check_dns_setting
from shoal.model.actions import Action, Create, PatchNode, Remove, Replace
from shoal.model.base import Struct, replace
from shoal.model.migrate import Adoption
from shoal.model.node_port import JoinTokens
from shoal.model.objects import Cluster, ManagerStatus, Network, Node, RootCA, Service
from shoal.model.requests import RunRequest, StackRunRequest
from shoal.model.specs import ClusterSpec, NodeSpec, ServiceSpec
from shoal.model.states import NodeState, Role
from shoal.store.store import Planned, Store
from shoal.store.view import View

T = TypeVar("T")
_log = structlog.get_logger(__name__)

MakeJoinToken = Callable[[RootCA], str]
MakeUnlockKey = Callable[[], str]
NAME_ATTEMPTS = 20


class Rotation(Struct):
    """Selects the secrets of the swarm to replace."""

    worker_token: bool = False
    manager_token: bool = False
    unlock_key: bool = False
    network_keys: bool = False


class Control:
    """The write operations of a manager.

    Args:
        store: the replicated store.
        ids: generates ids and random bytes.
        clock: for timestamps stored in objects, such as the start of a rollback.
        make_join_token: generates a join token for a root, in Docker's format.
        make_unlock_key: generates an unlock key.
        signer: checks changes to the swarm's certificate authority.
    """

    def __init__(
        self,
        store: Store,
        ids: Ids,
        clock: Clock,
        *,
        make_join_token: MakeJoinToken,
        make_unlock_key: MakeUnlockKey,
        signer: Signer,
    ) -> None:
        self._store = store
        self._ids = ids
        self._clock = clock
        self._make_join_token = make_join_token
        self._make_unlock_key = make_unlock_key
        self._signer = signer
        self.payloads = PayloadControl(store, ids, clock)
        self.networks = NetworkControl(store, ids)

    # -- services

    async def create_service(
        self, spec: ServiceSpec, registry_auth: str = "", actor: str = "", deployment_id: str = ""
    ) -> str:
        """Create a service and return its id.

        Args:
            spec: the client's spec; a service without a name gets a random one.
            registry_auth: the X-Registry-Auth header; used to pull the image and never returned to clients.
            actor: the caller, for events.
            deployment_id: the same for all services that one command writes.

        Raises:
            InvalidArgument: invalid spec, or a published port is in use.
            NameConflict: the name is in use.
            NotFound: an unknown network.
            Unimplemented: the spec uses an unsupported feature.
        """
        service_id = self._ids.new()

        def plan(view: View) -> Planned[str]:
            named = spec if spec.name else replace(spec, name=self._free_name(view))
            named = with_default_protection(view, named)
            service = new_service(view, service_id, named, registry_auth, self._clock.now_ns(), deployment_id)
            check_has_image(view, service.spec)
            return Planned([Create(object=as_deployed(view, service, deployment_id))], service.spec.name)

        name = await self._store.update(plan, actor)
        _log.info("service created", service_id=service_id, name=name, actor=actor)
        return service_id

    async def run_one_off(self, reference: str, request: RunRequest, actor: str = "") -> tuple[Service, list[str]]:
        """Create a one-off task from a service; return it with warnings. Raises like `create_service`."""
        if not request.args or request.entrypoint == "":
            raise InvalidArgument("name the command to run; to bypass the entrypoint, use --entrypoint env")
        service_id = self._ids.new()

        def plan(view: View) -> Planned[tuple[Service, list[str]]]:
            spec, warnings = one_off_spec(view, find_service(view, reference), request, service_id)
            service = new_service(view, service_id, spec, "", self._clock.now_ns())
            # with the image and the secrets that the service has, which after a rollback are not the latest
            service = replace(service, spec=replace(service.spec, task_template=spec.task_template))
            return Planned([Create(object=service)], (service, warnings))

        return await self._store.update(plan, actor)

    async def run_next_release(
        self, stack: str, request: StackRunRequest, registry_auth: str, actor: str
    ) -> tuple[Service, list[str]]:
        """Like `run_one_off`, from a spec that is not deployed yet."""
        service_id = self._ids.new()
        prepared = prepare_service(with_payload_ids(self._store.view, request.spec))

        def plan(view: View) -> Planned[tuple[Service, list[str]]]:
            origin = origin_in_stack(view, stack, prepared, service_id)
            spec, warnings = next_release_spec(view, origin, prepared, request, service_id)
            kept_auth = auth_to_keep(origin.spec, spec) if origin.spec.name == prepared.name else ""
            service = new_service(view, service_id, spec, registry_auth or kept_auth, self._clock.now_ns())
            check_has_image(view, service.spec)
            # the next deployment would otherwise take a folder that this task creates for somebody else's
            record = plan_folder_record(view, stack, request.folders, request.filled, [spec])
            actions = [Create(object=service), *record]
            return Planned(actions, (service, warnings))

        return await self._store.update(plan, actor)

    async def adopt_service(self, adoption: Adoption, registry_auth: str = "", actor: str = "") -> str:
        """Create a service that continues one of another swarm, and return its id. Raises like `create_service`."""
        service_id = self._ids.new()

        def plan(view: View) -> Planned[None]:
            now_ns = self._clock.now_ns()
            service = new_service(view, service_id, adoption.spec, registry_auth, now_ns)
            return Planned(plan_adoption(view, service, adoption, self._ids.new, now_ns), None)

        await self._store.update_with_retries(plan, actor)
        _log.info("service adopted", service_id=service_id, name=adoption.spec.name, actor=actor)
        return service_id

    async def start_service(self, reference: str, actor: str = "") -> None:
        """Let the tasks of an adopted service start, unless they may already. Raises NotFound."""

        def plan(view: View) -> Planned[None]:
            service = find_service(view, reference)
            started = Replace(object=replace(service, awaits_start=False), expected_version=service.meta.version)
            return Planned([started] if service.awaits_start else [], None)

        await self._store.update_with_retries(plan, actor)
        _log.info("service started", service=reference, actor=actor)

    def _free_name(self, view: View) -> str:
        for attempt in range(NAME_ATTEMPTS):
            name = make_service_name(self._ids.random_bytes(RANDOM_BYTES_NEEDED), attempt)
            if view.by_name(Service, name) is None:
                return name
        return f"service_{self._ids.new()}"

    async def update_service(self, reference: str, update: ServiceUpdate, actor: str = "") -> list[str]:
        """Replace a service's spec, or roll back to the previous one; return warnings for the client.

        Raises:
            NotFound: the service doesn't exist.
            OutOfSequence: the spec has changed since `update.version`.
            InvalidArgument, Unimplemented: invalid spec, or a different name or mode.
        """

        def change(view: View, service: Service) -> tuple[Service, list[str]]:
            return requested_update(view, service, update, self._clock.now_ns())

        service_id, warnings = await self._write_spec(reference, update.version, change, actor)
        _log.info("service updated", service_id=service_id, rollback=update.rollback, actor=actor)
        return warnings

    async def _write_spec(
        self,
        reference: str,
        seen_version: int,
        change: Callable[[View, Service], tuple[Service, list[str]]],
        actor: str,
    ) -> tuple[str, list[str]]:
        """Write the result of `change` if the client has seen the service's current spec; return id and warnings.

        The leader's loops also write to services (update progress, addresses) and increase their version. That doesn't
        count as a conflict: any version since the current spec was written is accepted, and what the loops wrote is
        kept.

        Raises:
            OutOfSequence: the spec has changed since `seen_version`, or the loops kept writing during all attempts.
        """

        def plan(view: View) -> Planned[tuple[str, list[str]]]:
            service = find_service(view, reference)
            changed, warnings = change(view, service)
            revision = view.revision(service.id, service.spec_version)
            written_at = revision.meta.version if revision else service.meta.version
            if not written_at <= seen_version <= service.meta.version:
                raise OutOfSequence
            write = Replace(object=changed, expected_version=service.meta.version)
            return Planned([write, *plan_late_aliases(view, changed)], (service.id, warnings))

        return await self._store.update_with_retries(plan, actor)

    async def roll_back_service(self, reference: str, version: int, spec_version: int, actor: str = "") -> list[str]:
        """Roll a service back to the revision `spec_version`; return warnings for the client.

        Raises:
            NotFound: the service, or a network used by the revision, doesn't exist.
            OutOfSequence: the spec has changed since `version`.
            InvalidArgument: the revision doesn't exist, or something it needs is missing or in use.
        """

        def change(view: View, service: Service) -> tuple[Service, list[str]]:
            return requested_return(view, service, spec_version, self._clock.now_ns())

        _, warnings = await self._write_spec(reference, version, change, actor)
        _log.info("service rolled back", service=reference, to=spec_version, actor=actor)
        return warnings

    async def promote_service(self, reference: str, actor: str = "") -> None:
        """Continue an update beyond its canaries. Raises NotFound, InvalidArgument (it isn't waiting for promotion)."""

        def plan(view: View) -> Sequence[Action]:
            return [promotion_of(find_service(view, reference), self._clock.now_ns())]

        await self._store.update(plan, actor)
        _log.info("canary promoted", service=reference, actor=actor)

    async def rebalance_service(self, reference: str, actor: str = "") -> None:
        """Spread a service's tasks evenly over the nodes. Raises NotFound, InvalidArgument (it isn't replicated)."""

        def plan(view: View) -> Sequence[Action]:
            return [order_rebalancing(find_service(view, reference))]

        await self._store.update(plan, actor)
        _log.info("service rebalancing requested", service=reference, actor=actor)

    async def remove_service(self, reference: str, actor: str = "") -> None:
        """Remove a service; the leader's loops stop its tasks. Raises NotFound, InvalidArgument."""

        def plan(view: View) -> Planned[Service]:
            service = find_service(view, reference)
            removal = Remove(kind="service", id=service.id, must_exist=True)
            return Planned([removal, *plan_password_records(view, [service])], service)

        service = await self._store.update(plan, actor)
        _log.info("service removed", service_id=service.id, name=service.spec.name, actor=actor)

    # -- nodes

    async def update_node(self, reference: str, version: int, spec: NodeSpec, actor: str = "") -> None:
        """Replace a node's spec.

        Raises:
            NotFound: the node doesn't exist.
            InvalidArgument: invalid spec, or the only manager would be demoted.
            OutOfSequence: the spec has changed since `version`. What a node reports also increases its version, which
                doesn't count as a conflict.
        """
        prepared = prepare_node(spec)

        def plan(view: View) -> Planned[str]:
            node = find_node(view, reference)
            if node.spec.role == Role.MANAGER and prepared.role == Role.WORKER:
                managers = [each for each in view.managers() if each.spec.role == Role.MANAGER]
                if len(managers) == 1:
                    raise InvalidArgument("attempting to demote the last manager of the swarm")
            latest = node.meta.version
            previous = latest - 1 if node.previous_spec_version is None else node.previous_spec_version
            if not previous < version <= latest:
                raise OutOfSequence
            changed = replace(node, spec=prepared, previous_spec_version=latest)
            check_worker(view, changed)
            return Planned([Replace(object=changed, expected_version=latest)], node.id)

        node_id = await self._store.update_with_retries(plan, actor)
        role, availability = prepared.role, prepared.availability
        _log.info("node updated", node_id=node_id, role=role, availability=availability, actor=actor)

    async def remove_node(self, reference: str, force: bool = False, actor: str = "") -> None:
        """Remove a node. Raises NotFound, InvalidArgument (it is a manager, or neither down nor `force` set)."""

        def plan(view: View) -> Planned[str]:
            node = find_node(view, reference)
            if node.spec.role == Role.MANAGER or node.manager_status is not None:
                raise InvalidArgument(
                    f"node {node.id} is a cluster manager and is a member of the raft cluster. "
                    "It must be demoted to worker before removal"
                )
            if not force and node.status.state == NodeState.READY:
                raise InvalidArgument(f"node {node.id} is not down and can't be removed")
            if not force and (obstacle := obstacle_to_removal(view, node) or loss_by_removal(view, node)):
                raise InvalidArgument(obstacle)
            removal = Remove(kind="node", id=node.id, expected_version=node.meta.version)
            return Planned([removal, *plan_volumes_of_removed_node(view, node)], node.id)

        node_id = await self._store.update(plan, actor)
        _log.info("node removed", node_id=node_id, forced=force, actor=actor)

    async def forget_other_managers(self, node_id: str, status: ManagerStatus) -> None:
        """Record this node as the only manager, after the others were lost. Their nodes rejoin as workers if they
        return.
        """

        def plan(view: View) -> Planned[None]:
            actions: list[Action] = [PatchNode(id=node_id, manager_status=status)]
            for node in view.find(Node):
                if node.id != node_id and (node.manager_status is not None or node.spec.role == Role.MANAGER):
                    spec = replace(node.spec, role=Role.WORKER)
                    version = node.meta.version
                    worker = replace(node, manager_status=None, spec=spec, previous_spec_version=version)
                    actions.append(Replace(object=worker, expected_version=version))
            return Planned(actions, None)

        await self._store.update_with_retries(plan)

    # -- the swarm

    async def update_cluster(
        self, version: int, spec: ClusterSpec, rotation: Rotation | None = None, actor: str = ""
    ) -> None:
        """Replace the swarm's spec, and the secrets selected by `rotation`.

        Raises:
            InvalidArgument: invalid spec.
            Unimplemented: an unsupported change of the certificate authority.
            OutOfSequence: the swarm has changed since `version`.
        """
        wanted = rotation or Rotation()
        before = require_cluster(self._store.view)
        prepare_cluster(spec, before.spec)
        root_rotation = await self._signer.plan_rotation(before, spec)

        def plan(view: View) -> Sequence[Action]:
            cluster = require_cluster(view)
            prepared = prepare_cluster(spec, cluster.spec)
            check_dns_setting(view, prepared.labels, cluster.spec.labels)
            check_notify_labels(view, prepared.labels)
            check_swarm_backups(view, prepared, cluster.spec)
            if cluster.meta.version != version:
                raise OutOfSequence
            changed = replace(
                cluster,
                spec=prepared,
                root_rotation=root_rotation,
                join_tokens=self._rotated_tokens(cluster, wanted),
                unlock_key=self._next_unlock_key(cluster, prepared, wanted),
            )
            check_setting(changed, view.find(Network))
            if wanted.network_keys:
                changed = order_rotation(changed, self._clock.now_ns())
            return [
                Replace(object=changed, expected_version=version),
                *switch_traefik_labels(view, changed, self._clock.now_ns()),
            ]

        await self._store.update(plan, actor)
        _log.info(
            "swarm updated",
            worker_token_rotated=wanted.worker_token,
            manager_token_rotated=wanted.manager_token,
            network_keys_rotated=wanted.network_keys,
            actor=actor,
        )

    def _rotated_tokens(self, cluster: Cluster, rotation: Rotation) -> JoinTokens | None:
        tokens = cluster.join_tokens
        if tokens is None or cluster.root_ca is None:
            return tokens
        if rotation.worker_token:
            tokens = replace(tokens, worker=self._make_join_token(cluster.root_ca))
        if rotation.manager_token:
            tokens = replace(tokens, manager=self._make_join_token(cluster.root_ca))
        return tokens

    def _next_unlock_key(self, cluster: Cluster, spec: ClusterSpec, rotation: Rotation) -> str:
        if not spec.encryption_config.auto_lock_managers:
            return ""
        if cluster.unlock_key and not rotation.unlock_key:
            return cluster.unlock_key
        return self._make_unlock_key()
