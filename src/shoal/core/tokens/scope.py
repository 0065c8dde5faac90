"""Which objects and names belong to the stacks of a token."""

from __future__ import annotations

import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from functools import cached_property, lru_cache

from shoal.core.settings.service import ONE_OFF
from shoal.core.tokens.lifecycle import valid_token
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.language.image_reference import has_registry, parse_reference
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.containers.container import ONE_OFF_SERVICE_LABEL
from shoal.model.containers.spec import ContainerSpec
from shoal.model.objects import Config, Network, Secret, Service, Task
from shoal.model.specs import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec
from shoal.model.tokens import ADMIN, DEPLOY, TOKENS, Token, token_name_of

Owned = Service | Network | Secret | Config
OwnedSpec = ServiceSpec | NetworkSpec | SecretSpec | ConfigSpec


def stack_of(view: SwarmView, spec: OwnedSpec) -> str:
    """Return the stack in an object's label. A one-off task has that of the service that it was made from."""
    if stack := spec.labels.get(NAMESPACE_LABEL):
        return stack
    container = (
        spec.task_template.container_spec if isinstance(spec, ServiceSpec) and ONE_OFF.is_set(spec.labels) else None
    )
    origin = view.service(container.labels.get(ONE_OFF_SERVICE_LABEL, "")) if container is not None else None
    return origin.spec.labels.get(NAMESPACE_LABEL, "") if origin else ""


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

    def owns_name(self, name: str) -> bool:
        """Whether a name begins with `STACK_`, and can't be another stack's: `shop_eu_data` may be `shop_eu`'s."""
        stacks = _prefixes(name, "_")
        return any(map(self.covers, stacks)) and self._other_stacks.isdisjoint(stacks)

    def owns_image(self, reference: str) -> bool:
        """Whether the token may give an image this name: `STACK/…` or `STACK-…`, which no other stack runs."""
        name = image_name(reference)
        if (
            has_registry(reference)
            or "@" in reference
            or any(name == image_name(each.image) for each in self._other_containers())
        ):
            return False
        return self._image_stack(name) is True

    def is_foreign_image(self, reference: str) -> bool:
        """Whether nodes may have an image only because another stack has built it, or pulled it with credentials."""
        name = image_name(reference)
        private = (each for each in self._other_containers() if each.pull_options and each.pull_options.registry_auth)
        is_id = re.fullmatch(r"sha256:.*|[0-9a-f]+", reference) is not None
        return is_id or self._image_stack(name) is False or any(name == image_name(each.image) for each in private)

    def hides_image(self, reference: str) -> bool:
        return self.is_foreign_image(reference) and not self.is_granted("image", image_name(reference))

    def _image_stack(self, name: str) -> bool | None:
        """Whether the stack with the longest name in front is the token's; None if there is none."""
        known = (each for each in reversed(_prefixes(name, "/_-")) if each in self._other_stacks or self.covers(each))
        return next(map(self.covers, known), None)

    def _other_containers(self) -> Iterator[ContainerSpec]:
        return filter(None, (each.spec.task_template.container_spec for each in self.other_services))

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


@lru_cache(maxsize=256)
def image_name(reference: str) -> str:
    """Return the short name of an image without its tag and digest; an invalid reference as it is."""
    try:
        return replace(parse_reference(reference), tag="", digest="").familiar
    except InvalidArgument:
        return reference


def _prefixes(name: str, separators: str) -> list[str]:
    return [name[:end] for end, character in enumerate(name) if character in separators]
