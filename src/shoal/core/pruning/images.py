"""Decides which images a node removes by itself. Pure.

The candidates are images that were pulled from a registry for tasks, which can be pulled again, and superseded ones.
Those are copies of other nodes' images, and images that were made on the node for a release that has a successor.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from shoal.core.pruning.protected import image_references
from shoal.errors import InvalidArgument
from shoal.lib.units import SECOND_NS, parse_duration_ns
from shoal.model.base import Struct
from shoal.model.containers.container import ImageRecord
from shoal.model.specs import ServiceSpec

_FULL_PERCENT = 100
# a disk counts as nearly full from here on, or from the start of collection if that is later
NEARLY_FULL_PERCENT = 90
# and until it is this much emptier, so that one that hovers at the limit is reported once
RECOVERY_PERCENT = 3
# a large disk takes copies even when it is nearly full
AMPLE_BYTES = 20 << 30


class CollectionPolicy(Struct):
    """Collection starts above `high_percent` and ends below `low_percent`. `max_age_ns` 0: age alone is no reason."""

    is_on: bool = True
    high_percent: int = 85
    low_percent: int = 80
    min_age_ns: int = 120 * SECOND_NS
    max_age_ns: int = 0


class DiskUse(Struct):
    """The space of a filesystem."""

    used_bytes: int
    free_bytes: int
    inodes_percent: float = 0.0

    @property
    def percent(self) -> float:
        """How full it is; 0 if it doesn't say."""
        return _FULL_PERCENT * self.used_bytes / max(self.used_bytes + self.free_bytes, 1)


class FetchedImage(Struct):
    """An image that was pulled for tasks, or is superseded. `is_held`: a container, pull or node relies on it."""

    id: str
    names: tuple[str, ...] = ()
    fetched_at_ns: int = 0
    used_at_ns: int = 0
    is_held: bool = False
    is_superseded: bool = False


def is_superseded(
    image: ImageRecord, manifest_digest: str, swarm_digests: Collection[str], newest_ids: Collection[str] = ()
) -> bool:
    """Whether a service has used an image, and nobody but deployments has a name for it.

    `newest_ids`: the last build of each repository. It stays, so that a removed stack can be deployed again.
    """
    given_by_swarm = (name in swarm_digests and name.endswith(f"@{manifest_digest}") for name in image.digests)
    has_later_build = set(image.tags) <= set(image.deployment_tags) and image.id not in newest_ids
    return (not image.tags or has_later_build) and bool(image.digests) and all(given_by_swarm)


def newest_builds(images: Iterable[ImageRecord], tag_times_ns: Mapping[str, int]) -> set[str]:
    """Return the ids of the images that deployments have tagged last on a node, one for each repository."""
    oldest_first = sorted((tag_times_ns.get(tag, 0), tag, each.id) for each in images for tag in each.deployment_tags)
    return set({tag.rpartition(":")[0]: image_id for _, tag, image_id in oldest_first}.values())


def has_room_for_copy(disk: DiskUse, size_bytes: int) -> bool:
    after = DiskUse(used_bytes=disk.used_bytes + size_bytes, free_bytes=disk.free_bytes - size_bytes)
    return not size_bytes or after.percent < NEARLY_FULL_PERCENT or after.free_bytes >= AMPLE_BYTES


def make_policy(is_on: bool, high_percent: int, low_percent: int, min_age: str, max_age: str) -> CollectionPolicy:
    """Return the policy for the daemon's settings. Raises InvalidArgument."""
    if not 1 <= high_percent < _FULL_PERCENT:
        raise InvalidArgument(f"--image-gc-high: {high_percent} is out of range: use a percentage from 1 to 99")
    if not 0 <= low_percent < high_percent:
        raise InvalidArgument(f"--image-gc-low: {low_percent} must be from 0 to below --image-gc-high ({high_percent})")
    min_age_ns, max_age_ns = _age_ns("--image-gc-min-age", min_age), _age_ns("--image-gc-max-age", max_age)
    if 0 < max_age_ns < min_age_ns:
        raise InvalidArgument(f"--image-gc-max-age: {max_age} must not be below --image-gc-min-age ({min_age})")
    return CollectionPolicy(
        is_on=is_on, high_percent=high_percent, low_percent=low_percent, min_age_ns=min_age_ns, max_age_ns=max_age_ns
    )


def _age_ns(flag: str, text: str) -> int:
    try:
        age_ns = parse_duration_ns(text or "0")
    except ValueError:
        age_ns = -1
    if age_ns < 0:
        raise InvalidArgument(f'{flag}: "{text}" is not a duration, such as 2m or 168h')
    return age_ns


def needed_references(specs: Iterable[ServiceSpec]) -> tuple[str, ...]:
    """Return the names under which nodes may have the images of specs."""
    return tuple(sorted({reference for spec in specs for reference in image_references(spec)}))


def spare_images(
    images: Iterable[FetchedImage], needed_ids: Collection[str], policy: CollectionPolicy, now_ns: int
) -> list[FetchedImage]:
    """Return the images that may be removed, the least recently used first."""
    spare = (
        image
        for image in images
        if not image.is_held and image.id not in needed_ids and now_ns - image.fetched_at_ns >= policy.min_age_ns
    )
    return sorted(spare, key=lambda image: (image.used_at_ns, image.fetched_at_ns, image.id))


def removal_reason(image: FetchedImage, disk: DiskUse, is_pressed: bool, policy: CollectionPolicy, now_ns: int) -> str:
    """Return why a spare image must go now; empty if it may stay.

    `is_pressed`: the disk was above the high mark when this collection began.
    """
    if image.is_superseded:
        return "no stored release has it"
    if is_pressed and disk.percent >= policy.low_percent:
        return f"the disk is {disk.percent:.0f}% full"
    if policy.max_age_ns and now_ns - image.used_at_ns >= policy.max_age_ns:
        return "it was not used within image-gc-max-age"
    return ""


def is_nearly_full(disk: DiskUse, policy: CollectionPolicy, was_nearly_full: bool) -> bool:
    """Whether a disk needs a person, after collection has done what it can."""
    limit_percent = max(NEARLY_FULL_PERCENT, policy.high_percent)
    return max(disk.percent, disk.inodes_percent) >= limit_percent - (RECOVERY_PERCENT if was_nearly_full else 0)
