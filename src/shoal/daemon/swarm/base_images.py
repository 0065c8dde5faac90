"""Tells this node's builder what the swarm's tags mean."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from shoal.core.images.tags import held_tags, lost_tag, tag_name
from shoal.daemon.swarm.joined_node import JoinedNode
from shoal.engine.protocol import Images
from shoal.errors import NotFound, Unavailable
from shoal.model.containers.swarm_images import SharedImage


class ManagerBases:
    """Implements `SwarmBases`. `member` returns this node as a part of its swarm, if it is one."""

    def __init__(self, images: Images, member: Callable[[], JoinedNode | None]) -> None:
        self._images = images
        self._member = member

    def tags(self) -> Mapping[str, tuple[SharedImage, ...]]:
        member = self._member()
        if member is None or member.manager is None:
            return {}
        view = member.manager.store.view
        node = view.node(member.membership.node_id)
        # without a leader, the store doesn't learn what is tagged here
        unreported = set(self._images.shared()) - set(node.description.images if node is not None else ())
        newer_here = {tag_name(image) for image in unreported}
        tags = held_tags(view).items()
        return {name: images for name, images in tags if name not in newer_here and (images or lost_tag(view, name))}

    def why_lost(self, name: str) -> str:
        member = self._member()
        return lost_tag(member.manager.store.view, name) if member is not None and member.manager is not None else ""

    async def obtain(self, image: SharedImage) -> str:
        member, name = self._member(), f"{image.repository}@{image.digest}"
        if member is None:
            raise Unavailable("this node has left its swarm")
        try:
            return self._images.get(name).id
        except NotFound:
            return await member.links.obtain_image(name)
