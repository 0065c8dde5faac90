"""Which objects and names belong to the stacks of a token."""

from __future__ import annotations

import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from functools import cached_property, lru_cache

from shoal.core.deployments.history import recorded_specs
from shoal.core.images.shared import images_of
from shoal.core.services.defaults import container_of
from shoal.core.services.stack import stack_of
from shoal.core.tokens.lifecycle import valid_token
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.language.image_reference import has_registry, parse_reference
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.containers.project_files import (
    sent_files,
)
from shoal.model.objects import Config, Network, Secret, Service, Task
from shoal.model.specs import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec
from shoal.model.tokens import ADMIN, DEPLOY, TOKENS, Token, token_name_of

Owned = Service | Network | Secret | Config
OwnedSpec = ServiceSpec | NetworkSpec | SecretSpec | ConfigSpec
_IMAGE_ID = re.compile(r"sha256:.*|[0-9a-f]+")


class TokenScope:
    def __init__(self, view: SwarmView, token: Token) -> None:
        self._view = view
        self.token = token

    def covers(self, stack: str) -> bool:
        # what belongs to no stack, such as the secret of the swarm's backups, can amount to root
        if not stack and self.token.role == DEPLOY:
            return False
        return stack in self.token.stacks or any("*" in each and fnmatchcase(stack, each) for each in self.token.stacks)

    def is_granted(self, kind: str, name: object) -> bool:
        wanted = f"{kind}:{name}"
        return any(
            each == wanted or (kind == "host" and fnmatchcase(wanted, each.lower())) for each in self.token.grants
        )

    def owns(self, value: Owned | Task | None) -> bool:
        if isinstance(value, Task):
            if value.container:
                # it only attaches a plain container to a network
                return False
            # its service may have been removed, or given to another stack
            owner = self._view.service(value.service_id) or self._view.revision_of(value)
            spec: OwnedSpec = owner.spec
        elif value is None:
            return False
        else:
            spec = value.spec
        return spec.labels.get(NAMESPACE_LABEL) in self.token.stacks or self.covers(stack_of(self._view, spec))

    def may_use(self, value: Owned | Task) -> bool:
        return self.owns(value) or (
            not isinstance(value, Task) and self.is_granted(type(value).__name__.lower(), value.spec.name)
        )

    def has_own_prefix(self, name: str, separators: str = "_") -> bool:
        """Whether a name begins with one of the token's stacks, whatever other stacks there are."""
        return any(map(self.covers, _prefixes(name, separators)))

    def owns_name(self, name: str) -> bool:
        """Whether a name begins with `STACK_`. The longest stack counts: `shop_eu_data` may be `shop_eu`'s."""
        for stack in reversed(_prefixes(name, "_")):
            if stack in self.token.stacks or stack in self._other_stacks:
                return stack in self.token.stacks
        return self.has_own_prefix(name)

    def owns_image(self, reference: str) -> bool:
        """Whether an image is named after the token's stack: `STACK/…`, `STACK-…` or `STACK_…`."""
        name = image_name(reference)
        if has_registry(reference) or "@" in reference:
            return False
        if self._image_stack(name):
            return True
        # a new stack `shop-api` doesn't take the image `shop-api-worker` from `shop`
        is_unclaimed = all(name not in _image_names(each.spec) for each in self.other_services)
        return self.has_own_prefix(name.partition("/")[0], "_-") and name in self._images_run and is_unclaimed

    def is_foreign_image(self, reference: str) -> bool:
        """Whether nodes may have an image only because another stack has built it, or pulled it with credentials.

        What the token's stacks run already is never foreign, or another stack could lock the token out.
        """
        name = image_name(reference)
        is_own = self._image_stack(name)
        if _IMAGE_ID.fullmatch(reference) or is_own is False:
            is_claimed = True
        elif is_own and not has_registry(reference):
            is_claimed = False
        else:
            is_claimed = any(_may_be_private(each.spec, name) for each in self.other_services)
        return is_claimed and _identity(reference) not in self._images_run

    def hides_image(self, reference: str) -> bool:
        return self.is_foreign_image(reference) and not self.is_granted("image", image_name(reference))

    def _image_stack(self, name: str) -> bool | None:
        """Whether the stack with the longest name in front is the token's; None if there is none."""
        known = (each for each in reversed(_prefixes(name, "/_-")) if each in self._other_stacks or self.covers(each))
        return next(map(self.covers, known), None)

    @cached_property
    def _images_run(self) -> set[str]:
        """The images of the token's services, and those that a rollback could return to."""
        view = self._view
        specs = [revision.spec for each in self.own_services for revision in view.revisions_of(each.id)]
        specs += (each.previous_spec for each in self.own_services if each.previous_spec is not None)
        specs += recorded_specs(view)
        return {name for spec in specs if self.covers(stack_of(view, spec)) for name in _image_names(spec)}

    @cached_property
    def own_services(self) -> list[Service]:
        return list(filter(self.owns, self._view.services()))

    @cached_property
    def other_services(self) -> list[Service]:
        named = self.token.stacks
        return [
            each
            for each in self._view.services()
            if each.spec.labels.get(NAMESPACE_LABEL) not in named and not self.owns(each)
        ]

    @cached_property
    def _other_stacks(self) -> set[str]:
        deployed = {each.spec.labels.get(NAMESPACE_LABEL, "") for each in self.other_services}
        promised = {stack for token in TOKENS.all(self._view).values() for stack in token.stacks}
        return {stack for stack in deployed | promised if not self.covers(stack)}


def scope_of_actor(view: SwarmView, actor: str, now_ns: int) -> TokenScope | None:
    """Return the scope of a caller's token; None if the caller may do everything. Raises Forbidden."""
    name = token_name_of(actor)
    token = valid_token(view, name, now_ns) if name else None
    return None if token is None or token.role == ADMIN else TokenScope(view, token)


def image_references(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the image that a service runs, and those that it mounts."""
    container = container_of(spec)
    files = (each.image for each in sent_files(container.labels).values() if each.image)
    return (container.image, *(each.source for each in container.mounts if each.type == "image"), *files)


def _image_names(spec: ServiceSpec) -> Iterator[str]:
    return map(_identity, image_references(spec))


def _identity(reference: str) -> str:
    """Return what all versions of an image have in common. An id stands for itself alone."""
    return reference if _IMAGE_ID.fullmatch(reference) else image_name(reference)


def _may_be_private(spec: ServiceSpec, name: str) -> bool:
    """Whether a service pulls that image with credentials. Docker Hub's official images, such as `redis`, need none."""
    container = container_of(spec)
    if container.pull_options is None or not container.pull_options.registry_auth:
        return False
    is_official = "/" not in name and not images_of(spec)
    return name == image_name(container.image) and not is_official


@lru_cache(maxsize=256)
def image_name(reference: str) -> str:
    """Return the short name of an image without its tag and digest; an invalid reference as it is."""
    try:
        return replace(parse_reference(reference), tag="", digest="").familiar
    except InvalidArgument:
        return reference


def _prefixes(name: str, separators: str) -> list[str]:
    return [name[:end] for end, character in enumerate(name) if character in separators]
