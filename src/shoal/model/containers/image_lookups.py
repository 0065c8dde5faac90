"""Asks about all images of a stack in one request."""

from __future__ import annotations

from shoal.model.base import Spec


class ImageLookups(Spec):
    """Body of `POST /shoal/distribution/manifests` and `/sources`. `registry_auths`: X-Registry-Auth, by name."""

    names: tuple[str, ...] = ()
    registry_auths: dict[str, str] = {}
    # for sources: also which image the registry has
    asks_registry: bool = False


class ImageSources(Spec):
    """Where the swarm has an image from. `exposed_ports`: if the node that was asked has it."""

    built: bool = False
    loaded: bool = False
    digest_at_build: str | None = None
    pulled_digest: str = ""
    registry_digest: str = ""
    exposed_ports: tuple[str, ...] = ()
