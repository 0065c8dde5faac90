"""Follows a swarm through Docker's API and passes changes on to open pages.

Changes of tasks come as events, an extension of `GET /events`; a daemon without it is asked for its tasks again and
again. If the daemon goes away, hangs or loses the majority, another one of the given hosts takes over.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Any, TypeVar

from shoal.client.connection import Client, DaemonUnreachable
from shoal.client.exchange import Response
from shoal.client.streams import read_objects
from shoal.dashboard.manager_watch import find_better, knows_leader, watch
from shoal.dashboard.swarm_state import TaskRow, is_shown, node_row, quorum, service_row, task_row, task_row_of_event
from shoal.errors import ShoalError
from shoal.lib.backoff import Backoff
from shoal.lib.json_types import Json

EVENT_TYPES = ("node", "service", "network", "task")
# changes within this time reach the pages together
BATCH_SECONDS = 0.1
# leadership changes without an event
NODES_SECONDS = 2.0
POLL_SECONDS = 1.0
TASKS_WANTED = '{"desired-state":["running","ready","shutdown","complete"]}'
# a page that reads too slowly is told to load everything again
MAX_WAITING_CHANGES = 200
T = TypeVar("T")


class Page:
    """The changes that one open page hasn't received yet. `overflowed`: it missed some and must load everything."""

    def __init__(self) -> None:
        self.changes: asyncio.Queue[Json] = asyncio.Queue(MAX_WAITING_CHANGES)
        self.overflowed = False


