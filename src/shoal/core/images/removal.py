"""Which names go when an image is removed, and what prevents a removal, as in Docker. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from shoal.language.image_reference import Reference, is_image_reference, parse_reference
from shoal.model.containers.container import ImageRecord, ImageUser


def names_to_remove(reference: Reference, record: ImageRecord) -> tuple[str, ...]:
    """Return the names to remove along with one of them: like Docker, a repository's last tag takes its digests
    along.
    """
    if reference.digest:
        return (f"{reference.name}@{reference.digest}",)
    name = reference.with_default_tag().canonical
    if any(parse_reference(tag).name == reference.name for tag in record.tags if tag != name):
        return (name,)
    return (name, *(digest for digest in record.digests if digest.startswith(f"{reference.name}@")))


def spare_names(tags: Sequence[str], used: Collection[str]) -> tuple[str, ...]:
    """Return the tags of an image that its containers don't need: those they were created with stay, or the last."""
    names = {parse_reference(name).with_default_tag().familiar for name in used if is_image_reference(name)}
    kept = names.intersection(tags) or {max(tags, default="")}
    return tuple(tag for tag in sorted(tags) if tag not in kept)


def why_not_removed(record: ImageRecord, users: Sequence[ImageUser], by_name: bool, force: bool) -> str:
    """Return why an image can't be removed, in Docker's words; empty if it can."""
    image, first = record.id.removeprefix("sha256:")[:12], next(iter(users), None)
    if by_name:
        return (
            ""
            if first is None or force
            else (f"(must force) - container {first.container_id[:12]} is using its referenced image {image}")
        )
    running = next((user for user in users if user.is_running), None)
    if running is not None:
        return f"(cannot be forced) - image is being used by running container {running.container_id[:12]}"
    if len(record.tags) > 1 and not force:
        return "(must be forced) - image is referenced in multiple repositories"
    if first is not None and not force:
        return f"(must be forced) - image is being used by stopped container {first.container_id[:12]}"
    return ""
