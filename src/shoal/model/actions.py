"""Log entries: actions on the store, each with its preconditions.

Preconditions are checked when the entry is applied, with the same result on every member; an entry applies completely
or not at all. Patches contain only the changed fields. Those of tasks never move a task backwards, so two control loops
that write to the same task at the same time don't undo each other's changes.
"""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.objects import (
    Endpoint,
    JobStatus,
    ManagerStatus,
    NetworkAttachment,
    NodeDescription,
    NodeStatus,
    StoreObject,
    TaskStatus,
    UpdateStatus,
)
from shoal.model.rollouts import Rollout
from shoal.model.specs import GenericResource
from shoal.model.states import TaskState

LOG_FORMAT = 1
# What a manager must know to apply this release's entries (docs/adr/0021).
FEATURE_LEVEL = 8
# that of an entry in parts, which is the highest that this release knows
HIGHEST_LEVEL = 9


class Create(Struct, tag="create"):
    """Add a new object. Fails if its id exists, its name is taken, or one of its ports or addresses is in use."""

    object: StoreObject


class Replace(Struct, tag="replace"):
    """Replace an object of version `expected_version`; with None, of any version."""

    object: StoreObject
    expected_version: int | None = None


class Remove(Struct, tag="remove"):
    """Remove an object. A missing one is an error if it `must_exist` or a version is expected."""

    kind: str
    id: str
    expected_version: int | None = None
    must_exist: bool = False


class PatchTask(Struct, tag="patch-task"):
    """Move a task forward. An earlier state than the current one is ignored, and so is a task that was removed.

    `node_id` is set only once: a task never moves to another node. A new `pull_node_id` resets whether the image was
    pulled. An address that is in use elsewhere fails the entry. `awaited_node_id` takes effect with a new status, and
    `data_notice`, `starts_empty`, `expected_data` and `refused_damage` with the node.
    """

    id: str
    desired_state: TaskState | None = None
    status: TaskStatus | None = None
    node_id: str | None = None
    attachments: tuple[NetworkAttachment, ...] | None = None
    generic_resources: tuple[GenericResource, ...] | None = None
    pull_node_id: str | None = None
    pulled: bool = False
    awaited_node_id: str = ""
    data_notice: str = ""
    starts_empty: bool = False
    expected_data: tuple[str, ...] = ()
    refused_damage: dict[str, tuple[str, ...]] = {}
    takes_over: bool = False
    kept_because: str | None = None


class PatchService(Struct, tag="patch-service"):
    """Update the status fields of a service. Ignored unless the service's spec still has version `spec_version`.

    `clear_update_status` removes the update status, for which None means unchanged. With `seen_version`, `rollout` is
    ignored unless the service still has that version. A `rollout` alone gives the service no new version and isn't in
    the change feed: replayed logs must count versions as they did.
    """

    id: str
    spec_version: int
    endpoint: Endpoint | None = None
    update_status: UpdateStatus | None = None
    clear_update_status: bool = False
    job_status: JobStatus | None = None
    rebalancing: bool | None = None
    rollout: Rollout | None = None
    seen_version: int | None = None


class SwitchTraffic(Struct, tag="switch-traffic"):
    """Send traffic to tasks that had received none so far and stop the tasks they replace, at a single index.

    Ignored unless the service's spec still has version `spec_version`. Removed tasks are ignored.
    """

    service_id: str
    spec_version: int
    released_task_ids: tuple[str, ...]
    stopped_task_ids: tuple[str, ...] = ()
    update_status: UpdateStatus | None = None


class PatchNode(Struct, tag="patch-node"):
    """Update a node's status, description or raft member; ignored if the node was removed.

    `clear_manager_status` records that no raft member runs on the node.
    """

    id: str
    status: NodeStatus | None = None
    description: NodeDescription | None = None
    manager_status: ManagerStatus | None = None
    clear_manager_status: bool = False


Action = Create | Replace | Remove | PatchTask | PatchService | SwitchTraffic | PatchNode


class LogEntry(Struct):
    """An entry of the raft log. It contains time, ids and random values, so that applying it is deterministic."""

    actions: tuple[Action, ...]
    at_ns: int
    actor: str = ""
    format: int = LOG_FORMAT
    feature_level: int = 1
    # the name that the actor claims, or that of its token
    author: str = ""
    # if it has one, its actions were stored before it; see store/entry_parts.py
    parts_digest: bytes = b""
