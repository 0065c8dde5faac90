"""Simulated hosts that each have their own images. An image's id is its digest, and stands for a text."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from dataclasses import dataclass, field

from shoal.agent.image_copies import ImageCopier
from shoal.agent.images import ImageSource
from shoal.agent.swarm_images import SwarmImages
from shoal.core.pruning.images import DiskUse
from shoal.engine.protocol import PullProgress
from shoal.errors import NotFound, ShoalError, Unavailable
from shoal.language.image_reference import parse_reference
from shoal.model.base import replace
from shoal.model.containers.container import ImageRecord
from shoal.model.containers.swarm_images import EndedTag, SharedImage
from tests.doubles.fake_engine import FakeImages
from tests.sim.swarm.host import Host

TRANSFER_SECONDS = 0.5


def digest_of(text):
    return f"sha256:{hashlib.sha256(text.encode()).hexdigest()}"


@dataclass
class Stored:
    """`tag`: as the node lists it. `has_digest_name`: it stays listed without that tag."""

    repository: str
    is_pulled: bool = False
    has_digest_name: bool = True
    tag: SharedImage | None = None


@dataclass
class Registry:
    tags: dict[str, str] = field(default_factory=dict)
    digests: set[str] = field(default_factory=set)
    is_up: bool = True

    def push(self, name, text):
        self.tags[name] = digest_of(text)
        self.digests.add(digest_of(text))


class StoredImages(FakeImages):
    def __init__(self):
        super().__init__()
        self.stored: dict[str, Stored] = {}

    def get(self, reference):
        if reference in self.stored:
            return ImageRecord(id=reference)
        wanted = parse_reference(reference).with_default_tag()
        for digest, image in self.stored.items():
            has_tag = not wanted.digest and image.tag is not None and image.tag.tag == wanted.tag
            if image.repository == wanted.name and (has_tag or wanted.digest == digest):
                return ImageRecord(id=digest)
        raise NotFound(f"No such image: {reference}")

    def of_container(self, image_id):
        return ImageRecord(id=image_id)


class ImageHost(Host):
    """`clock_error_ns`: how far the dates of its tags are ahead."""

    registry: Registry

    def __init__(self, world, number):
        super().__init__(world, number)
        self.images = self.engine.images = StoredImages()
        self.is_full, self.clock_error_ns, self.ended_tags = False, 0, ()
        self.equipment.append(self)

    def equip(self, _agent, link):
        copier = ImageCopier(link, self._keep, self._pull, self._checking_size, self._disk_use)
        copier.obtain, self._link = self._obtain, link
        link.parts.append(copier)

    def _image_source(self):
        return ImageSource(self.engine, False, SwarmImages(self.engine, "x86_64", self._obtain), self._pull)

    def _equip(self, agent):
        super()._equip(agent)
        describe = agent._describe
        agent._describe = lambda: replace(describe(), **self._lists())

    def _lists(self):
        stored = self.images.stored.items()
        own = (
            image.tag or SharedImage(repository=image.repository, digest=digest, os="linux", architecture="amd64")
            for digest, image in stored
            if not image.is_pulled and (image.tag or image.has_digest_name)
        )
        pulled = (f"{image.repository}@{digest}" for digest, image in stored if image.is_pulled)
        return {"images": tuple(own), "pulled_images": tuple(pulled), "ended_tags": self.ended_tags}

    def _report(self):
        self.agent.report_description()
        self._world.pass_seconds(0.2)

    # -- what people do

    def build(self, name, text, *, is_of_deployment=False):
        wanted, digest = parse_reference(name).with_default_tag(), digest_of(text)
        for image in self.images.stored.values():
            if image.repository == wanted.name and image.tag and image.tag.tag == wanted.tag:
                image.tag = None
        image = self.images.stored.setdefault(digest, Stored(wanted.name, has_digest_name=False))
        image.tag = SharedImage(
            repository=wanted.name,
            tag=wanted.tag,
            digest=digest,
            os="linux",
            architecture="amd64",
            tagged_at_ns=self.clock.now_ns() + self.clock_error_ns,
            is_of_deployment=is_of_deployment,
        )
        self._report()

    def end_tag(self, name, *, by_pull=False):
        digest = "" if by_pull else self.images.get(name).id
        self.images.stored.pop(digest, None)
        canonical = parse_reference(name).with_default_tag().canonical
        self.ended_tags += (EndedTag(name=canonical, at_ns=self.clock.now_ns(), digest=digest),)
        self._report()

    def prune(self):
        """Like `docker image prune --all`."""
        needed = {container.image_id for container in self.engine.list()}
        for reference in self._world.run(self._link.needed_images()).kept_from_prune(lacks_room=self.is_full):
            with contextlib.suppress(NotFound):
                needed.add(self.images.get(reference).id)
        self.images.stored = {digest: image for digest, image in self.images.stored.items() if digest in needed}
        self._report()

    def has(self, text):
        return digest_of(text) in self.images.stored

    # -- transfers

    async def _keep(self, _repository, digest):
        if digest not in self.images.stored:
            return None
        self.images.stored[digest].has_digest_name = True
        return digest

    @contextlib.contextmanager
    def _checking_size(self, check):
        check(1)
        yield

    def _disk_use(self):
        return DiskUse(used_bytes=95, free_bytes=5) if self.is_full else DiskUse(used_bytes=5, free_bytes=95)

    async def _receive(self, reference, *, is_pulled):
        await asyncio.sleep(TRANSFER_SECONDS)
        self.images.stored.setdefault(reference.digest, Stored(reference.name, is_pulled))
        self.agent.report_description()
        return reference.digest

    async def _obtain(self, name):
        wanted = parse_reference(name)
        for host in self._world.hosts:
            image = host.images.stored.get(wanted.digest)
            if host.is_up and image is not None and (image.is_pulled or image.tag or image.has_digest_name):
                return await self._receive(wanted, is_pulled=image.is_pulled)
        raise NotFound(f"no node has {name}")

    async def _pull(self, name, _credentials):
        wanted = parse_reference(name)
        if not self.registry.is_up:
            raise Unavailable("the registry is down")
        if wanted.digest not in self.registry.digests:
            raise ShoalError(f"manifest for {name} not found")
        await self._receive(wanted, is_pulled=True)
        yield PullProgress(status="done")