class SwarmFeed:
    """The current state of a swarm, for any number of pages.

    Args:
        client: the first connection.
        connect: returns a new client, which chooses among the swarm's managers anew.
    """

    def __init__(self, client: Client, connect: Callable[[], Client]) -> None:
        self.client = client
        self._connect = connect
        # ends when the present manager is given up
        self._following: asyncio.Task[Client | None] | None = None
        self._has_leader = True
        self._confirmed_at_ms = 0
        self._pages: set[Page] = set()
        self._network_names: dict[str, str] = {}
        self._dirty_services: set[str] = set()
        self._dirty_tasks: set[str] = set()
        self._nodes_are_dirty = False
        self._has_missed_events = False
        self.nodes: dict[str, Json] = {}
        self.services: dict[str, Json] = {}
        self.tasks: dict[str, TaskRow] = {}
        self.error = "connecting"

    def snapshot(self) -> Json:
        """Return everything that a page shows."""
        return {
            **self._freshness(),
            "host": self.client.host,
            "nodes": self.nodes,
            "services": self.services,
            "tasks": self.tasks,
            "quorum": quorum(list(self.nodes.values())),
        }

    def _freshness(self) -> Json:
        """`staleSince`: when the state was last known to be current, if it isn't now. Without an error: no leader."""
        is_current = not self.error and self._has_leader
        return {
            "error": self.error,
            "staleSince": None if is_current else self._confirmed_at_ms,
        }

    async def ask(self, read: Callable[[Client], T]) -> T:
        """Return what a blocking function reads from the manager, unless that is given up first. Raises ShoalError."""
        if self._following is None or self._following.done():
            raise DaemonUnreachable(self.error)
        reading = asyncio.create_task(asyncio.to_thread(read, self.client))
        try:
            await asyncio.wait([reading, self._following], return_when=asyncio.FIRST_COMPLETED)
            if not reading.done():
                raise DaemonUnreachable(f"the daemon at {self.client.host} doesn't answer")
            return reading.result()
        finally:
            reading.cancel()

    def open_page(self) -> Page:
        """Begin to collect changes for a page."""
        page = Page()
        self._pages.add(page)
        return page

    def close_page(self, page: Page) -> None:
        """Stop collecting changes for a page."""
        self._pages.discard(page)

    async def run(self) -> None:
        """Follow the swarm until cancelled."""
        backoff = Backoff(first_seconds=0.2, max_seconds=2.0)
        while True:
            better = None
            try:
                await asyncio.to_thread(knows_leader, self.client)
                self._following = asyncio.create_task(self._follow_while_usable(backoff))
                better = await self._following
            except (ShoalError, OSError, ValueError, KeyError) as error:
                self.error = error.message if isinstance(error, ShoalError) else f"unexpected response: {error!r}"
            else:
                self.error = f"the daemon at {self.client.host} {'knows no leader' if better else 'went away'}"
            self._publish(self._freshness())
            if self.client.has_several_hosts:
                await asyncio.to_thread(self.client.close)
                self.client = better or self._connect()
            await asyncio.sleep(backoff.next_delay_seconds())

    async def _follow_while_usable(self, backoff: Backoff) -> Client | None:
        """Return a client of a better manager, or None if this one has gone away. Raises ShoalError."""
        tasks: list[asyncio.Task[Client | None]] = [
            asyncio.create_task(self._follow(backoff)),
            asyncio.create_task(watch(self.client, self._note_leader)),
        ]
        if self.client.has_several_hosts:
            tasks.append(asyncio.create_task(find_better(self._connect, lambda: not self._has_leader)))
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            return done.pop().result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _note_leader(self, has_leader: bool) -> None:
        if has_leader and not self.error:
            self._confirmed_at_ms = time.time_ns() // 1_000_000
        if has_leader != self._has_leader:
            self._has_leader = has_leader
            self._publish(self._freshness())

    async def _follow(self, backoff: Backoff) -> None:
        """Load the state and apply changes until the daemon goes away."""
        events: asyncio.Queue[Json | None] = asyncio.Queue()
        loop = asyncio.get_running_loop()
        filters = '{"type":[' + ",".join(f'"{each}"' for each in EVENT_TYPES) + "]}"
        stream = await asyncio.to_thread(self.client.follow, "/events", {"filters": filters})

        def read(stream: Response) -> None:
            try:
                for event in read_objects(stream):
                    loop.call_soon_threadsafe(events.put_nowait, event)
            except (ShoalError, OSError, ValueError):
                pass
            finally:
                loop.call_soon_threadsafe(events.put_nowait, None)

        reading = asyncio.create_task(asyncio.to_thread(read, stream))
        try:
            has_task_events = await self._load()
            backoff.reset()
            while True:
                batch = await _take(events, NODES_SECONDS if has_task_events else POLL_SECONDS)
                if None in batch:
                    return
                changed_tasks = self._apply([event for event in batch if event is not None])
                if not batch:
                    self._nodes_are_dirty = True
                if self._has_missed_events or not has_task_events:
                    self._has_missed_events = False
                    await self._load_tasks()
                await self._refresh(changed_tasks)
        finally:
            stream.close()
            await asyncio.gather(reading, return_exceptions=True)

    async def _load(self) -> bool:
        """Load everything; return whether the daemon sends events of tasks."""
        version = await self._get("/version")
        networks = await self._get("/networks")
        self._network_names = {each["Id"]: each["Name"] for each in networks}
        self.nodes = {node["ID"]: node_row(node) for node in await self._get("/nodes")}
        services = await self._get("/services")
        self.services = {each["ID"]: service_row(each, self._network_names) for each in services}
        await self._load_tasks()
        self.error = ""
        self._note_leader(self._has_leader)
        self._publish({"reload": True})
        return (version.get("Platform") or {}).get("Name") == "Shoal"

    async def _load_tasks(self) -> None:
        rows = {task["ID"]: task_row(task) for task in await self._get("/tasks", {"filters": TASKS_WANTED})}
        shown = {task_id: row for task_id, row in rows.items() if is_shown(row)}
        changes: Json = {task_id: row for task_id, row in shown.items() if self.tasks.get(task_id) != row}
        changes |= dict.fromkeys(self.tasks.keys() - shown.keys())
        self.tasks = shown
        if changes:
            self._publish({"tasks": changes})

    def _apply(self, events: list[Json]) -> Json:
        """Apply events; return the changed tasks, with None for those that are no longer shown."""
        changed: Json = {}
        for event in events:
            kind, object_id = event.get("Type"), event["Actor"]["ID"]
            if kind == "node":
                self._nodes_are_dirty = True
            elif kind == "service":
                self._dirty_services.add(object_id)
            elif kind == "task" and event["Action"] == "missed":
                self._has_missed_events = True
            elif kind == "task":
                row = task_row_of_event(event["Actor"]["Attributes"]) if event["Action"] != "remove" else None
                if row is not None and is_shown(row):
                    changed[object_id] = self.tasks[object_id] = row
                elif self.tasks.pop(object_id, None) is not None:
                    changed[object_id] = None
                if row is not None and self.services.get(row[0], {}).get("update"):
                    # the message of an update changes with its tasks
                    self._dirty_services.add(row[0])
        return changed

    async def _refresh(self, changed_tasks: Json) -> None:
        """Load what events said has changed, and publish it together with the tasks."""
        changes: Json = {"tasks": changed_tasks} if changed_tasks else {}
        if self._nodes_are_dirty:
            self._nodes_are_dirty = False
            nodes = {node["ID"]: node_row(node) for node in await self._get("/nodes")}
            if any(row["state"] == "down" != nodes.get(key, row)["state"] for key, row in self.nodes.items()):
                # the tasks of a node are listed as unwanted while it is down, and no event takes that back
                self._has_missed_events = True
            if nodes != self.nodes:
                changes["nodes"] = {key: row for key, row in nodes.items() if self.nodes.get(key) != row}
                changes["nodes"] |= dict.fromkeys(self.nodes.keys() - nodes.keys())
                self.nodes = nodes
                changes["quorum"] = quorum(list(nodes.values()))
        dirty, self._dirty_services = self._dirty_services, set()
        for service_id in dirty:
            row = await self._load_service(service_id)
            if row != self.services.get(service_id):
                changes.setdefault("services", {})[service_id] = row
            if row is None:
                self.services.pop(service_id, None)
            else:
                self.services[service_id] = row
        if changes:
            self._publish(changes)

    async def _load_service(self, service_id: str) -> Json | None:
        response = await asyncio.to_thread(self.client.request, "GET", f"/services/{service_id}")
        if response.status == 404:
            return None
        networks = {each.get("Target") for each in response.body["Spec"]["TaskTemplate"].get("Networks") or ()}
        if not networks <= self._network_names.keys():
            self._network_names = {each["Id"]: each["Name"] for each in await self._get("/networks")}
        return service_row(response.body, self._network_names)

    async def _get(self, path: str, query: dict[str, str] | None = None) -> Any:
        return await asyncio.to_thread(self.client.get, path, query)

    def _publish(self, change: Json) -> None:
        for page in self._pages:
            if page.changes.full():
                page.overflowed = True
            else:
                page.changes.put_nowait(change)


async def _take(events: asyncio.Queue[Json | None], timeout_seconds: float) -> list[Json | None]:
    """Return the next events, together with those that follow shortly after; none after the timeout."""
    try:
        async with asyncio.timeout(timeout_seconds):
            batch = [await events.get()]
    except TimeoutError:
        return []
    await asyncio.sleep(BATCH_SECONDS)
    while not events.empty():
        batch.append(events.get_nowait())
    return batch
