"""Notices that a repository is gone or was replaced, as when its storage is no longer mounted.

If `/mnt/backups` isn't mounted, a backup could create a new repository on the host's own disk, and succeed. So the
swarm remembers the id of the repository at each address, and only a person may allow another.
"""

from __future__ import annotations

from shoal.core.data.backups.repository import parse_repository
from shoal.core.data.backups.saved_data import plan_lost_repository
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.model.actions import Action
from shoal.model.backups import BACKUPS, REPOSITORIES, BackupState, KnownRepository, Repository
from shoal.model.base import replace
from shoal.model.objects import Secret

LOST_TEXT = "its snapshots were in a repository that is gone"
MOVED_TEXT = "its secret has since named another address, where a restore may not find that backup"


def address_key(repository: Repository) -> str:
    return repository.address.rstrip("/")


def accepts_any(state: BackupState) -> bool:
    """Whether the backup under way is the one for which a user has allowed a new repository."""
    return state.accepts_new_repository and not state.is_queued


def may_create(view: SwarmView, repository: Repository, state: BackupState) -> bool:
    """Whether a backup may create the repository if it finds none."""
    # earlier versions didn't record where they had saved
    has_saved_somewhere = bool(state.succeeded_at_ns) and not (state.repository_address or state.repository_id)
    return accepts_any(state) or (REPOSITORIES.get(view, address_key(repository)) is None and not has_saved_somewhere)


def replaced_id(view: SwarmView, repository: Repository, node_id: str, found_id: str) -> str:
    """Return the id of the repository that a node should have found instead; empty if it has found the right one."""
    ids = _known_ids(view, repository)
    if found_id in ids.values():
        return ""
    if repository.address.startswith("/"):
        # the same path may lead to a different repository on each node
        return ids.get(node_id, "")
    return next(iter(ids.values()), "")


def plan_found_repository(view: SwarmView, repository: Repository, node_id: str, found_id: str) -> list[Action]:
    """Record what a node has found, and that the backups in its predecessor no longer count.

    `found_id` is empty if the node's version doesn't report it.
    """
    key, ids, lost_id = address_key(repository), dict(_known_ids(view, repository)), ""
    if found_id:
        lost_id = replaced_id(view, repository, node_id, found_id)
        ids[node_id] = found_id
    known = KnownRepository(
        ids={node: repository_id for node, repository_id in ids.items() if repository_id != lost_id}
    )
    actions = []
    if known != REPOSITORIES.get(view, key):
        actions.append(REPOSITORIES.put(view, key, known))
    for slot, state in BACKUPS.all(view).items():
        if lost_id and state.repository_id == lost_id:
            actions.append(BACKUPS.put(view, slot, replace(state, error=LOST_TEXT, snapshots=(), proven_at_ns=0)))
    if lost_id:
        actions += plan_lost_repository(view, lost_id)
    return actions


def with_address_warning(state: BackupState, secret: Secret | None) -> BackupState:
    """Warn for as long as the last backup went elsewhere than the next restore will look."""
    try:
        address = address_key(parse_repository(secret.spec.data if secret else b"", ""))
    except InvalidArgument:
        return state
    if state.repository_address not in ("", address):
        return replace(state, warning=MOVED_TEXT)
    if state.warning == MOVED_TEXT:
        return replace(state, warning="")
    return state


def _known_ids(view: SwarmView, repository: Repository) -> dict[str, str]:
    return (REPOSITORIES.get(view, address_key(repository)) or KnownRepository()).ids
