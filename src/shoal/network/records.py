"""What a node's network writes to the exec root, so that the next daemon can go on where a killed one stopped.

The records describe the kernel's state and end with it, as the exec root is a tmpfs. So they are renamed into place,
but not synced.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TypeVar

import msgspec
import structlog
from msgspec import field

from shoal.lib.files import make_private_directory, write_atomically
from shoal.model.base import Struct
from shoal.model.migrate import PortGates
from shoal.model.netstate import DataPath, GatewayNetwork, IngressState, OverlayUpdate, SandboxRequest
from shoal.model.status.paths import PathsRead
from shoal.network.overlay_state import NetworkState, OverlayState, apply_update

RecordType = TypeVar("RecordType", bound=Struct)

# for networks, which may have thousands of services and are written at every change
COMPACT = ".msgpack"
CHANGES = ".changes"
LENGTH_BYTES = 4
MIN_SPARE_BYTES = 4096
# stands for the link to the ingress sandbox where links are listed by network id
EGRESS = ""

_log = structlog.get_logger(__name__)


class NodeRecord(Struct):
    """The subnets (CIDR) that this node chose, and what was asked for of the one for egress.

    `former_networks`: earlier subnets for egress, in which running containers still have addresses.
    """

    link_network: str
    gateway_network: str
    gateway_options: GatewayNetwork = field(default=GatewayNetwork(), name="asked")
    former_networks: tuple[str, ...] = ()


class DataPathRecord(Struct):
    """The nodes of the swarm, and this node's number among them (0: none)."""

    node_number: int = 0
    data_path: DataPath = DataPath()


class TaskRecord(Struct):
    """A task's namespace. `complete` is false while it is being made.

    `address`: for egress, empty if it has none. `names`: of the interfaces, by network id. `changing`: networks whose
    links are being added or removed. `inode`: the number of the namespace, 0 if an earlier version made it.
    `exit_network_id`, `exit_address`: the network of this node through whose gateway the task reaches the outside, and
    its address there, which the sandbox translates to `address`.
    """

    request: SandboxRequest
    address: str = ""
    complete: bool = False
    names: dict[str, str] = {}
    changing: tuple[str, ...] = ()
    inode: int = 0
    exit_network_id: str = ""
    exit_address: str = ""

    @property
    def has_link(self) -> bool:
        """Whether the task has a link to the sandbox, with `address`."""
        return bool(self.address) and (EGRESS in self.names or not self.names)


class VxlanRecord(Struct):
    """How the VXLAN of an overlay network was made. `local` may be empty.

    `is_encrypted`: it sends from the namespace of the WireGuard link.
    """

    network_id: str
    vni: int
    port: int
    mtu_bytes: int
    local: str = ""
    is_encrypted: bool = field(default=False, name="is_secret")


class OverlayRecord(Struct):
    """An overlay network. Changes made since are in the file of this generation."""

    generation: int
    held: NetworkState


class OverlayStateRecord(Struct):
    """The version and the nodes that belong to the overlay networks, each of which has a file of its own."""

    version: int = 0
    data_path: DataPath = DataPath()


