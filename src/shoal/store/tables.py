"""Tables of objects, with the indexes that control loops and lists need.

They know nothing of the log, of preconditions or of events. All indexes keep ids in insertion order, so that iteration
is the same on every member.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Callable, Iterator
from pathlib import PurePosixPath
from typing import Any, Generic, TypeVar, cast

from shoal.core.routes.labels import routing_of
from shoal.model.objects import (
    Cluster,
    Config,
    Network,
    Node,
    Record,
    Revision,
    Secret,
    Service,
    StoreObject,
    Task,
    revision_id,
)
from shoal.model.specs import PortConfig
from shoal.model.states import Role, TaskState

T = TypeVar("T", bound=StoreObject)
Key = Callable[[T], tuple[str, ...]]

KINDS: dict[str, type[StoreObject]] = {
    "cluster": Cluster,
    "node": Node,
    "service": Service,
    "revision": Revision,
    "task": Task,
    "network": Network,
    "secret": Secret,
    "config": Config,
    "record": Record,
}
KIND_BY_TYPE: dict[type, str] = {type_: kind for kind, type_ in KINDS.items()}
# the index key of mounts whose source has a placeholder
PLACEHOLDER_KEY = "{{"


def kind_of(value: StoreObject) -> str:
    """Return the name of the table an object belongs to."""
    return KIND_BY_TYPE[type(value)]


def name_of(value: StoreObject) -> str:
    """Return the name of an object, empty for kinds without names."""
    if isinstance(value, Service | Network | Secret | Config):
        return value.spec.name
    return ""


def port_key(protocol: str, published_port: int, mode: str) -> str:
    """Return the index key of a published port."""
    return f"{protocol or 'tcp'}/{published_port}/{mode or 'ingress'}"


def ports_of(service: Service) -> tuple[PortConfig, ...]:
    """Return the published ports that a service claims: those in its spec, and those assigned to it."""
    requested = service.spec.endpoint_spec.ports if service.spec.endpoint_spec else ()
    return tuple(port for port in (*requested, *service.endpoint.ports) if port.published_port)


def _port_keys(service: Service) -> tuple[str, ...]:
    ports = ports_of(service)
    return tuple({port_key(port.protocol, port.published_port, port.publish_mode): None for port in ports})


def address_key(network_id: str, address: str) -> str:
    """Return the index key of an address, ignoring its mask."""
    return f"{network_id}/{address.partition('/')[0]}"


def task_addresses(task: Task) -> tuple[str, ...]:
    """Return the index keys of the addresses that a task claims. An ended task still has them, but claims none."""
    if task.status.state > TaskState.RUNNING:
        return ()
    return tuple(address_key(a.network_id, address) for a in task.attachments for address in a.addresses)


def _service_addresses(service: Service) -> tuple[str, ...]:
    return tuple(address_key(vip.network_id, vip.address) for vip in service.endpoint.virtual_ips)


def service_networks(service: Service) -> tuple[str, ...]:
    """Return the ids of a service's networks: those in its spec, and those on which it has an address."""
    requested = (attachment.target for attachment in service.spec.task_template.networks)
    given = (virtual_ip.network_id for virtual_ip in service.endpoint.virtual_ips)
    return tuple(dict.fromkeys((*requested, *given)))


def task_networks(task: Task) -> tuple[str, ...]:
    """Return the ids of a task's networks; none for an ended task."""
    if task.status.state > TaskState.RUNNING:
        return ()
    return tuple(attachment.network_id for attachment in task.attachments)


def pull_key(node_id: str) -> str:
    """Return the index key of the unassigned tasks whose image a node is to pull."""
    return f"pull/{node_id}"


def _unassigned_keys(task: Task) -> tuple[str, ...]:
    state = task.status.state
    if state >= TaskState.ASSIGNED:
        return ()
    return (state.word, pull_key(task.pull_node_id)) if task.pull_node_id else (state.word,)


def _route_hosts(service: Service) -> tuple[str, ...]:
    routing = routing_of(service.spec.labels)
    return routing.hosts if routing is not None else ()


def _mount_keys(service: Service) -> tuple[str, ...]:
    """Return the names of a service's volumes, and the paths of its folders and of all folders above them."""
    container = service.spec.task_template.container_spec
    keys: list[str] = []
    for mount in container.mounts if container is not None else ():
        if "{{" in mount.source:
            keys.append(PLACEHOLDER_KEY)
        elif mount.source.startswith("/"):
            path = PurePosixPath(mount.source)
            keys += (mount.source, *map(str, path.parents))
        elif mount.source:
            keys.append(mount.source)
    return tuple(dict.fromkeys(keys))


def _manager_keys(node: Node) -> tuple[str, ...]:
    is_manager = node.manager_status is not None or node.spec.role == Role.MANAGER
    return ("yes",) if is_manager else ()


def _lower_name(value: Service | Network | Secret | Config) -> tuple[str, ...]:
    return (value.spec.name.lower(),) if value.spec.name else ()


