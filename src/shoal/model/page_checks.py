"""The requests with which a node asks a task itself for a page, and what they show."""

from __future__ import annotations

from enum import IntEnum

from shoal.model.base import Struct


class Standard(IntEnum):
    """What an earlier answer demands of a later one."""

    NONE = 0
    # anything but silence or a server error
    ANSWER = 1
    # a page or a redirect
    PAGE = 2


class TaskRequest(Struct):
    """A GET for a task's own address. `port` 0: the one that the new task's node has found for its routes.

    `is_from_gateway`: the address is in the routing mesh. Otherwise, the request comes from the new task's networks.
    """

    address: str
    port: int
    host: str
    path: str = "/"
    protocol: str = "http"
    headers: dict[str, str] = {}
    is_from_gateway: bool = True


class PageComparison(Struct):
    """A page that a new task must answer as well as an old one does, up to the `highest` standard."""

    url: str
    new: TaskRequest
    old: TaskRequest
    highest: Standard = Standard.PAGE


class BadPage(Struct):
    """A page that a new task answers worse than an old one. `status`: 0 if it gives no answer."""

    url: str
    status: int
