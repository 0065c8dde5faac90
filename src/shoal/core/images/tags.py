"""What the tags of the swarm's own images mean. Pure.

Say `app` is built on A, and then on B. The leader records each tagging when it is reported, so `app` means B's image,
whatever the two clocks say. It still does after B is pruned or removed, for as long as any node has a copy. Without a
copy, the tag is *lost*: it never means A's image again, unless somebody tags that anew.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from shoal.core.images.shared import (
    digest_of,
    file_images,
    images_by_digest,
    images_of,
    known_images,
    platform_text,
)
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.language.image_reference import Reference, parse_reference
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.containers.swarm_images import SharedImage, Tag
from shoal.model.objects import Node, NodeDescription, node_name
from shoal.model.records import RecordKind
from shoal.model.specs import ServiceSpec

TAGS = RecordKind("image-tags", Tag)
MAX_EARLIER_BUILDS = 10


def tag_name(image: SharedImage) -> str:
    return f"{image.repository}:{image.tag}"


def find_images(view: SwarmView, reference: str) -> tuple[SharedImage, ...]:
    """Return the swarm's images that a reference means: one for each platform, or that of its digest."""
    if (wanted := _parsed(reference)) is None:
        return ()
    nodes = list(view.nodes())
    tagged = _held(_tag_of(view, wanted).images, nodes)
    if not wanted.digest or digest_of(tagged) == wanted.digest:
        return tagged
    return images_by_digest(known_images(nodes), wanted)


def digests_for(view: SwarmView, spec: ServiceSpec) -> frozenset[str]:
    """Return the swarm's own images that a service's tasks may need: those chosen for it, or those of that name."""
    container = spec.task_template.container_spec
    if container is None:
        return frozenset()
    digests = (image.digest for image in images_of(spec) or find_images(view, container.image))
    return frozenset((*digests, *file_images(spec)))


def lost_tag(view: SwarmView, reference: str) -> str:
    """Return what to say if a tag's image is gone, while an older image still has that tag on some node."""
    if (wanted := _parsed(reference)) is None or wanted.digest:
        return ""
    nodes = list(view.nodes())
    tag = _tag_of(view, wanted)
    with_older = [node for node, _ in taggings(nodes, wanted.canonical)]
    if tag.is_in_registry or not with_older or _held(tag.images, nodes):
        return ""
    name, holder = wanted.familiar, node_name(with_older[0], with_older[0].id)
    return (
        f"no node has the newest image {name} any more: build or load it again; "
        f"for the older one that node {holder} has, run `docker tag {name} {name}` there"
    )


def held_tags(view: SwarmView) -> dict[str, tuple[SharedImage, ...]]:
    """Return what each tag means, by its canonical name. A lost tag has no images."""
    nodes = list(view.nodes())
    return {name: _held(tag.images, nodes) for name, tag in sorted(TAGS.all(view).items()) if not tag.is_in_registry}


def known_builds(view: SwarmView, name: str) -> list[SharedImage]:
    """Return the builds of a tag's repository that a node can deliver: the tag's own first, and the newest first."""
    wanted = parse_reference(name).with_default_tag()
    records = [record for record in view.records(TAGS.topic) if TAGS.key_of(record).startswith(f"{wanted.name}:")]
    records.sort(key=lambda record: (TAGS.key_of(record) != wanted.canonical, -record.meta.version))
    images = (image for tag in map(TAGS.decode, records) for image in (*tag.images, *tag.earlier_builds))
    return list(_held((image for image in images if image.inputs is not None), list(view.nodes())))


def _parsed(reference: str) -> Reference | None:
    try:
        return parse_reference(reference).with_default_tag()
    except InvalidArgument:
        return None


def _tag_of(view: SwarmView, reference: Reference) -> Tag:
    return TAGS.get(view, f"{reference.name}:{reference.tag}") or Tag()


def _held(images: Iterable[SharedImage], nodes: Collection[Node]) -> tuple[SharedImage, ...]:
    listed = {image.digest for image in known_images(nodes)}
    return tuple(image for image in images if image.digest in listed)


