"""Sums up disk usage for `GET /system/df` since API 1.52."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.lib.json_types import Json

_ACTIVE_STATES = frozenset({"running", "paused", "restarting"})


def usage_by_kind(lists: Json, layers_bytes: int, verbose: bool) -> Json:
    """Return total, active and reclaimable usage of each kind of object.

    Args:
        lists: the objects, as earlier versions of the API return them.
        layers_bytes: the space of all images.
        verbose: include the objects.
    """
    view: Json = {}
    if "Images" in lists:
        images = lists["Images"]
        free = layers_bytes - sum(image["Size"] - image["SharedSize"] for image in images if image["Containers"])
        active = sum(1 for image in images if image["Containers"])
        view["ImageUsage"] = _usage(images, active, layers_bytes, free, verbose)
    if "Containers" in lists:
        containers = lists["Containers"]
        sizes = [(each["SizeRw"], each["State"] in _ACTIVE_STATES) for each in containers]
        view["ContainerUsage"] = _usage(containers, *_sums(sizes), verbose)
    if "Volumes" in lists:
        volumes = lists["Volumes"]
        sizes = [(each["UsageData"]["Size"], each["UsageData"]["RefCount"] > 0) for each in volumes]
        view["VolumeUsage"] = _usage(volumes, *_sums(sizes), verbose)
    if "BuildCache" in lists:
        cache = lists["BuildCache"]
        sizes = [(0 if each["Shared"] else each["Size"], each["InUse"]) for each in cache]
        view["BuildCacheUsage"] = _usage(cache, *_sums(sizes), verbose)
    return view


def _sums(sizes: Iterable[tuple[int, bool]]) -> tuple[int, int, int]:
    """Return the number of active objects, the size of all, and that of the others."""
    found = list(sizes)
    return (
        sum(is_active for _, is_active in found),
        sum(size for size, _ in found),
        sum(size for size, is_active in found if not is_active),
    )


def _usage(items: list[Json], active: int, total_bytes: int, free_bytes: int, verbose: bool) -> Json:
    """Return the usage of one kind; like Docker, without values that are 0."""
    view: Json = {
        "ActiveCount": active,
        "TotalCount": len(items),
        "TotalSize": total_bytes,
        "Reclaimable": free_bytes,
        "Items": items if verbose else [],
    }
    return {key: value for key, value in view.items() if value}
