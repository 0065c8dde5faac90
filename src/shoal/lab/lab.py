"""A lab as a whole: creating, extending, inspecting, partitioning and removing it. For single nodes see `node.py`.

lab = Lab.up(managers=3, workers=2)
lab.node("m1").docker("node", "ls")
lab.node("m1").kill()
lab.down()
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from shoal.client.connection import DaemonUnreachable
from shoal.errors import Conflict, NotFound, ShoalError, Unavailable
from shoal.lab import image, kernel, shaping, swarm
from shoal.lab.disk import require_disks
from shoal.lab.links import ALL_NODES, PERFECT, links_between, links_without, with_links
from shoal.lab.node import LabNode, with_daemons
from shoal.lab.plan import (
    DEFAULT_NAME,
    Direction,
    LabState,
    Link,
    LinkQuality,
    Process,
    Role,
    SavedNode,
    add_cuts,
    check_name,
    check_scratch,
    choose_network,
    cuts_without,
    describe_cuts,
    grow,
    next_node,
)
from shoal.lab.private_folders import checked_folders
from shoal.lab.processes import KILL_SECONDS, send, wait_for_end
from shoal.lab.state import DEFAULT_SCRATCH, StateFile, list_labs, user_directory
from shoal.lib.rootless import is_rootless
from shoal.model.base import Struct, replace

Item = TypeVar("Item")
Result = TypeVar("Result")


class LabNodeStatus(Struct):
    """The status of a node.

    `daemon`: off, stopped, crashed, frozen or running. `swarm`: the state that the node itself reports. `status` and
    `manager`: as a manager reports them. `network`: from which nodes it is partitioned. `disk`: the condition of its
    own disk, if it has one.
    """

    name: str
    role: str
    address: str
    daemon: str
    swarm: str = ""
    status: str = ""
    manager: str = ""
    network: str = ""
    disk: str = ""


class Lab:
    """An existing lab.

    Args:
        name: of the lab.

    Raises:
        NotFound: there is no lab with this name.
    """

    def __init__(self, name: str = DEFAULT_NAME) -> None:
        self.name = check_name(name)
        self._file = StateFile(name)
        self._file.read()

    @classmethod
    def up(
        cls,
        *,
        managers: int | None = None,
        workers: int | None = None,
        name: str = DEFAULT_NAME,
        scratch: Path | None = None,
        flags: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
        prepare: Callable[[str], None] | None = None,
        has_disks: bool = False,
        private_folders: Sequence[Path] = (),
    ) -> Lab:
        """Create a lab, or complete and extend an existing one. Afterwards every node runs and is in the swarm.

        Args:
            managers: their number; None keeps the existing ones (3 in a new lab).
            workers: their number; None keeps the existing ones (2 in a new lab).
            name: of the lab.
            scratch: directory for its data, created if necessary. Only the lab's own files in it are ever removed.
            flags: additional flags for every shoald of a new lab. `{root}` in them is the node's directory, `{network}`
                the first three bytes of the lab's addresses.
            environment: additional variables for every shoald of a new lab, also with `{root}`.
            prepare: called with these three bytes once the bridge exists, before any node starts.
            has_disks: give each node of a new lab a disk of its own, which can fail.
            private_folders: at these paths, each node of a new lab has a folder of its own, empty at first.

        Raises:
            ShoalError: naming the problem and the alternatives.
        """
        file = StateFile(check_name(name))
        if has_disks:
            require_disks()
        with file.lock():
            try:
                state = file.find()
                if state is None:
                    state = _new_state(name, scratch, flags, environment)
                    folders = checked_folders(private_folders, Path(state.scratch))
                    state = replace(state, has_disks=has_disks, private_folders=folders)
                elif not set(checked_folders(private_folders, Path(state.scratch))) <= set(state.private_folders):
                    raise Conflict(f'--private-folder: lab "{name}" exists without it: remove the lab first')
                elif has_disks and not state.has_disks:
                    raise Conflict(f'--disks: lab "{name}" exists: run `shoal lab disk NODE healthy` for each node')
                elif scratch is not None and scratch.absolute() != Path(state.scratch):
                    raise Conflict(f'lab "{name}" is in {state.scratch}: omit --scratch, or remove the lab first')
                # saved before anything is created, so that `down` finds everything
                file.write(replace(state, nodes=grow(state, managers, workers)))
            except ShoalError:
                if file.find() is None:
                    file.erase()
                raise
            lab = cls(name)
            lab._complete(prepare)
        return lab

    # state

    @property
    def scratch(self) -> Path:
        """Directory of the lab's data."""
        return Path(self._file.read().scratch)

    @property
    def nodes(self) -> list[LabNode]:
        return [LabNode(self._file, record.name) for record in self._file.read().nodes]

    @property
    def links(self) -> tuple[Link, ...]:
        """The links that were changed, the latest last."""
        return self._file.read().links

    def node(self, name: str) -> LabNode:
        """Return a node.

        Raises:
            NotFound: there is no such node; the message lists the existing ones.
        """
        return LabNode(self._file, name)

    def status(self) -> list[LabNodeStatus]:
        """Return the status of all nodes, which are queried in parallel."""
        cuts = self._file.read().cuts
        nodes = self.nodes
        responses = _in_parallel(lambda node: (_look(node), swarm.list_members(node.client)), nodes)
        members = _by_id_and_name([listed for _, listed in responses if listed is not None])
        rows = []
        for node, (own, _) in zip(nodes, responses, strict=True):
            known = members.get(own.node_id if own is not None else "") or members.get(node.name)
            is_manager = own.is_manager if own is not None else bool(known.manager) if known else node.role == "manager"
            daemon = node.state
            rows.append(
                LabNodeStatus(
                    name=node.name,
                    role="manager" if is_manager else "worker",
                    address=node.address,
                    daemon=daemon,
                    swarm=own.state if own is not None else "no answer" if daemon == "running" else "",
                    status=f"{known.state}, {known.availability}" if known else "",
                    manager=known.manager if known else "",
                    network=describe_cuts(cuts, node.name),
                    disk=node.disk.condition,
                )
            )
        return rows

    # changes

    def add_worker(self) -> LabNode:
        """Add a worker and return it. Raises like `up`."""
        return self._add("worker")

    def add_manager(self) -> LabNode:
        """Add a manager and return it. Raises like `up`."""
        return self._add("manager")

    def _add(self, role: Role) -> LabNode:
        with self._file.lock():
            state = self._file.read()
            record = next_node(state.nodes, role)
            self._file.write(replace(state, nodes=(*state.nodes, record)))
            shaping.apply_links(self._file)
            self._start([record])
            self._join([record])
        return self.node(record.name)

    def remove(self, name: str) -> None:
        """Demote a node, make it leave the swarm, and remove its host and data.

        Raises:
            NotFound: there is no such node.
            Conflict: it is the last one, or the last manager.
            ShoalError: the swarm refuses; nothing was removed.
        """
        node = self.node(name)
        with self._file.lock():
            if len(self._file.read().nodes) == 1:
                raise Conflict(f"{name} is the last node: use `shoal lab down --name {self.name}`")
            self._remove_from_swarm(node)
            node.cut_power()
            node.erase()
            state = self._file.read()
            kept = tuple(record for record in state.nodes if record.name != name)
            links = links_without(state.links, name)
            self._file.write(replace(state, nodes=kept, cuts=cuts_without(state.cuts, name), links=links))
            self._apply_network_faults()

    def _remove_from_swarm(self, node: LabNode) -> None:
        others = [other for other in self.nodes if other.name != node.name]
        own = _look(node)
        if own is not None and own.state == swarm.OUTSIDE:
            return
        managers = [other for other in others if (theirs := _look(other)) is not None and theirs.is_manager]
        if not managers:
            raise Conflict(f"{node.name} is the last manager that answers: start or add another one first")
        manager = managers[0].client
        listed = _in_parallel(lambda node: swarm.list_members(node.client), managers)
        members = _by_id_and_name([found for found in listed if found is not None])
        known = members.get(own.node_id) if own is not None else members.get(node.name)
        if known is None:
            if not members:
                raise Unavailable("no manager can list the members of the swarm: start more managers first")
            return
        swarm.make_worker(manager, known.node_id)
        if own is not None:
            swarm.leave(node.client)
        swarm.remove_member(manager, known.node_id)

    def partition(self, name: str, *, one_way: Direction | None = None, others: Sequence[str] = ()) -> None:
        """Make the bridge drop the traffic between a node and others.

        Args:
            name: of the node.
            one_way: only traffic "in" to the node, or only traffic "out" of it.
            others: the nodes to separate it from; by default all.

        Raises:
            NotFound: there is no such node.
        """
        with self._file.lock():
            state = self._file.read()
            for node in (name, *others):
                state.find(node)
            self._file.write(replace(state, cuts=add_cuts(state.cuts, name, one_way, others)))
            self._apply_network_faults()

    def link(self, one: str, other: str, quality: LinkQuality, *, is_one_way: bool = False) -> None:
        """Replace the quality of the link between two nodes, either of which may be "all".

        Raises:
            NotFound: there is no such node.
            InvalidArgument: both are the same node.
        """
        with self._file.lock():
            state = self._file.read()
            added = links_between(state, one, other, quality, is_one_way)
            self._file.write(replace(state, links=with_links(state.links, added)))
            shaping.apply_links(self._file)

    def blip(self, one: str, other: str, seconds: float, *, is_one_way: bool = False) -> None:
        """Let a link drop everything for a time, and return when it is as before. Raises like `link`."""
        state = self._file.read()
        shaping.blip(state, links_between(state, one, other, LinkQuality(loss_percent=100), is_one_way), seconds)

    def heal(self, name: str | None = None) -> None:
        """Remove the partitions and bad links of a node, or of all nodes.

        Raises:
            NotFound: there is no such node.
        """
        with self._file.lock():
            state = self._file.read()
            if name is not None:
                state.find(name)
            healed = links_between(state, name or ALL_NODES, ALL_NODES, PERFECT, is_one_way=False)
            self._file.write(replace(state, cuts=cuts_without(state.cuts, name), links=with_links(state.links, healed)))
            self._apply_network_faults()

    def down(self) -> None:
        """Stop and remove the lab, even if it was only partly created."""
        take_down(self.name)

    def _apply_network_faults(self) -> None:
        kernel.apply_cuts(self.name, self._file.read().cuts)
        shaping.apply_links(self._file)

    # creating; the caller holds the lock

    def _complete(self, prepare: Callable[[str], None] | None) -> None:
        """Create whatever is missing."""
        state = self._file.read()
        self.scratch.mkdir(parents=True, exist_ok=True, mode=0o711)
        kernel.make_bridge(self.name)
        self._apply_network_faults()
        if prepare is not None:
            prepare(state.network)
        self._start(state.nodes)
        self._join(state.nodes)

    def _start(self, records: Sequence[SavedNode]) -> None:
        """Start hosts and daemons in parallel, and wait until all answer, and give each the lab's image."""
        nodes = [LabNode(self._file, record.name) for record in records]
        started: dict[str, Process | None] = {}

        def launch(node: LabNode) -> Process:
            return node.launch(lambda process: started.__setitem__(node.name, process))

        try:
            processes = _in_parallel(launch, nodes)
        finally:
            self._file.change(lambda state: with_daemons(state, started))
        saved = image.saved_busybox()

        def equip(node: LabNode, process: Process) -> None:
            node.wait_until_up(process)
            if not swarm.has_image(node.client, image.NAME):
                swarm.load_image(node.client, image.NAME, saved)

        _in_parallel(lambda pair: equip(*pair), list(zip(nodes, processes, strict=True)))

    def _join(self, records: Sequence[SavedNode]) -> None:
        """Add nodes to the swarm. If there is none, the first manager creates it; the others join in parallel."""
        nodes, due = self.nodes, {record.name for record in records}
        found = _in_parallel(lambda node: _require_state(node) if node.name in due else _look(node), nodes)
        states = dict(zip((node.name for node in nodes), found, strict=True))
        outside = [
            node
            for node in nodes
            if node.name in due and (own := states[node.name]) is not None and own.state == swarm.OUTSIDE
        ]
        managers = [node for node in nodes if (own := states[node.name]) is not None and own.is_manager]
        if not outside:
            return
        if not managers:
            if len(outside) < len(nodes):
                raise Unavailable("no manager of this lab's swarm answers: start one, then run `shoal lab up` again")
            founder = next(node for node in outside if node.role == "manager")
            swarm.init_swarm(founder.client, founder.address)
            outside.remove(founder)
            managers = [founder]
        tokens = _first_response(managers)
        remote = managers[0].address
        _in_parallel(lambda node: swarm.join(node.client, node.address, tokens[node.role], remote), outside)


