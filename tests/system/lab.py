"""A lab for tests: a whole swarm of real shoalds, each on a host of its own, taken away at the end whatever happens.

with running_lab(managers=3, workers=1) as lab:
    lab.node("m1").docker("node", "ls")
    lab.node("m1").kill()
"""

from __future__ import annotations

import contextlib
import secrets
import shutil
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from shoal.lab.lab import Lab, take_down
from shoal.lab.node import LabNode
from shoal.lab.state import DEFAULT_SCRATCH
from shoal.model.base import replace
from tests.standby_switch import follow_switch
from tests.suite.admission import admitted
from tests.suite.evidence import watched
from tests.system.etcd.lab_etcd import LabEtcd
from tests.system.stores import current
from tests.system.swarm import get


@contextlib.contextmanager
def running_lab(
    managers: int,
    workers: int,
    environment: Mapping[str, str] | None = None,
    flags: Sequence[str] = (),
    etcd: LabEtcd | None = None,
    prepare: Callable[[Lab], None] | None = None,
    has_disks: bool = False,
    places_per_node: int = 1,
    private_folders: Sequence[Path] = (),
) -> Iterator[Lab]:
    """Run a lab in which every node is in the swarm and has the image `busybox`.

    Args:
        managers: m1, which has made the swarm, m2, …
        workers: w1, w2, …
        environment: more variables of each shoald.
        flags: more flags of each shoald.
        etcd: keeps the swarm's state; None: the store of the running test does.
        prepare: called once the bridge exists, before any node starts.
        has_disks: each node has a disk of its own, which can fail.
        places_per_node: more than one if a node's tasks keep the processor busy; see `admission.py`.
        private_folders: each node has its own at these paths; it shares all others with this machine.
    """
    members = current().etcd_members
    if etcd is None and members:
        etcd = LabEtcd(members)
    scratch = Path(tempfile.mkdtemp(prefix="shoal-lab-"))
    name = f"t{secrets.token_hex(4)}"

    def before_nodes(network: str) -> None:
        if etcd is not None:
            etcd.start(name, network)
        if prepare is not None:
            prepare(Lab(name))

    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, scratch)
        stack.enter_context(admitted(places_per_node * (managers + workers)))
        stack.callback(take_down, name)
        if etcd is not None:
            stack.callback(etcd.stop)
        stack.enter_context(watched(scratch))
        lab = Lab.up(
            managers=managers,
            workers=workers,
            name=name,
            scratch=scratch,
            environment=environment,
            flags=[*flags, *(etcd.flags if etcd is not None else ())],
            prepare=before_nodes,
            has_disks=has_disks,
            private_folders=private_folders,
        )
        follow_switch(lab.node("m1"))
        yield lab


@contextlib.contextmanager
def name_for_lab(nodes: int, scratch: Path | None = None) -> Iterator[str]:
    """Make room for a lab that the test starts itself, and take away what is left of it."""
    name = f"t{secrets.token_hex(4)}"
    with admitted(nodes):
        try:
            with watched(scratch or DEFAULT_SCRATCH / f"shoal-lab-{name}"):
                yield name
        finally:
            take_down(name)


def node_id(node: LabNode) -> str:
    """Return the id of a node in its swarm, by its own word."""
    return str(get(node, "/info")["Swarm"]["NodeID"])


def nodes(manager: LabNode) -> dict[str, dict[str, Any]]:
    """Return the nodes by id, as this manager tells them."""
    return {node["ID"]: node for node in get(manager, "/nodes")}


def managers_in(manager: LabNode) -> dict[str, str]:
    """Return the managers with their status, as `docker node ls` shows them; none if it is refused."""
    listed = manager.docker("node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}", check=False)
    lines = listed.stdout.splitlines()
    return {name: status for name, _, status in (line.partition(" ") for line in lines) if status}


def restart_with(lab: Lab, node: LabNode, flags: Sequence[str]) -> None:
    """Restart a node's shoald with other flags, which all nodes of the lab use that are started from now on."""
    if node.daemon is not None:
        node.stop()
    lab._file.change(lambda state: replace(state, flags=tuple(flags)))
    node.start()
