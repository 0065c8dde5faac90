"""Events of the swarm, as shown by `docker events --filter scope=swarm`."""

from __future__ import annotations

from shoal.model.base import Struct


class Event(Struct):
    """One event: `kind` is node, service, network, secret or config; `action` is create, update or remove.

    `actor` is the client that caused it (empty: the swarm itself), `index` the log entry.
    """

    kind: str
    action: str
    id: str
    attributes: dict[str, str]
    at_ns: int
    index: int
    actor: str = ""
    # only in the history: see `LogEntry`
    author: str = ""


# The kind of the history's entries about incidents. Their action is a severity, and their time the incident's start.
INCIDENT = "incident"
TASK_FAILED, BACKED_UP, RAN = "task-failed", "backed-up", "ran"
DEPLOYED, DEPLOYMENT_ENDED = "deployed", "deployment-ended"


class Successes(Struct):
    """When the backups or the scheduled runs of one service have succeeded, in seconds since the epoch."""

    action: str
    name: str
    stack: str
    at_seconds: tuple[int, ...]
    # earlier ones were dropped
    is_cut: bool = False
