"""Shared by the commands that send a service's spec: resolving the image, and printing warnings."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Any, NamedTuple

import click

from shoal.client.connection import Client, RemoteError


class ResolvedImage(NamedTuple):
    """An image's name with its digest, and its platforms; None if they are unknown. `error`: why it has no digest.

    `is_refused`: its registry has answered, but without the image. A login may help.
    """

    name: str
    platforms: tuple[dict[str, str], ...] | None = None
    error: str = ""
    is_refused: bool = False


def resolve_image(
    client: Client, image: str, headers: Mapping[str, str] | None = None, *, quiet: bool = False
) -> ResolvedImage:
    """Look an image up, so that all nodes run the same version, and only nodes that can. Unchanged if nobody answers.

    Args:
        client: connects to the daemon, which asks the registry.
        image: the name as given.
        headers: hold the registry's credentials.
        quiet: don't warn if no registry answers.
    """
    try:
        found = client.get(f"/distribution/{image}/json", None, headers)
    except RemoteError as error:
        failed = _unresolved(image, error.message, error.http_status)
        if not quiet:
            warn_of_missing_digest(failed)
        return failed
    return _resolved(image, found)


def resolve_images(client: Client, registry_auths: Mapping[str, str]) -> dict[str, ResolvedImage]:
    """Like `resolve_image`, in one request and without warnings. `registry_auths`: empty for a name without a login."""
    if not registry_auths:
        return {}
    lookups = {"Names": list(registry_auths), "RegistryAuths": registry_auths}
    answers = client.post("/shoal/distribution/manifests", lookups)
    return {
        image: _resolved(image, each["Manifest"])
        if "Manifest" in each
        else _unresolved(image, each["Error"], each["Status"])
        for image, each in answers.items()
    }


def _resolved(image: str, manifest: Mapping[str, Any]) -> ResolvedImage:
    pinned = image if "@" in image else f"{image}@{manifest['Descriptor']['digest']}"
    platforms = placement_platforms(manifest.get("Platforms") or ())
    return ResolvedImage(pinned, platforms, is_refused=bool(manifest.get("RefusedByRegistry")))


def _unresolved(image: str, message: str, http_status: int) -> ResolvedImage:
    return ResolvedImage(image, error=message.rstrip(), is_refused=http_status != HTTPStatus.SERVICE_UNAVAILABLE)


def warn_of_missing_digest(failed: ResolvedImage) -> None:
    if "@" not in failed.name:
        consequence = "so nodes may run different versions"
        click.echo(f"image {failed.name}: no digest from its registry, {consequence} ({failed.error})", err=True)


def placement_platforms(listed: Iterable[Mapping[str, str]]) -> tuple[dict[str, str], ...]:
    """Return an image's platforms as the docker command writes them into a service."""
    found: list[dict[str, str]] = []
    for each in listed:
        architecture, system = each.get("architecture", ""), each.get("os", "")
        # 32-bit ARM is left open: nodes have other names for it, and 64-bit ones run it, too
        fields = {"Architecture": "" if architecture.lower() == "arm" else architecture, "OS": system}
        platform = {key: value for key, value in fields.items() if value}
        if "unknown" not in (architecture, system) and platform not in found:
            found.append(platform)
    # an entry without a platform may run anywhere
    return () if {} in found else tuple(found)


def with_platforms(template: Mapping[str, Any], platforms: Iterable[Mapping[str, str]]) -> dict[str, Any]:
    """Return a task template that is placed on these platforms only, or on any if there are none."""
    placement = {key: value for key, value in (template.get("Placement") or {}).items() if key != "Platforms"}
    if listed := list(platforms):
        placement["Platforms"] = listed
    return {**template, "Placement": placement} if placement or "Placement" in template else dict(template)


def print_warnings(response: Any) -> None:
    """Print the warnings in the daemon's response."""
    for warning in (response or {}).get("Warnings") or ():
        click.echo(warning, err=True)
