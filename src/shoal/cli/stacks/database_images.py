"""Keeps the image of a database, although its tag has moved.

A commit that fixes the site must not restart PostgreSQL, or take `mariadb` to its next major version. Services that
name the same image keep it too, such as the database under a new name, or the job that dumps it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping

from shoal.cli.services.spec import familiar_image
from shoal.cli.stacks.image_sources import sources_of
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.cli.stacks.state import CurrentStack
from shoal.compose.pull_policies import Choice
from shoal.compose.stack import Stack
from shoal.core.effects.wording import listed_names
from shoal.core.services.database_images import is_server_image
from shoal.core.settings.service import AUTO_UPDATE
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.stacks.effects import Effect


def kept_images(
    current: CurrentStack, stack: Stack, databases: Collection[str], choice_for: Callable[[ReadOnlyJson], Choice]
) -> dict[str, str]:
    """Return the live images by the services that keep or get them. `databases`: those that the swarm knows of."""
    live = {name: _image_of(service["Spec"]) for name, service in current.by_kind["service"].items()}
    of_databases = {
        _tag_of(image): image for name, image in live.items() if name in databases or is_server_image(image)
    }
    kept = {}
    for name, spec in stack.services.items():
        tag = familiar_image(_image_of(spec))
        is_decided = choice_for(spec) != Choice() or _image_of(spec) in current.built
        if tag in of_databases and not is_decided and AUTO_UPDATE.of(spec["Labels"]) == "never":
            kept[name] = live[name] if _tag_of(live.get(name, "")) == tag else of_databases[tag]
    # whoever builds or loads an image under that tag means it to be deployed
    sources = sources_of(current.client, map(_tag_of, kept.values()))
    own = {tag for tag, found in sources.items() if found.built or found.loaded}
    return {name: image for name, image in kept.items() if _tag_of(image) not in own}


def newer_images(current: CurrentStack, stack: Stack, kept: Mapping[str, str], logins: SentLogins) -> Iterator[Effect]:
    """Asking also renews the login with which another node would pull the kept image."""
    names = {service: _image_of(stack.services[service]) for service in kept}
    for image, found in logins.look_up(current.client, dict.fromkeys(names.values())).items():
        users = [service for service in kept if names[service] == image and "@" in kept[service]]
        outdated = [service for service in users if _digest_of(found.name) not in ("", _digest_of(kept[service]))]
        if outdated:
            remedy = "to get it, deploy with --resolve-image always"
            yield Effect(
                text=f"A newer image {image} exists, but a database keeps its own ({listed_names(outdated)}); {remedy}"
            )


def _image_of(spec: ReadOnlyJson) -> str:
    return str(spec["TaskTemplate"]["ContainerSpec"]["Image"])


def _tag_of(image: str) -> str:
    return familiar_image(image.partition("@")[0])


def _digest_of(image: str) -> str:
    return image.partition("@")[2]
