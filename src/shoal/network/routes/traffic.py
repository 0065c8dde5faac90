"""Reads the traffic of routes from HAProxy's statistics. Pure."""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable, Mapping

from shoal.model.routes import RouteTiming, RouteTraffic, TaskTraffic
from shoal.network.routes.layout import FILTERS, WEBSOCKETS, address_of

STATUS_CLASSES = ("1xx", "2xx", "3xx", "4xx", "5xx")
# attempts that were repeated at the same server, or at another; last ones that got no connection, or no response
FAILURE_COLUMNS = ("wretr", "wredis", "econ", "eresp")
# of about 200: keeping them all is a large part of what an idle node with many routes does
COLUMNS = frozenset(
    ("svname", "status", "stot", "scur", "rtime", *FAILURE_COLUMNS, *(f"hrsp_{each}" for each in STATUS_CLASSES))
)

Row = Mapping[str, str]


def rows_by_backend(replies: Iterable[str]) -> dict[str, list[Row]]:
    """Parse replies to `show stat`."""
    rows: dict[str, list[Row]] = {}
    for reply in replies:
        lines = filter(None, csv.reader(reply.removeprefix("# ").splitlines()))
        places = {name: place for place, name in enumerate(next(lines, ())) if name in COLUMNS}
        for line in lines:
            row = {name: line[place] for name, place in places.items() if place < len(line)}
            rows.setdefault(line[0], []).append(row)
    return rows


def entries_by_backend(reply: str) -> dict[str, Row]:
    """Parse the reply to `show table`."""
    entries = (dict(re.findall(r"(\w+)=(\S+)", line)) for line in reply.splitlines())
    return {each["key"]: each for each in entries if "key" in each}


def timings_by_backend(reply: str) -> dict[str, RouteTiming]:
    return {
        backend: RouteTiming(
            responses=int(each["gpc0"]), slow_responses=int(each["gpc1"]), milliseconds=int(each["gpt0"])
        )
        for backend, each in entries_by_backend(reply).items()
    }


def backends_of(value: str, options: Mapping[str, str]) -> list[str]:
    """Return the backends of an entry in the map of routes. That for websockets is the last."""
    main = value.partition(":")[0]
    return [main, *filter(None, (options.get(f"{main}:{kind}") for kind in FILTERS)), main + WEBSOCKETS]


def traffic_of(
    key: str,
    value: str,
    rows: Mapping[str, list[Row]],
    counted: str | None = None,
    options: Mapping[str, str] = {},
    timings: Mapping[str, RouteTiming] = {},
    odd: Mapping[str, Row] = {},
) -> RouteTraffic:
    """Return the traffic of a route, given its entry in the map of routes.

    `counted`: if it has ignored paths, the reply to `show table` for its backend.
    """
    backend, _, _, service_id, service_name = value.split(":")
    names = backends_of(value, options)
    *requests, websockets = (_totals(rows.get(name, ())) for name in names)
    tasks = _by_task(row for name in names[:-1] for row in rows.get(name, ()) if row["svname"] != "BACKEND")

    def total(column: str) -> int:
        return sum(_number(row, column) for row in (*requests, websockets))

    def without_ignored(column: str, counter: str) -> int:
        found = re.search(rf"\b{counter}=([0-9]+)", counted or "")
        return total(column) if counted is None else int(found[1]) if found else 0

    return RouteTraffic(
        address=address_of(key),
        service_id=service_id,
        service_name=service_name,
        requests=total("stot"),
        responses={each: total(f"hrsp_{each}") for each in STATUS_CLASSES},
        in_progress=total("scur"),
        websockets=_number(websockets, "scur"),
        counted_requests=without_ignored("stot", "http_req_cnt"),
        counted_in_progress=without_ignored("scur", "conn_cur"),
        response_seconds=_number(max(requests, key=lambda row: _number(row, "stot")), "rtime") / 1000,
        task_responses=sum(each.responses for each in tasks.values()),
        tasks=tasks,
        odd_requests=_number(odd.get(backend, {}), "gpc0"),
        forwarded_requests=_number(odd.get(backend, {}), "gpc1"),
        looping_requests=_number(odd.get(backend, {}), "gpc2"),
        timing=timings.get(backend, RouteTiming()),
        silent_task_ids=tuple(
            row["svname"].partition(".")[0]
            for row in rows.get(backend, ())
            if row["svname"] != "BACKEND" and row["status"].startswith("DOWN")
        ),
    )


def _by_task(servers: Iterable[Row]) -> dict[str, TaskTraffic]:
    tasks: dict[str, TaskTraffic] = {}
    for row in servers:
        task_id = row["svname"].partition(".")[0]
        before = tasks.get(task_id, TaskTraffic())
        responses = sum(_number(row, f"hrsp_{each}") for each in STATUS_CLASSES)
        tasks[task_id] = TaskTraffic(
            requests=before.requests + _number(row, "stot"),
            responses=before.responses + responses,
            errors=before.errors + _number(row, "hrsp_5xx") + _number(row, "eresp"),
            failed_attempts=before.failed_attempts + sum(_number(row, each) for each in FAILURE_COLUMNS),
            in_progress=before.in_progress + _number(row, "scur"),
        )
    return tasks


def _totals(rows: Iterable[Row]) -> Row:
    return next((row for row in rows if row["svname"] == "BACKEND"), {})


def _number(row: Row, column: str) -> int:
    return int(row.get(column) or 0)
