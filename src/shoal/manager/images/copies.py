"""Has nodes fetch the copies that `core/images/copies.py` asks for."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from shoal.core.confinement import Confinement
from shoal.core.images import copies as rules
from shoal.core.images.copies import MISSING_COPIES, NeededImage
from shoal.core.images.holders import spec_images
from shoal.core.images.pins import with_pins
from shoal.core.images.shared import images_of
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.units import SECOND_NS
from shoal.manager.images.needed import images_to_copy
from shoal.manager.reconciler import ALL, REST_FACTOR, Reconciler, ReconcileResult, all_at_once
from shoal.manager.sessions.monitoring import NodeLinks
from shoal.model.actions import Action
from shoal.model.deployments import DEPLOYMENTS
from shoal.model.monitoring import CopyFailed, FromNode, KeepImage
from shoal.model.objects import Node, Record, Service, Task
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View

# by then, the scheduler has chosen the nodes that need a new image anyway
HEAD_START_NS = SECOND_NS


class ImageCopies:
    """A listener of `NodeLinks`."""

    def __init__(self, store: Store, links: NodeLinks) -> None:
        self._store, self._links = store, links
        self._needed: dict[str, NeededImage] = {}
        self._are_needs_outdated = True
        self._errors: Mapping[str, Exception] = {}
        self._examining_seconds = 0.0
        self._lacking_since_ns: dict[str, int] = {}
        # both by the node's id and the image's name
        self._sent: set[tuple[str, str]] = set()
        self._failures: dict[tuple[str, str], str] = {}
        self.loop = Reconciler(
            "image copies",
            store,
            store.clock,
            ("service", "task", "node", "record"),
            keys_of_change=self._note_change,
            all_keys=self._note_gap,
            only=_matters,
            rest_seconds=lambda plan_seconds: REST_FACTOR * (plan_seconds + self._examining_seconds),
            prepare=self._prepare,
            plan=all_at_once(self._plan),
        )

    def on_session_opened(self, node_id: str) -> None:
        self._sent = {pair for pair in self._sent if pair[0] != node_id}
        self.loop.wake()

    def handle(self, node_id: str, message: FromNode) -> None:
        if isinstance(message, CopyFailed):
            self._failures[node_id, message.name] = message.reason
            self.loop.wake()

    def _note_change(self, view: View, change: Change) -> tuple[str, ...]:
        """While no image lacks copies, services and tasks only call for a plan if they bring a new image."""
        self._are_needs_outdated |= _changes_needs(change)
        if change.kind in ("service", "task") and not self._lacking_since_ns:
            return () if _names_of(view, change.new) <= self._needed.keys() else (ALL,)
        return (ALL,)

    def _note_gap(self, _view: View) -> tuple[str]:
        self._are_needs_outdated = True
        return (ALL,)

    async def _prepare(self, _now_ns: int) -> None:
        clock, self._examining_seconds = self._store.clock, 0.0
        if self._are_needs_outdated:
            began_at, confinement = clock.monotonic(), Confinement()
            self._needed = await self._store.view.examine(partial(images_to_copy, confinement=confinement))
            self._errors, self._examining_seconds = confinement.errors, clock.monotonic() - began_at
            self._are_needs_outdated = bool(self._errors)
        self._send_requests(self._store.view)

    def _send_requests(self, view: View) -> None:
        """Send what the store has, since any manager must admit a worker's request for the image."""
        asked = {(node_id, name) for name, state in MISSING_COPIES.all(view).items() for node_id in state.asked}
        self._failures = {pair: reason for pair, reason in self._failures.items() if pair in asked}
        # an image that has only a tag would leave the node's list when that tag moves
        own = {name.partition("@")[2]: name for name, image in self._needed.items() if not image.is_pulled}
        listed = ((node, image) for node in view.nodes() for image in node.description.images)
        held = {(node.id, own[image.digest]) for node, image in listed if image.digest in own}
        wanted = {(node_id, name) for node_id, name in asked | held if name in self._needed}
        unsent, self._sent = wanted - self._sent, wanted
        for node_id, name in sorted(unsent):
            if (node := view.node(node_id)) is not None:
                image = self._needed[name]
                request = KeepImage(name=name, is_pulled=image.is_pulled, registry_auth=rules.login_for(node, image))
                self._links.begin(node_id, partial(self._links.send, node_id, request))

    def _plan(self, view: View, now_ns: int) -> ReconcileResult:
        nodes, stored = list(view.nodes()), MISSING_COPIES.all(view)
        lacking = [image.name for image in rules.lacking_copies(nodes, self._needed.values())]
        self._lacking_since_ns = {name: self._lacking_since_ns.get(name, now_ns) for name in lacking}
        actions: list[Action] = [MISSING_COPIES.remove(view, name) for name in stored if name not in lacking]
        times_ns = []
        for name, since_ns in self._lacking_since_ns.items():
            if name not in stored and now_ns < since_ns + HEAD_START_NS:
                times_ns.append(since_ns + HEAD_START_NS)
                continue
            failed = {node_id: reason for (node_id, its_name), reason in self._failures.items() if its_name == name}
            state = rules.next_state(view, self._needed[name], stored.get(name), failed, now_ns)
            if state != stored.get(name):
                actions.append(MISSING_COPIES.put(view, name, state))
            times_ns += filter(None, [rules.next_look_ns(state, now_ns)])
        return ReconcileResult(actions=actions, wake_at_ns=min(times_ns, default=None), errors=self._errors)


def _names_of(view: View, value: object) -> set[str]:
    if isinstance(value, Service):
        return {image.name for image in spec_images(value.spec)}
    if isinstance(value, Task) and value.status.image is not None and (service := view.service(value.service_id)):
        ran = with_pins(service.spec, (value.status.image,))
        return {image.name for image in spec_images(ran) if NAMESPACE_LABEL in service.spec.labels}
    return set()


def _matters(change: Change) -> bool:
    old, new = change.old, change.new
    if isinstance(old, Node) and isinstance(new, Node):
        return (old.status.state, old.description, old.spec) != (new.status.state, new.description, new.spec)
    value = new or old
    is_own_record = isinstance(value, Record) and value.topic == MISSING_COPIES.topic
    return isinstance(value, Node) or is_own_record or _changes_needs(change)


def _changes_needs(change: Change) -> bool:
    old, new = change.old, change.new
    if isinstance(new, Task):
        # it tells the digest of a bare tag
        has_started = bool(new.running_since_ns) and not (isinstance(old, Task) and old.running_since_ns)
        return has_started and new.status.image is not None
    specs = [each.spec for each in (old, new) if isinstance(each, Service)]
    if specs:
        is_same = len(specs) > 1 and specs[0] is specs[1]
        return not is_same and any(NAMESPACE_LABEL in spec.labels or images_of(spec) for spec in specs)
    value = new or old
    return isinstance(value, Record) and value.topic == DEPLOYMENTS.topic