def taggings(nodes: Iterable[Node], name: str) -> Iterator[tuple[Node, SharedImage]]:
    return ((node, image) for node in nodes for image in node.description.images if tag_name(image) == name)


def meaning(tag: Tag, image: SharedImage) -> Tag:
    """Return a tag that means this image on the image's platform."""
    replaced = [each for each in tag.images if platform_text(each) == platform_text(image)]
    images = sorted((image, *(each for each in tag.images if each not in replaced)), key=platform_text)
    return replace(_without(tag, replaced), images=tuple(images), is_in_registry=False)


def _without(tag: Tag, images: Collection[SharedImage]) -> Tag:
    builds = {each.inputs: each for each in reversed((*images, *tag.earlier_builds)) if each.inputs is not None}
    newest_first = [each for each in dict.fromkeys((*images, *tag.earlier_builds)) if each in builds.values()]
    remaining = tuple(each for each in tag.images if each not in images)
    return replace(tag, images=remaining, earlier_builds=tuple(newest_first[:MAX_EARLIER_BUILDS]))


def plan_tags(view: SwarmView, before: Node, description: NodeDescription, *, is_in_session: bool) -> list[Action]:
    """Return the changes of records that belong into the log entry with a node's new description.

    A node that opens its session may be new to the swarm, or have a disk that has gone back in time.
    """
    earlier = before.description
    if is_in_session and (earlier.images, earlier.ended_tags) == (description.images, description.ended_tags):
        return []
    after = replace(before, description=description)
    nodes = list(view.nodes())
    nodes_after = [after if node.id == after.id else node for node in nodes]
    tagged = {tag_name(image): image for image in description.images if image.tag}
    names = {*tagged, *(tag_name(image) for image in earlier.images if image.tag)}
    names |= {ended.name for ended in description.ended_tags}
    stored = TAGS.all(view)
    tags = dict(stored)
    for name in sorted(names):
        tag = _with_ends(stored.get(name, Tag()), name, before, after)
        if image := tagged.get(name):
            tag = _with_tagging(tag, before, image, is_in_session=is_in_session)
        tags[name] = replace(tag, seen={node_id: at_ns for node_id, at_ns in tag.seen.items() if view.node(node_id)})
    listed = {(tag_name(image), image.digest) for image in known_images(nodes_after)}
    listed_names, listed_digests = {name for name, _ in listed}, {digest for _, digest in listed}
    actions = []
    for name, tag in tags.items():
        digests = {image.digest for image in (*tag.images, *tag.earlier_builds)}
        if name in listed_names or not digests.isdisjoint(listed_digests):
            actions += [TAGS.put(view, name, tag)] if tag != stored.get(name) else []
        elif name in stored:
            actions.append(TAGS.remove(view, name))
    return actions


def _with_ends(tag: Tag, name: str, before: Node, after: Node) -> Tag:
    """A prune doesn't end a tag."""
    for ended in after.description.ended_tags:
        if ended.name == name and ended not in before.description.ended_tags:
            gone = [image for image in tag.images if ended.digest in ("", image.digest)]
            tag = replace(_without(tag, gone), is_in_registry=tag.is_in_registry or not ended.digest)
    return tag


def _with_tagging(tag: Tag, node: Node, image: SharedImage, *, is_in_session: bool) -> Tag:
    seen_ns = tag.seen.get(node.id)
    if seen_ns == image.tagged_at_ns:
        # the inputs of a build are reported after its tag
        is_meant = {each: (each.digest, each.tagged_at_ns) == (image.digest, seen_ns) for each in tag.images}
        return replace(tag, images=tuple(image if is_meant[each] else each for each in tag.images))
    if is_in_session:
        is_new = True
    elif not node.description.hostname:
        # a joining node only adds what is unknown
        is_new = not tag.is_in_registry and platform_text(image) not in map(platform_text, tag.images)
    else:
        is_new = seen_ns is None or image.tagged_at_ns > seen_ns
    tag = meaning(tag, image) if is_new else tag
    return replace(tag, seen=tag.seen | {node.id: image.tagged_at_ns})
