"""What the tags of base images mean in the swarm, as opposed to this node."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from shoal.model.containers.swarm_images import SharedImage


class SwarmBases(Protocol):
    def tags(self) -> Mapping[str, tuple[SharedImage, ...]]:
        """Return the images of the swarm's own tags, by canonical name. A lost tag has none. Empty on a worker."""

    def why_lost(self, name: str) -> str:
        """Return what to say about a lost tag; empty if it isn't lost."""

    async def obtain(self, image: SharedImage) -> str:
        """Fetch an image unless this node has it, and return its id. Raises ShoalError."""
