"""Finds the deployed service that says which version of a tag a stack runs.

With `pull_policy: missing`, a new or renamed service must get that version, even if the tag has moved since.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.compose.converting.pre_start import service_of_step
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.json_types import ReadOnlyJson


def user_of_image(deployed: Mapping[str, ReadOnlyJson], service: str, image: str) -> str:
    """Return `service` if it is deployed with this image, or else another one that is; an empty text if none is."""
    users = [name for name, spec in deployed.items() if (spec.get("Labels") or {}).get(IMAGE_LABEL) == image]
    if service in users:
        return service
    # a step keeps the image of a release that was taken back
    return min((name for name in users if not service_of_step(deployed[name])), default="")
