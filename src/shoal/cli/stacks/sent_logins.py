"""Decides which of the user's logins a deployment gives to the swarm, where its nodes can read them."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import cached_property

import click

from shoal.cli.registry_logins import Logins, read_logins
from shoal.cli.services.sending import ResolvedImage, resolve_images
from shoal.cli.services.spec import familiar_image
from shoal.cli.stacks.options import LoginSending
from shoal.client.connection import Client
from shoal.errors import ShoalError
from shoal.language.image_reference import parse_reference


class SentLogins:
    """By default, an image gets a login only after its registry has refused it without one, and granted it with one."""

    def __init__(self, sending: LoginSending) -> None:
        self._sending = sending
        self._needed: dict[str, dict[str, str]] = {}

    @cached_property
    def _saved(self) -> Logins:
        return read_logins()

    def headers(self, image: str) -> dict[str, str]:
        """Return those for the services of an image. Without any, a service keeps the login that it has."""
        return self._saved.headers(image) if self._sending is LoginSending.ALL else self._needed.get(image, {})

    def look_up(self, client: Client, images: Collection[str]) -> dict[str, ResolvedImage]:
        """Take one request for all images, and another for those that may need a login."""
        found = _resolve(client, {image: self.headers(image) for image in images})
        if self._sending is LoginSending.ALL:
            return found
        logins = {}
        for image in [image for image in images if found[image].is_refused]:
            headers, advice = self._login_for(image)
            if headers:
                logins[image] = headers
            else:
                found[image] = _with_advice(found[image], advice)
        for image, with_login in _resolve(client, logins).items():
            found[image] = with_login
            if not with_login.error and not with_login.is_refused:
                self._needed[image] = logins[image]
        return found

    def _login_for(self, image: str) -> tuple[dict[str, str], str]:
        """Return the headers with which to ask again, and the advice in case there are none."""
        if self._sending is LoginSending.NONE:
            return {}, "if it is private, add --with-registry-auth"
        try:
            return self._saved.headers(image), f"if it is private, run `shoal login {parse_reference(image).registry}`"
        except ShoalError as error:
            return {}, f"your login for it can't be read: {error.message}"

    def announce(self) -> None:
        if registries := sorted({parse_reference(image).registry for image in self._needed}):
            names = " and ".join(registries)
            click.echo(f"Sending your login for {names}, which refuses an image without it")


def _resolve(client: Client, headers: Mapping[str, Mapping[str, str]]) -> dict[str, ResolvedImage]:
    """`headers`: by the names in the files."""
    found = resolve_images(client, {familiar_image(image): "".join(own.values()) for image, own in headers.items()})
    return {image: found[familiar_image(image)] for image in headers}


def _with_advice(refused: ResolvedImage, advice: str) -> ResolvedImage:
    return refused._replace(error=f"{refused.error}; {advice}") if refused.error else refused
