"""Notices services that were meant for different instances of Traefik, such as a public and an internal one.

All routes are public, and labels don't say which instance was, so the user has to choose.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.settings.service import HTTPS_TRAEFIK
from shoal.core.settings.values import items_of
from shoal.errors import InvalidLabel
from shoal.model.specs import ServiceSpec

_NETWORK = "traefik.docker.network"
_SELECTORS = ("traefik.constraint-label", "traefik.constraint", "traefik.constraints", "traefik.tags", _NETWORK)


def check_same_instance(spec: ServiceSpec, services: Iterable[ServiceSpec]) -> None:
    """Check a service that the swarm's setting alone would give routes. Raises InvalidArgument.

    `services` may include its stored spec: a service that has its routes keeps them, unless it names another instance.
    """
    own = _selectors(spec)
    served = {each.name: _selectors(each) for each in services if HTTPS_TRAEFIK.of(each.labels)}
    stored = served.pop(spec.name, None)
    if stored is not None and own.items() <= stored.items():
        return
    for name, theirs in served.items():
        for label in _SELECTORS:
            values = own.get(label), theirs.get(label)
            # a constraint excludes services without its label, but the network has a default
            if values[0] != values[1] and (label != _NETWORK or all(values)):
                raise InvalidLabel.of_service(
                    label,
                    f"it is {values[0] or 'not set'} here and {values[1] or 'not set'} for "
                    f"service {name}, so one of them may be meant for a Traefik that isn't public: "
                    f"set {HTTPS_TRAEFIK}=true to serve {spec.name} to everybody, "
                    f"or {HTTPS_TRAEFIK}=false for no route",
                )


def _selectors(spec: ServiceSpec) -> dict[str, str]:
    labels = {label.lower().replace(".swarm.", ".docker."): value for label, value in spec.labels.items()}
    return {label: ",".join(sorted(items_of(labels[label]))) for label in _SELECTORS if labels.get(label)}