class Table(Generic[T]):
    """Objects of one kind by id, with secondary indexes that are updated on every write."""

    def __init__(self, keys: dict[str, Key[T]]) -> None:
        self.rows: dict[str, T] = {}
        self._sorted_ids: list[str] = []
        self._keys = keys
        self._indexes: dict[str, dict[str, dict[str, None]]] = {name: {} for name in keys}

    def copy_from(self, other: Table[T]) -> None:
        """Take over the contents of another table, without computing any key again."""
        self.rows = other.rows.copy()
        self._sorted_ids = other._sorted_ids.copy()
        for name, index in other._indexes.items():
            self._indexes[name] = {key: ids.copy() for key, ids in index.items()}

    def put(self, value: T) -> T | None:
        """Add or replace an object; return the previous one."""
        old = self.rows.get(value.id)
        if old is None:
            insort(self._sorted_ids, value.id)
        self.rows[value.id] = value
        for name, key in self._keys.items():
            after = key(value)
            before = key(old) if old is not None else ()
            if after != before:
                self._drop(name, before, value.id)
                for one in after:
                    self._indexes[name].setdefault(one, {})[value.id] = None
        return old

    def delete(self, id_: str) -> T | None:
        """Remove an object; return it, or None if there was none."""
        old = self.rows.pop(id_, None)
        if old is not None:
            del self._sorted_ids[bisect_left(self._sorted_ids, id_)]
            for name, key in self._keys.items():
                self._drop(name, key(old), id_)
        return old

    def _drop(self, name: str, keys: tuple[str, ...], id_: str) -> None:
        index = self._indexes[name]
        for one in keys:
            ids = index.get(one)
            if ids is not None:
                ids.pop(id_, None)
                if not ids:
                    del index[one]

    def lookup(self, index: str, key: str) -> tuple[T, ...]:
        """Return the objects with a key in an index."""
        return tuple(map(self.rows.__getitem__, self._indexes[index].get(key, ())))

    def count(self, index: str, key: str) -> int:
        """Return the number of objects with a key in an index."""
        return len(self._indexes[index].get(key, ()))

    def keys(self, index: str, prefix: str) -> Iterator[str]:
        """Iterate over the keys of an index that start with `prefix`."""
        return (key for key in self._indexes[index] if key.startswith(prefix))

    def with_prefix(self, prefix: str, limit: int = 1000) -> tuple[T, ...]:
        """Return at most `limit` objects whose id starts with `prefix`, ordered by id."""
        found: list[T] = []
        for position in range(bisect_left(self._sorted_ids, prefix), len(self._sorted_ids)):
            id_ = self._sorted_ids[position]
            if not id_.startswith(prefix) or len(found) >= limit:
                break
            found.append(self.rows[id_])
        return tuple(found)


class Tables:
    """All tables of the store."""

    def __init__(self) -> None:
        self.clusters: Table[Cluster] = Table({})
        self.nodes: Table[Node] = Table(
            {
                "manager": _manager_keys,
                "number": lambda n: (str(n.number),),
                "hostname": lambda n: (n.description.hostname.lower(),),
            }
        )
        self.services: Table[Service] = Table(
            {
                "name": _lower_name,
                "port": _port_keys,
                "mount": _mount_keys,
                "address": _service_addresses,
                "network": service_networks,
                "host": _route_hosts,
            },
        )
        self.revisions: Table[Revision] = Table({"service": lambda r: (r.service_id,)})
        self.tasks: Table[Task] = Table(
            {
                "service": lambda t: (t.service_id,),
                "node": lambda t: (t.node_id,) if t.node_id else (),
                "revision": lambda t: (revision_id(t.service_id, t.spec_version),),
                "address": task_addresses,
                "network": task_networks,
                "unassigned": _unassigned_keys,
            }
        )
        self.networks: Table[Network] = Table({"name": _lower_name})
        self.secrets: Table[Secret] = Table({"name": _lower_name})
        self.configs: Table[Config] = Table({"name": _lower_name})
        self.records: Table[Record] = Table({"topic": lambda r: (r.topic,)})
        self._by_kind: dict[str, Table[StoreObject]] = cast(
            "dict[str, Table[StoreObject]]",
            {
                "cluster": self.clusters,
                "node": self.nodes,
                "service": self.services,
                "revision": self.revisions,
                "task": self.tasks,
                "network": self.networks,
                "secret": self.secrets,
                "config": self.configs,
                "record": self.records,
            },
        )

    def copy(self) -> Tables:
        """Return independent tables with the same objects, which are immutable."""
        copied = Tables()
        for kind, table in self._by_kind.items():
            copied.table(kind).copy_from(table)
        return copied

    def table(self, kind: str) -> Table[StoreObject]:
        """Return a table by the name of its kind."""
        return self._by_kind[kind]

    def of_type(self, type_: type[T]) -> Table[T]:
        """Return a table by the class of its objects."""
        table: Table[Any] = self._by_kind[KIND_BY_TYPE[type_]]
        return table

    def everything(self) -> Iterator[StoreObject]:
        """Iterate over all objects, kind by kind."""
        for table in self._by_kind.values():
            yield from table.rows.values()