def _new_state(
    name: str, scratch: Path | None, flags: Sequence[str], environment: Mapping[str, str] | None
) -> LabState:
    parent = user_directory() if is_rootless() else DEFAULT_SCRATCH
    directory = check_scratch((scratch or parent / f"shoal-lab-{name}").absolute())
    others = [state for other in list_labs() if (state := StateFile(other).find()) is not None]
    for other in others:
        if Path(other.scratch) == directory:
            raise Conflict(f'--scratch {directory}: it contains the data of lab "{other.name}"')
    if directory.exists() and any(directory.iterdir()):
        raise Conflict(f"--scratch {directory}: the directory isn't empty: use an empty or a new one")
    return LabState(
        name=name,
        scratch=str(directory),
        network=choose_network([*kernel.networks_in_use(), *(f"{other.network}.0/24" for other in others)]),
        # without cgroups, only runc's records say which containers a node has
        flags=(*flags, "--default-runtime=runc") if is_rootless() else tuple(flags),
        owner=0 if is_rootless() else int(os.environ.get("SUDO_UID") or 0),
        environment=dict(environment or {}),
        owns_scratch=not directory.exists(),
    )


def take_down(name: str) -> bool:
    """Stop and remove everything that belongs to a lab; return whether there was a state file.

    Raises:
        ShoalError: a process does not end.
    """
    file = StateFile(check_name(name))
    with file.lock():
        try:
            state = file.find()
        finally:
            # disconnect all nodes first, so that none notices that others end
            kernel.disconnect(name)
        if state is not None:
            shaping.stop_shaper(state)
            if state.relay is not None:
                send(state.relay, signal.SIGKILL)
                wait_for_end(state.relay, KILL_SECONDS)
            nodes = [LabNode(file, record.name) for record in state.nodes]
            _in_parallel(lambda node: node.cut_power(), nodes)
            for node in nodes:
                node.erase()
            scratch = Path(state.scratch)
            if state.owns_scratch and scratch.exists():
                scratch.rmdir()
        kernel.remove_namespaces(name)
        file.erase()
    return state is not None


