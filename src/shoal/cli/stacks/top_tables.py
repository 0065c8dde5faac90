"""The two tables of `shoal stack top`, from the reply of `GET /shoal/top`."""

from __future__ import annotations

from shoal.cli.services.findings import time_text
from shoal.language.tables import table_text
from shoal.language.texts import counted, size_text
from shoal.lib.json_types import Json
from shoal.model.status.finding import listed

NOTHING = "-"
# a younger service's growth says since when it is
WHOLE_HOUR_SECONDS = 3500
NOTICED_BYTES = 1 << 20
WIDE_COLUMNS = 110


def top_lines(found: Json, stack: str | None, width: int | None, max_paths: int, max_services: int = 0) -> list[str]:
    """`max_services`: 0 for all; otherwise those that use the most processor time are shown."""
    prefix, services, paths = f"{stack}_" if stack else "", found["Services"], found["Paths"]
    if 0 < max_services < len(services):
        services = sorted(services, key=lambda each: -each["CPU"])[: max_services - 1]
    head = ["SERVICE", "CPU", "MEMORY", "GROWTH IN 1 H", "RESTARTS", "NODES"]
    lines = table_text([head, *(_service_cells(each, prefix) for each in services)], width).splitlines()
    lines += _further(len(found["Services"]) - len(services), "more service")
    if not paths:
        has_routes = any(each["HasRoutes"] for each in found["Services"])
        remark = f"No requests since {time_text(found['Since'])}." if has_routes else "No service has a route."
        return [*lines, "", remark]
    is_sampled = any(each["Samples"] < each["Requests"] for each in paths)
    lines += ["", f"Requests since {time_text(found['Since'])}{', estimated from a sample' * is_sampled}:"]
    head = ["SERVICE", "PATH", "REQUESTS", "ERRORS", "MEDIAN", "95%", "BEFORE", "TIME", "SLOW SINCE"]
    # on a narrow terminal, the paths need the room
    is_narrow = width is not None and width < WIDE_COLUMNS
    rows = [head, *(_path_cells(each, prefix, is_narrow) for each in paths[:max_paths])]
    is_one_service = stack is not None and sum(each["HasRoutes"] for each in found["Services"]) == 1
    has_slowdown = any(row[-1] for row in rows[1:])
    rows = [row[int(is_one_service) : None if has_slowdown else -1] for row in rows]
    lines += (line.rstrip() for line in table_text(rows, width).splitlines())
    return [*lines, *_further(len(paths) - max_paths, "more path")]


def missing_text(found: Json) -> str:
    return f"no answer from {listed(found['Missing'])}, whose tasks and requests are missing"


def _further(count: int, noun: str) -> list[str]:
    return [f"and {counted(count, noun)}; --format json has all"] if count > 0 else []


def _service_cells(service: Json, prefix: str) -> list[str]:
    limit = f" of {size_text(service['MemoryLimit'], binary=True)}" if service["MemoryLimit"] else ""
    return [
        service["Name"].removeprefix(prefix),
        f"{service['CPU']:.0%}",
        size_text(service["Memory"], binary=True) + limit if service["Memory"] else NOTHING,
        _growth_text(service["MemoryGrowth"], service["MemoryGrowthSeconds"]),
        str(service["Restarts"]),
        ", ".join(service["Nodes"]) or NOTHING,
    ]


def _growth_text(growth_bytes: int | None, seconds: int) -> str:
    if growth_bytes is None:
        return NOTHING
    span = f" in {max(seconds // 60, 1)} min" if seconds < WHOLE_HOUR_SECONDS else ""
    if abs(growth_bytes) < NOTICED_BYTES:
        return "steady"
    return f"{'-' if growth_bytes < 0 else '+'}{size_text(abs(growth_bytes), binary=True)}{span}"


def _path_cells(path: Json, prefix: str, is_narrow: bool) -> list[str]:
    slowdown = path["SlowSince"]
    is_new = slowdown is not None and slowdown["P95MillisecondsBefore"] is None
    release = slowdown["Release"] if slowdown else ""
    if is_narrow:
        release = release.replace("deployment ", "#").partition(" (")[0]
    return [
        path["Service"].removeprefix(prefix),
        path["Path"],
        str(path["Requests"]),
        str(path["Errors"]),
        *(_time_text(path[key]) for key in ("MedianMilliseconds", "P95Milliseconds", "P95MillisecondsBefore")),
        f"{path['Share']:.0%}",
        release + ", new" * is_new,
    ]


def _time_text(milliseconds: int | None) -> str:
    if milliseconds is None:
        return NOTHING
    return f"{milliseconds} ms" if milliseconds < 1000 else f"{milliseconds / 1000:.1f} s"
