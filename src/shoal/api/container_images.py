"""Containers and their images: the name that a list shows, and which containers come from an image."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.engine.protocol import Images
from shoal.errors import InvalidArgument, NotFound
from shoal.model.containers.container import HistoryStep, ImageRecord


def shown_image(images: Images, name: str, image_id: str) -> str:
    """Return the name of a container's image, or its id if that name now means another image or none."""
    if "@" in name or name == image_id:
        return name
    try:
        return name if images.get(name).id == image_id else image_id
    except (NotFound, InvalidArgument):
        return image_id


def images_built_on(images: Images, references: Iterable[str], image_ids: Iterable[str]) -> frozenset[str]:
    """Return those of some images that are one of `references`, or were built on one. Unknown references are none."""
    bases = []
    for reference in references:
        try:
            base = images.get(reference)
        except (NotFound, InvalidArgument):
            continue
        bases.append((base, images.history(base.id)))
    found = set()
    for image_id in set(image_ids) if bases else ():
        try:
            image, steps = images.get(image_id), images.history(image_id)
        except NotFound:
            # removed since
            continue
        if any(is_built_on(image, steps, base, base_steps) for base, base_steps in bases):
            found.add(image_id)
    return frozenset(found)


def is_built_on(
    image: ImageRecord, steps: Sequence[HistoryStep], base: ImageRecord, base_steps: Sequence[HistoryStep]
) -> bool:
    """Return whether an image is another one or starts with its layers and history. Steps are newest first."""
    if image.id == base.id:
        return True
    is_longer = len(steps) > len(base_steps) > 0
    return is_longer and image.layers[: len(base.layers)] == base.layers and steps[-len(base_steps) :] == base_steps
