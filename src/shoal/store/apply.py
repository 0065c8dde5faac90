"""Applies log entries to the tables: checks preconditions, writes objects, keeps revisions, reports changes.

This must be deterministic, since every member applies the same entries and must end up with the same tables. So nothing
here reads a clock, draws random numbers or depends on the order of a set: times, ids and random values are in the
entry, and tables iterate in insertion order. The same holds for versions of Shoal: members of different versions apply
the same log, also when a member replays it after an upgrade. New behaviour therefore needs a new action or field and a
higher feature level, not a change to how existing entries apply.

An entry applies completely or not at all.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.allocate.subnets import overlapping
from shoal.core.networks.kinds import PREDEFINED
from shoal.errors import Conflict, InvalidArgument, NameConflict, NotFound, OutOfSequence, ShoalError
from shoal.model.actions import (
    HIGHEST_LEVEL,
    Action,
    Create,
    LogEntry,
    PatchNode,
    PatchService,
    PatchTask,
    Remove,
    Replace,
    SwitchTraffic,
)
from shoal.model.base import Struct, replace
from shoal.model.objects import (
    Config,
    Meta,
    Network,
    Record,
    Revision,
    Secret,
    Service,
    StoreObject,
    Task,
    TaskStatus,
    revision_id,
)
from shoal.model.states import TaskState
from shoal.store.tables import Tables, address_key, kind_of, name_of, port_key, ports_of, task_addresses

KEPT_REVISIONS = 10

# the levels below this one were never stored in the cluster, and a replayed entry must apply as it did
FIRST_STORED_LEVEL = 3


class StalePlan(Conflict):
    """The change claims something that was free when it was planned and is taken by now: plan it again."""


class Change(Struct):
    """One object before and after: `old` is None if it was created, `new` is None if it was removed."""

    kind: str
    id: str
    old: StoreObject | None
    new: StoreObject | None


class Applied(Struct):
    """The result of an entry: its changes in order, or the error because of which it changed nothing."""

    changes: tuple[Change, ...] = ()
    error: ShoalError | None = None


def apply_entry(tables: Tables, entry: LogEntry, index: int) -> Applied:
    """Apply `entry` at raft index `index`. If a precondition fails, the tables stay unchanged."""
    if entry.feature_level > HIGHEST_LEVEL:
        raise RuntimeError(
            f"log entry {index} needs feature level {entry.feature_level}, this version knows {HIGHEST_LEVEL}: "
            "upgrade this manager"
        )
    transaction = _Transaction(tables, entry, index)
    try:
        for action in entry.actions:
            transaction.run(action)
        transaction.prune_revisions()
        if entry.feature_level >= FIRST_STORED_LEVEL:
            transaction.raise_feature_level(entry.feature_level)
    except ShoalError as error:
        transaction.revert()
        return Applied(error=error)
    return Applied(changes=tuple(transaction.changes))


class _Transaction:
    """The writes of one entry, which `revert` undoes."""

    def __init__(self, tables: Tables, entry: LogEntry, index: int) -> None:
        self.tables = tables
        self.at_ns = entry.at_ns
        self.actor, self.author = entry.actor, entry.author
        self.index = index
        self.changes: list[Change] = []
        # services as they were before a write that is no change (see `PatchService`)
        self._before_rollouts: dict[str, Service] = {}
        self._services_to_prune: dict[str, None] = {}

    def run(self, action: Action) -> None:
        match action:
            case Create():
                self._create(action)
            case Replace():
                self._replace(action)
            case Remove():
                self._remove(action)
            case PatchTask():
                self._patch_task(action)
            case PatchService():
                self._patch_service(action)
            case SwitchTraffic():
                self._switch_traffic(action)
            case PatchNode():
                self._patch_node(action)

    def revert(self) -> None:
        for change in reversed(self.changes):
            table = self.tables.table(change.kind)
            if change.old is None:
                table.delete(change.id)
            else:
                table.put(change.old)
        for service in self._before_rollouts.values():
            self.tables.services.put(service)

    def _put(self, value: StoreObject, before: Meta | None = None) -> None:
        created = before or Meta(created_version=self.index, created_at_ns=self.at_ns)
        value = replace(value, meta=replace(created, version=self.index, updated_at_ns=self.at_ns))
        self._check_claims(value)
        kind = kind_of(value)
        old = self.tables.table(kind).put(value)
        self.changes.append(Change(kind=kind, id=value.id, old=old, new=value))
        if isinstance(value, Service):
            self._keep_revision(value, old)

    def _delete(self, kind: str, id_: str) -> None:
        old = self.tables.table(kind).delete(id_)
        if old is not None:
            self.changes.append(Change(kind=kind, id=id_, old=old, new=None))
            if isinstance(old, Task | Service):
                self._services_to_prune[old.service_id if isinstance(old, Task) else old.id] = None

    def _create(self, action: Create) -> None:
        value = action.object
        if value.id in self.tables.table(kind_of(value)).rows:
            if isinstance(value, Record):
                # its id is a known key, so another writer was first, as with a changed version
                raise OutOfSequence
            raise Conflict(f"{kind_of(value)} {value.id} already exists")
        self._put(value)

    def _replace(self, action: Replace) -> None:
        value = action.object
        kind = kind_of(value)
        current = self.tables.table(kind).rows.get(value.id)
        if current is None:
            raise NotFound(f"{kind} {value.id} not found")
        if action.expected_version is not None and current.meta.version != action.expected_version:
            raise OutOfSequence
        self._put(value, current.meta)

    def _remove(self, action: Remove) -> None:
        current = self.tables.table(action.kind).rows.get(action.id)
        if current is None and (action.must_exist or action.expected_version is not None):
            raise NotFound(f"{action.kind} {action.id} not found")
        if current is not None and action.expected_version not in (None, current.meta.version):
            raise OutOfSequence
        if isinstance(current, Network):
            self._refuse_if_used(current)
        self._delete(action.kind, action.id)

    def _patch_task(self, action: PatchTask) -> None:
        task = self.tables.tasks.rows.get(action.id)
        if task is None:
            return
        changes: dict[str, object] = {}
        if action.desired_state is not None and action.desired_state > task.desired_state:
            changes["desired_state"] = action.desired_state
        if action.status is not None and action.status.state >= task.status.state:
            status = replace(action.status, applied_at_ns=self.at_ns)
            # A cause is no change by itself. That can't be altered, since replayed logs must count versions alike.
            if replace(status, applied_at_ns=task.status.applied_at_ns, cause=task.status.cause) != task.status:
                changes |= {"status": status, "awaited_node_id": action.awaited_node_id}
                changes |= dict.fromkeys(_times_reached(task, status), self.at_ns)
        if action.node_id and not task.node_id:
            changes |= {
                "node_id": action.node_id,
                "data_notice": action.data_notice,
                "starts_empty": action.starts_empty,
                "expected_data": action.expected_data,
                "refused_damage": action.refused_damage,
            }
        if action.attachments is not None and action.attachments != task.attachments:
            changes["attachments"] = action.attachments
        if action.generic_resources is not None:
            changes["generic_resources"] = action.generic_resources
        if action.pull_node_id is not None and action.pull_node_id != task.pull_node_id:
            changes |= {"pull_node_id": action.pull_node_id, "pulled": False}
        if action.pulled and not task.pulled:
            changes["pulled"] = True
        if action.kept_because not in (None, task.kept_because):
            changes["kept_because"] = action.kept_because
        if action.takes_over and not task.has_taken_over:
            changes["has_taken_over"] = True
        if changes:
            self._put(replace(task, **changes), task.meta)

    def _patch_service(self, action: PatchService) -> None:
        service = self.tables.services.rows.get(action.id)
        if service is None or service.spec_version != action.spec_version:
            return
        changed = service
        if action.endpoint is not None:
            changed = replace(changed, endpoint=action.endpoint)
        if action.update_status is not None or action.clear_update_status:
            changed = replace(changed, update_status=action.update_status)
        if action.job_status is not None:
            changed = replace(changed, job_status=action.job_status)
        if action.rebalancing is not None:
            changed = replace(changed, rebalancing=action.rebalancing)
        is_change = changed != service
        if action.rollout is not None and action.seen_version in (None, service.meta.version):
            changed = replace(changed, rollout=action.rollout)
        if is_change:
            self._put(changed, service.meta)
        elif changed is not service:
            if service.meta.version != self.index:
                self._before_rollouts.setdefault(service.id, service)
            self.tables.services.put(changed)

    def _switch_traffic(self, action: SwitchTraffic) -> None:
        service = self.tables.services.rows.get(action.service_id)
        if service is None or service.spec_version != action.spec_version:
            return
        for id_ in action.released_task_ids:
            task = self.tables.tasks.rows.get(id_)
            if task is not None and task.withheld:
                self._put(replace(task, withheld=False), task.meta)
        for id_ in action.stopped_task_ids:
            self._patch_task(PatchTask(id=id_, desired_state=TaskState.SHUTDOWN))
        if action.update_status is not None:
            self._put(replace(service, update_status=action.update_status), service.meta)

    def _patch_node(self, action: PatchNode) -> None:
        node = self.tables.nodes.rows.get(action.id)
        if node is None:
            return
        changed = node
        # as for tasks, a cause is no change by itself
        if action.status is not None and replace(action.status, cause=node.status.cause) != node.status:
            changed = replace(changed, status=action.status)
        if action.description is not None:
            changed = replace(changed, description=action.description)
        if action.manager_status is not None or action.clear_manager_status:
            changed = replace(changed, manager_status=action.manager_status)
        if changed != node:
            self._put(changed, node.meta)

    def _check_claims(self, value: StoreObject) -> None:
        """Check that no other object has the name, ports or addresses of this one."""
        if isinstance(value, Service | Network | Secret | Config):
            for other in self.tables.of_type(type(value)).lookup("name", name_of(value).lower()):
                if other.id != value.id:
                    raise NameConflict(_name_taken(value))
        if isinstance(value, Network):
            self._check_network(value)
        if isinstance(value, Service):
            self._check_ports(value)
            self._check_networks_exist(value)
            for virtual_ip in value.endpoint.virtual_ips:
                self._check_address(address_key(virtual_ip.network_id, virtual_ip.address), value.id)
        if isinstance(value, Task):
            for key in task_addresses(value):
                self._check_address(key, value.id)

    def _check_ports(self, service: Service) -> None:
        for port in ports_of(service):
            mode = port.publish_mode or "ingress"
            # Several services may use a host port (on different nodes), but only one an ingress port.
            for other_mode in ("ingress", "host") if mode == "ingress" else ("ingress",):
                key = port_key(port.protocol, port.published_port, other_mode)
                for other in self.tables.services.lookup("port", key):
                    if other.id != service.id:
                        article = "an ingress" if other_mode == "ingress" else "a host-published"
                        raise InvalidArgument(
                            f"port '{port.published_port}' is already in use by service '{other.spec.name}' "
                            f"({other.id}) as {article} port"
                        )

    def _check_network(self, network: Network) -> None:
        """Check that no other network has the subnets or the VXLAN id of this one."""
        for other in self.tables.networks.rows.values():
            if other.id == network.id:
                continue
            if network.spec.ingress and other.spec.ingress:
                raise Conflict(f"ingress network ({other.id}) is already present")
            if network.vni and network.vni == other.vni:
                raise StalePlan(f"VXLAN id {network.vni} is in use by network {other.spec.name}")
            if any(overlapping(subnet, (other,)) for subnet in network.subnets):
                raise StalePlan(f"a subnet of network {network.spec.name} overlaps one of network {other.spec.name}")

    def _check_networks_exist(self, service: Service) -> None:
        """Check the networks of a service: one may have been removed since the service was planned."""
        for attachment in service.spec.task_template.networks:
            if attachment.target not in self.tables.networks.rows and attachment.target not in PREDEFINED:
                raise NotFound(f"network {attachment.target} not found")

    def _refuse_if_used(self, network: Network) -> None:
        service = next(iter(self.tables.services.lookup("network", network.id)), None)
        if service is not None:
            raise InvalidArgument(f"network {network.id} is in use by service {service.id}")
        task = next(iter(self.tables.tasks.lookup("network", network.id)), None)
        if task is not None:
            raise InvalidArgument(f"network {network.id} is in use by task {task.id}")

    def _check_address(self, key: str, owner_id: str) -> None:
        for table in (self.tables.tasks, self.tables.services):
            for other in table.lookup("address", key):
                if other.id != owner_id:
                    network_id, _, address = key.partition("/")
                    raise Conflict(f"address {address} of network {network_id} is in use by {other.id}")

    def _keep_revision(self, service: Service, old: StoreObject | None) -> None:
        id_ = revision_id(service.id, service.spec_version)
        known = self.tables.revisions.rows.get(id_)
        if known is not None and known.spec != service.spec:
            # Tasks refer to their spec by this version, so it must never stand for another spec.
            raise Conflict(f"service {service.id}: another spec needs another spec version than {service.spec_version}")
        if known is None:
            self._services_to_prune[service.id] = None
            revision = Revision(
                id=id_,
                service_id=service.id,
                spec_version=service.spec_version,
                spec=service.spec,
                author=self.actor,
                claimed_author=self.author,
            )
            if isinstance(old, Service) and service.handles_due_time(old):
                last = self.tables.revisions.rows.get(revision_id(old.id, old.spec_version), revision)
                origin = last.origin or last.meta
                revision = replace(revision, author=last.author, claimed_author=last.claimed_author, origin=origin)
            self._put(revision)

    def raise_feature_level(self, level: int) -> None:
        """Note in the swarm that its log needs this level from now on, so that no upgrade is undone below it."""
        for cluster in tuple(self.tables.clusters.rows.values()):
            if cluster.feature_level < level:
                self._put(replace(cluster, feature_level=level), cluster.meta)

    def prune_revisions(self) -> None:
        """Remove revisions that no task uses, except for the last ten of each service."""
        for service_id in self._services_to_prune:
            revisions = self.tables.revisions.lookup("service", service_id)
            kept = KEPT_REVISIONS if service_id in self.tables.services.rows else 0
            newest = sorted(revisions, key=lambda revision: -revision.spec_version)
            for revision in newest[kept:]:
                if not self.tables.tasks.count("revision", revision.id):
                    self._delete("revision", revision.id)


def _times_reached(task: Task, status: TaskStatus) -> Iterator[str]:
    """Yield the fields of a task that take the time of its new status."""
    if status.state == TaskState.RUNNING and not task.running_since_ns:
        yield "running_since_ns"
    if task.status.unready_because and not status.unready_because:
        yield "recovered_at_ns"
    if task.status.is_provisional and not status.is_provisional:
        yield "confirmed_at_ns"


def _name_taken(value: Service | Network | Secret | Config) -> str:
    name = name_of(value)
    match value:
        case Service():
            return f"name conflicts with an existing object: service {name} already exists"
        case Network():
            return f"network with name {name} already exists"
        case _:
            return f"{kind_of(value)} {name} already exists"