def _by_id_and_name(responses: Sequence[tuple[list[swarm.ListedNode], bool]]) -> dict[str, swarm.ListedNode]:
    """Return the swarm's nodes by id and by host name, preferably as reported by a manager with a quorum."""
    listed = min(responses, key=lambda response: response[1])[0] if responses else []
    # of several nodes with the same name, all but one have left
    by_name = {member.host_name: member for member in sorted(listed, key=lambda member: member.state == "ready")}
    return by_name | {member.node_id: member for member in listed}


def _look(node: LabNode) -> swarm.LocalSwarmState | None:
    return swarm.read_swarm_state(node.client)


def _require_state(node: LabNode) -> swarm.LocalSwarmState:
    own = swarm.read_swarm_state(node.client, swarm.CHANGE_SECONDS)
    if own is None:
        raise Unavailable(f"{node.name} doesn't say whether it is in the swarm: run `shoal lab up` again")
    return own


def _first_response(managers: Iterable[LabNode]) -> dict[Role, str]:
    error: ShoalError = NotFound("there is no manager")
    for manager in managers:
        try:
            return swarm.read_tokens(manager.client)
        except (DaemonUnreachable, ShoalError) as found:
            error = found
    raise error


def _in_parallel(function: Callable[[Item], Result], items: Sequence[Item]) -> list[Result]:
    """Call a function for all items in parallel and return the results; raise an error once all calls have ended."""
    if not items:
        return []
    with ThreadPoolExecutor(len(items)) as pool:
        calls = [pool.submit(function, item) for item in items]
    return [call.result() for call in calls]
