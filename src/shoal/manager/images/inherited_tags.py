"""Gives a manager's copies of images the tags of removed nodes, since deployments look images up by their tags.

An inherited tag lasts only until a newer image gets that tag on any node. Otherwise it would bring the older image back
once the newer one has lost its tag.
"""

from __future__ import annotations

from shoal.core.images.shared import is_outdated, known_images, needed_images, tags_to_inherit
from shoal.engine.protocol import Images
from shoal.lib.clock import Clock
from shoal.manager.images.copies import specs_in_use
from shoal.model.base import replace
from shoal.model.objects import Node, SharedImage
from shoal.store.apply import Change
from shoal.store.store import Store


class InheritedTags:
    """Sets and drops the inherited tags among this manager's `images`."""

    def __init__(self, store: Store, images: Images, clock: Clock) -> None:
        self._store = store
        self._images = images
        self._clock = clock
        self._images_by_node: dict[str, tuple[SharedImage, ...]] = {}
        # images of removed nodes whose tags wait for a copy
        self._waiting: list[SharedImage] = []

    async def run(self) -> None:
        """Act whenever a node's images change, forever."""
        follower = self._store.follow("node", only=_changes_images)
        while True:
            self._note_removed_nodes()
            await self._drop_outdated()
            if self._waiting:
                await self._inherit()
            await follower.wait(None)

    def _note_removed_nodes(self) -> None:
        """Compare states, since a manager that catches up from a snapshot doesn't see each change."""
        present = {node.id: node.description.images for node in self._store.view.nodes()}
        now_ns = self._clock.now_ns()
        for node_id in self._images_by_node.keys() - present.keys():
            for image in self._images_by_node[node_id]:
                # a date from a clock that ran ahead would come before every new image
                self._waiting.append(replace(image, tagged_at_ns=min(image.tagged_at_ns, now_ns)))
        self._images_by_node = present

    async def _drop_outdated(self) -> None:
        for image in self._images.inherited():
            if is_outdated(image, (*self._waiting, *known_images(self._store.view.nodes()))):
                await self._images.drop_inherited_tag(image)

    async def _inherit(self) -> None:
        view = self._store.view
        current = tags_to_inherit(self._waiting, view.nodes(), needed_images(specs_in_use(view)))
        own_digests = {image.digest for image in self._images.shared()}
        for image in current:
            if image.digest in own_digests:
                await self._images.inherit_tag(image)
        # a tag that has found an heir must not come back after a user has removed it there
        listed = {_without_date(image) for image in known_images(self._store.view.nodes())}
        without_copy = (image for image in current if image.digest not in own_digests)
        self._waiting = [image for image in without_copy if _without_date(image) not in listed]


def _without_date(image: SharedImage) -> tuple[str, str, str]:
    """Each heir limits a tag's date by its own clock."""
    return image.repository, image.tag, image.digest


def _changes_images(change: Change) -> bool:
    before = change.old.description.images if isinstance(change.old, Node) else ()
    after = change.new.description.images if isinstance(change.new, Node) else ()
    return before != after
