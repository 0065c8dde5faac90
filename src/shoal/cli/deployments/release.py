"""Turns a draft into the typed release that the leader gets."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import TypeVar

import msgspec

from shoal.cli.deployments.reading import Draft
from shoal.cli.deployments.turn import Turn
from shoal.cli.stacks.git.checkout import Checkout, origin_of
from shoal.cli.stacks.image_sources import sources_of
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.client.author import author
from shoal.client.parallel import in_parallel
from shoal.compose.builds import build_sources
from shoal.compose.converting.aliases import scoped_name
from shoal.core.services.kinds import has_clients
from shoal.core.tasks.listening import MAX_PORTS_REPORTED
from shoal.language.golang_json import decode_body
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.model.base import Spec
from shoal.model.releases import Provenance, ReleaseRequest
from shoal.model.specs import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec

T = TypeVar("T", bound=Spec)


def release_of(
    draft: Draft, logins: SentLogins, checkout: Checkout, turn: Turn | None
) -> tuple[ReleaseRequest, Mapping[str, ReadOnlyJson]]:
    """Return it with the specs of its services, whose images are resolved. A dry run has no turn."""
    stack, request, policy = draft.desired, draft.request, draft.request.policy
    resolve, databases = request.options.resolve_image, draft.findings.databases
    specs, image_ports = in_parallel(
        partial(draft.images.specs, draft.current, stack, resolve, logins, databases, quiet=request.is_dry_run),
        partial(_image_ports, draft),
    )
    services = _typed(specs.values(), ServiceSpec)
    auths = {spec.name: auth for spec in services for auth in logins.headers(spec.labels[IMAGE_LABEL]).values()}
    in_files = _services_in_files(draft)
    exposed = {name: ports for name, service in in_files if (ports := _tcp_ports(service.get("expose")))}
    release = ReleaseRequest(
        services=services,
        networks=_typed(stack.networks.values(), NetworkSpec),
        secrets=_typed(stack.secrets.values(), SecretSpec),
        configs=_typed(stack.configs.values(), ConfigSpec),
        removed=tuple(draft.removed),
        registry_auths=auths,
        folders=stack.relative_folders,
        filled=stack.filled_paths,
        may_finish=stack.may_finish,
        exposed_ports=exposed,
        image_ports=image_ports,
        builds={scoped_name(stack.name, key): build for key, build in build_sources(draft.project).items()},
        provenance=_provenance(draft, checkout),
        author=author(),
        client_id=turn.client_id if turn is not None else "",
        after=turn.last_number if turn is not None else None,
        undoes_failure=policy.undoes_failure,
        awaits_verdict=policy.waits,
        checkout_effects=tuple(draft.checkout_effects),
    )
    return release, specs


def _typed(bodies: Iterable[ReadOnlyJson], kind: type[T]) -> tuple[T, ...]:
    return tuple(decode_body(msgspec.json.encode(body), kind) for body in bodies)


def _provenance(draft: Draft, checkout: Checkout) -> Provenance:
    return Provenance(
        commit=checkout.commit,
        commit_subject=checkout.subject,
        has_uncommitted_files=checkout.has_uncommitted_files,
        inputs=tuple(sorted(draft.project.inputs.given)),
        origin=origin_of(draft.project, checkout),
        sources=draft.comparison.sources,
        values=draft.comparison.origins,
        project=draft.comparison.identity,
        is_news=draft.findings.has_other_files or draft.comparison.is_news,
    )


def _services_in_files(draft: Draft) -> Iterator[tuple[str, Json]]:
    for key, service in (draft.project.values.get("services") or {}).items():
        if (name := scoped_name(draft.desired.name, key)) in draft.desired.services:
            yield name, service


def _image_ports(draft: Draft) -> dict[str, tuple[int, ...]]:
    """Return the ports that the project's own images expose, for the services whose files name no port at all."""
    built = (name for name, service in _services_in_files(draft) if service.get("build") and not service.get("expose"))
    specs = _typed((draft.desired.services[name] for name in built), ServiceSpec)
    images = {spec.name: spec.labels[IMAGE_LABEL] for spec in specs if not has_clients(spec)}
    sources = sources_of(draft.current.client, images.values())
    return {name: ports for name, image in images.items() if (ports := _tcp_ports(list(sources[image].exposed_ports)))}


def _tcp_ports(entries: object) -> tuple[int, ...]:
    """Return the ports in `expose`. A range is for connections that come and go, and tells nothing about a start."""
    if not isinstance(entries, list):
        return ()
    ports = set()
    for entry in entries:
        text = str(entry).removesuffix("/tcp")
        is_number = text.isascii() and text.isdecimal() and len(text) <= 5
        if is_number and 0 < int(text) < 1 << 16:
            ports.add(int(text))
    return tuple(sorted(ports)[:MAX_PORTS_REPORTED])