class NetworkRecords:
    """The records, as files in one directory."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._tasks = directory / "tasks"
        self._networks = directory / "networks"
        self._overlays = directory / "overlays"
        # of each overlay network: the current generation, and how many bytes of changes may still be appended to it
        self._generations: dict[str, int] = {}
        self._spare_bytes: dict[str, int] = {}

    def prepare(self) -> None:
        """Create the directories."""
        for made in (self._tasks, self._networks, self._overlays):
            make_private_directory(made)

    def read_node(self) -> NodeRecord | None:
        """Return the subnets, None on a new node."""
        return _read(self._directory / "node.json", NodeRecord)

    def write_node(self, record: NodeRecord) -> None:
        """Write the subnets."""
        _write(self._directory / "node.json", record)

    def read_ingress(self) -> IngressState:
        """Return the routing mesh, empty on a new node."""
        return _read(self._directory / "ingress.json", IngressState) or IngressState()

    def write_ingress(self, state: IngressState) -> None:
        """Write the routing mesh."""
        _write(self._directory / "ingress.json", state)

    def read_paths(self) -> PathsRead:
        """Return the paths by which the balancers have last chosen their backends."""
        return _read(self._directory / "paths.json", PathsRead) or PathsRead()

    def write_paths(self, paths: PathsRead) -> None:
        _write(self._directory / "paths.json", paths)

    def read_gates(self) -> PortGates:
        """Return the ports that are withheld, held or shared."""
        return _read(self._directory / "gates.json", PortGates) or PortGates()

    def write_gates(self, gates: PortGates) -> None:
        """Write the ports that are withheld, held or shared."""
        _write(self._directory / "gates.json", gates)

    def read_data_path(self) -> DataPathRecord:
        """Return the nodes of the swarm, none on a new node."""
        return _read(self._directory / "data_path.json", DataPathRecord) or DataPathRecord()

    def write_data_path(self, record: DataPathRecord) -> None:
        """Write the nodes of the swarm."""
        _write(self._directory / "data_path.json", record)

    def read_tasks(self) -> list[TaskRecord]:
        """Return all tasks."""
        found = (_read(path, TaskRecord) for path in sorted(self._tasks.glob("*.json")))
        return [record for record in found if record is not None]

    def write_task(self, record: TaskRecord) -> None:
        _write(self._tasks / f"{record.request.task_id}.json", record)

    def forget_task(self, task_id: str) -> None:
        """Delete a task."""
        (self._tasks / f"{task_id}.json").unlink(missing_ok=True)

    def read_vxlan(self, network_id: str) -> VxlanRecord | None:
        """Return how a network's VXLAN was made."""
        return _read(self._networks / f"{network_id}.json", VxlanRecord)

    def write_vxlan(self, record: VxlanRecord) -> None:
        """Write how a network's VXLAN is made."""
        _write(self._networks / f"{record.network_id}.json", record)

    def forget_vxlan(self, network_id: str) -> None:
        """Delete the record of a network's VXLAN."""
        (self._networks / f"{network_id}.json").unlink(missing_ok=True)

    def read_overlay_state(self) -> OverlayState:
        """Return the state of the overlay networks, empty on a new node."""
        record = _read(self._directory / "holding.json", OverlayStateRecord) or OverlayStateRecord()
        networks = {}
        for path in sorted(self._overlays.glob(f"*{COMPACT}")):
            base = _read(path, OverlayRecord)
            if base is not None:
                network = base.held
                for update in _read_changes(self._changes_of(network.overlay.network_id, base.generation)):
                    network = apply_update(network, update)
                networks[network.overlay.network_id] = network
                self._generations[network.overlay.network_id] = base.generation
                # the changes may end with a half-written one, to which nothing can be appended
                self._write_network_state(network)
        return OverlayState(version=record.version, data_path=record.data_path, networks=networks)

    def write_overlay_state(self, before: OverlayState, after: OverlayState, updates: Iterable[OverlayUpdate]) -> None:
        """Write what `updates` changed.

        The version comes last: if the daemon is killed before that, it gets the change again. Changes are appended
        until they are as long as the network itself, which is then written again.
        """
        for update in updates:
            network_id = update.overlay.network_id
            network = after.networks[network_id]
            if update.complete or network_id not in self._spare_bytes or not self._write_change(network_id, update):
                self._write_network_state(network)
        for network_id in before.networks.keys() - after.networks.keys():
            self._forget_overlay(network_id)
        if before.version != after.version or before.data_path != after.data_path:
            _write(
                self._directory / "holding.json", OverlayStateRecord(version=after.version, data_path=after.data_path)
            )

    def _changes_of(self, network_id: str, generation: int) -> Path:
        return self._overlays / f"{network_id}.{generation}{CHANGES}"

    def _write_network_state(self, network: NetworkState) -> None:
        network_id = network.overlay.network_id
        old = self._generations.get(network_id, 0)
        content = msgspec.msgpack.encode(OverlayRecord(generation=old + 1, held=network))
        write_atomically(self._overlays / f"{network_id}{COMPACT}", content, sync=False)
        # of an earlier generation, which is no longer read
        self._changes_of(network_id, old).unlink(missing_ok=True)
        self._generations[network_id] = old + 1
        self._spare_bytes[network_id] = max(len(content), MIN_SPARE_BYTES)

    def _write_change(self, network_id: str, update: OverlayUpdate) -> bool:
        """Append a change. False: there is no room for it, or it is longer than the whole network."""
        content = msgspec.msgpack.encode(update)
        if len(content) > self._spare_bytes[network_id]:
            return False
        self._spare_bytes[network_id] -= len(content)
        with self._changes_of(network_id, self._generations[network_id]).open("ab") as file:
            file.write(len(content).to_bytes(LENGTH_BYTES, "big") + content)
        return True

    def _forget_overlay(self, network_id: str) -> None:
        (self._overlays / f"{network_id}{COMPACT}").unlink(missing_ok=True)
        self._changes_of(network_id, self._generations.pop(network_id, 0)).unlink(missing_ok=True)
        self._spare_bytes.pop(network_id, None)

    def forget_all(self) -> None:
        """Delete the directory."""
        self._generations.clear()
        self._spare_bytes.clear()
        for directory in (self._tasks, self._networks, self._overlays, self._directory):
            if directory.is_dir():
                for path in directory.iterdir():
                    path.unlink()
                directory.rmdir()


def _read_changes(path: Path) -> Iterator[OverlayUpdate]:
    """Yield the changes in a file. An incomplete one can only be the last; it was never acknowledged."""
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return
    position = 0
    while position < len(data):
        start = position + LENGTH_BYTES
        position = start + int.from_bytes(data[position:start], "big")
        if position > len(data):
            return
        try:
            yield msgspec.msgpack.decode(data[start:position], type=OverlayUpdate)
        except msgspec.MsgspecError as error:
            _log.warning("skipping unreadable changes of a network", path=str(path), reason=str(error))
            return


def _read(path: Path, kind: type[RecordType]) -> RecordType | None:
    try:
        decode = msgspec.msgpack.decode if path.suffix == COMPACT else msgspec.json.decode
        return decode(path.read_bytes(), type=kind)
    except FileNotFoundError:
        return None
    except msgspec.MsgspecError as error:
        _log.warning("skipping an unreadable record of the network", path=str(path), reason=str(error))
        return None


def _write(path: Path, record: Struct) -> None:
    encode = msgspec.msgpack.encode if path.suffix == COMPACT else msgspec.json.encode
    write_atomically(path, encode(record), sync=False)
