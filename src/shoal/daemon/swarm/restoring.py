"""Backs up a swarm from one of its managers, and creates a swarm with a single manager from a backup."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import msgspec
import structlog

from shoal.ca.root import Subject, make_request
from shoal.core.data.backups.recovery import plan_recovery
from shoal.daemon.host.layout import Layout, SwarmMembership
from shoal.daemon.swarm.backup import BackupHead, OpenedBackup, in_thread, open_as_written_down, seal
from shoal.daemon.swarm.credentials import Credentials
from shoal.daemon.swarm.joining import advertise_address, split_address_field
from shoal.daemon.swarm.node_runtime import NodeRuntime
from shoal.daemon.swarm.open_raft import new_raft_id, start_raft_from
from shoal.daemon.swarm.state_store import etcd_settings
from shoal.errors import InvalidArgument, Unimplemented
from shoal.lib.addresses import join_address
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.manager.group.root_change import active_root, sign_locally
from shoal.manager.lookup import require_cluster
from shoal.manager.manager import Manager
from shoal.model.actions import FEATURE_LEVEL, LogEntry
from shoal.model.backups import Recovery
from shoal.model.base import replace
from shoal.model.node_port import ManagerAddress
from shoal.model.objects import Node
from shoal.model.requests import RestoreRequest
from shoal.model.states import Role
from shoal.store.store import Store

_log = structlog.get_logger(__name__)

# The old swarm may have continued after the backup: skip versions and terms that its nodes may have seen.
INDEXES_SKIPPED = 1_000_000
TERMS_SKIPPED = 1_000


async def back_up(manager: Manager, membership: SwarmMembership, secret: str, now_ns: int) -> AsyncIterator[bytes]:
    """Yield an encrypted backup of the manager's state, including every write acknowledged before the call.

    Args:
        manager: the manager to back up.
        membership: its node's membership.
        secret: a passphrase; if empty, the swarm's unlock key is used.
        now_ns: the time of the backup.

    Raises:
        InvalidArgument: there is neither a passphrase nor an unlock key.
        Unavailable: there is no quorum, so the state may be outdated.
    """
    await manager.store.barrier()
    secret = secret or require_cluster(manager.store.view).unlock_key
    if not secret:
        raise InvalidArgument(
            "the backup contains the key of the swarm's root and must be encrypted: "
            "use --passphrase-file, or enable autolock to encrypt it with the unlock key"
        )
    head = BackupHead(
        cluster_id=membership.cluster_id,
        node_id=membership.node_id,
        index=manager.raft.applied_index,
        term=manager.raft.term,
        listen_address=membership.listen_address,
        advertise_address=membership.advertise_address,
        made_at_ns=now_ns,
    )
    pieces = seal(secret, head, manager.store.snapshot())
    _log.info("backup started", index=head.index)
    return in_thread(pieces)


async def restore(request: RestoreRequest, content: bytes, runtime: NodeRuntime) -> SwarmMembership:
    """Make this node the manager that the backup came from. When this returns, only the membership isn't on disk yet.

    Raises:
        InvalidArgument, Unauthenticated: an invalid backup, passphrase or address.
        Unavailable: the state belongs into an etcd that can't be used, or whose swarm still has managers.
    """
    repository_file, content = content[: request.repository_bytes], content[request.repository_bytes :]
    opened = await asyncio.to_thread(open_as_written_down, request.passphrase, content)
    opened = await asyncio.to_thread(_recovered, opened, repository_file, request.rehearsal, runtime)
    layout, store = runtime.layout, runtime.store
    membership = await asyncio.to_thread(_restore, request, opened, layout, runtime.clock, runtime.ids)
    index, term = opened.head.index + INDEXES_SKIPPED, opened.head.term + TERMS_SKIPPED
    if store.url:
        from shoal.etcd.bootstrap import begin_from_state

        settings = etcd_settings(membership, layout.raft)
        await begin_from_state(settings, store.access(), opened.state, index)
    else:
        await asyncio.to_thread(start_raft_from, layout, membership, opened.state, index, term)
    return replace(membership, store=store)


def _recovered(opened: OpenedBackup, repository_file: bytes, is_rehearsal: bool, runtime: NodeRuntime) -> OpenedBackup:
    """Return the backup with the state that the new swarm begins with."""
    store = Store(runtime.clock)
    store.restore(opened.state)
    recovery = Recovery(swarm_id=f"{opened.head.cluster_id}.{runtime.ids.new()[:8]}", is_rehearsal=is_rehearsal)
    actions = tuple(plan_recovery(store.view, recovery, repository_file))
    entry = LogEntry(actions=actions, at_ns=store.clock.now_ns(), feature_level=FEATURE_LEVEL)
    result = store.apply(opened.head.index + INDEXES_SKIPPED, msgspec.msgpack.encode(entry))
    if isinstance(result, Exception):
        raise result
    return replace(opened, state=tuple(store.snapshot()))


def _restore(request: RestoreRequest, opened: OpenedBackup, layout: Layout, clock: Clock, ids: Ids) -> SwarmMembership:
    head = opened.head
    store = Store(clock)
    store.restore(opened.state)
    cluster = require_cluster(store.view)
    node = store.view.get(Node, head.node_id)
    if node is None:
        raise InvalidArgument(f"the backup is inconsistent: it lacks the node {head.node_id} that made it")
    root = active_root(cluster)
    if not root.key:
        raise Unimplemented("restoring a swarm whose root key is held by an external CA is not supported")
    listen_host, listen_port = split_address_field("ListenAddr", request.listen_addr or head.listen_address)
    advertise = head.advertise_address
    if request.advertise_addr:
        advertise = advertise_address(request.advertise_addr, listen_host, listen_port)
    raft_id = new_raft_id(ids)
    membership = SwarmMembership(
        node_id=node.id,
        cluster_id=cluster.id,
        raft_id=raft_id,
        advertise_address=advertise,
        listen_address=join_address(listen_host, listen_port),
        node_number=node.number,
        managers=(ManagerAddress(node_id=node.id, raft_id=raft_id, address=advertise),),
    )
    made = make_request()
    subject = Subject(node_id=node.id, role=Role.MANAGER, cluster_id=cluster.id)
    certificate = sign_locally(cluster, made.request, subject, clock.now_ns())
    roots = cluster.root_ca.certificate if cluster.root_ca is not None else root.certificate
    Credentials(layout.certificate_files, clock).store(made.key, certificate, roots)
    return membership
