"""The leader's calls to webhooks, registries, routes and the logs of tasks."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from shoal.manager.images.auto_update import Registry
from shoal.manager.status.heartbeat import Ping
from shoal.manager.status.notifier import Post, ReadOutput
from shoal.manager.status.webhook import ping, post
from shoal.model.monitoring import DiskFault
from shoal.model.routes import RequestPage


@dataclass(frozen=True)
class ExternalCalls:
    """How the leader reaches what is outside its process. The simulation replaces it."""

    post: Post = post
    registry: Registry | None = None
    ping: Ping = ping
    read_output: ReadOutput | None = None
    # both of the node that this manager runs on
    request_page: RequestPage | None = None
    disk_fault: Callable[[], DiskFault | None] = lambda: None
