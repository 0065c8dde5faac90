"""What each of Traefik's routers would become if the swarm read their labels."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.core.routes.admission import check_switched, with_traefik_mark
from shoal.core.routes.references import resolve
from shoal.core.routes.settings import RouteSettings
from shoal.core.routes.traefik.routers import PREFIX, group_of, is_enabled
from shoal.core.settings.service import HTTPS, HTTPS_TRAEFIK
from shoal.errors import InvalidArgument, InvalidLabel
from shoal.model.base import Struct, replace
from shoal.model.specs import ServiceSpec


class RouterPreview(Struct):
    """One address of a router. `note`: its options, or why it has no address."""

    service: str
    router: str
    note: str
    address: str = ""
    access: str = "nobody"
    is_refused: bool = False


def preview_routers(specs: Sequence[ServiceSpec], settings: RouteSettings) -> Iterator[RouterPreview]:
    """Published ports are ignored, since Traefik still has 80 and 443."""
    lifted = [_with_container_labels(each) for each in specs]
    changed = {after.name for before, after in zip(specs, lifted, strict=True) if before != after}
    yield from _previews(specs, settings)
    for row in _previews(lifted, settings) if changed else ():
        if row.service in changed:
            # the swarm's setting doesn't read these labels, so they can't keep it from being switched on
            note = f"{row.note}; these labels are its containers', so set {HTTPS_TRAEFIK}: true in deploy.labels"
            yield replace(row, note=note, is_refused=False)


def _with_container_labels(spec: ServiceSpec) -> ServiceSpec:
    container = spec.task_template.container_spec
    if container is None or any(label.lower().startswith(PREFIX) for label in spec.labels):
        return spec
    own = {label: text for label, text in container.labels.items() if label.lower().startswith(PREFIX)}
    return replace(spec, labels=spec.labels | own)


def _previews(specs: Sequence[ServiceSpec], settings: RouteSettings) -> Iterator[RouterPreview]:
    settings = replace(settings, reads_traefik_labels=True)
    marked = [replace(with_traefik_mark(spec, settings), endpoint_spec=None) for spec in specs]
    for before, spec in zip(specs, marked, strict=True):
        if not any(label.lower().startswith(PREFIX) for label in spec.labels):
            continue
        names = list(group_of(spec.labels, "routers")) or ["-"]
        if not HTTPS_TRAEFIK.of(spec.labels):
            yield from (RouterPreview(service=spec.name, router=name, note=_why_unread(spec)) for name in names)
            continue
        try:
            check_switched(spec, marked, settings, is_chosen=HTTPS_TRAEFIK.is_set(before.labels))
            yield from _served(spec, marked)
        except InvalidArgument as error:
            reason = error.brief if isinstance(error, InvalidLabel) else error.message
            note = f"refused: {reason}"
            yield from (RouterPreview(service=spec.name, router=name, note=note, is_refused=True) for name in names)


def _why_unread(spec: ServiceSpec) -> str:
    for setting in (HTTPS, HTTPS_TRAEFIK):
        if setting.is_set(spec.labels):
            return f"the service has {setting}={setting.text(spec.labels)}"
    if not group_of(spec.labels, "routers"):
        return "the service has no router; default rules and labels of Traefik 1 aren't read"
    return "it is Traefik's own" if is_enabled(spec.labels) else "the service lacks traefik.enable=true"


def _served(spec: ServiceSpec, specs: Sequence[ServiceSpec]) -> Iterator[RouterPreview]:
    routing = resolve(spec, specs)
    assert routing is not None, "it was checked"
    for router in routing.routers:
        row = RouterPreview(service=spec.name, router=router.name, note=router.left_out)
        if router.left_out:
            yield row
        for address in router.addresses:
            options = routing.routes[address]
            notes = [f"port {options.port or 'of the image'}", *options.describe()]
            for name in router.borrowed:
                owners = (each.name for each in specs if name in group_of(each.labels, "middlewares"))
                notes.append(f"needs {name} of service {' or '.join(owners)}")
            if not router.is_secure:
                notes.append("Traefik served it only without TLS, perhaps on a private port")
            access = ", ".join(options.describe_access()) or "everybody"
            yield replace(row, address=f"https://{address}", access=access, note=", ".join(notes))
