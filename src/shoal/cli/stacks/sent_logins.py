"""Decides which of the user's logins a deployment gives to the swarm, where its nodes can read them."""

from __future__ import annotations

from functools import cached_property

import click

from shoal.cli.registry_logins import Logins, read_logins
from shoal.cli.services.sending import ResolvedImage, resolve_image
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

    def look_up(self, client: Client, image: str) -> ResolvedImage:
        name = familiar_image(image)
        found = resolve_image(client, name, self.headers(image), quiet=True)
        if not found.is_refused or self._sending is LoginSending.ALL:
            return found
        if self._sending is LoginSending.NONE:
            return _with_advice(found, "if it is private, add --with-registry-auth")
        try:
            headers = self._saved.headers(image)
        except ShoalError as error:
            return _with_advice(found, f"your login for it can't be read: {error.message}")
        if not headers:
            return _with_advice(found, f"if it is private, run `shoal login {parse_reference(image).registry}`")
        with_login = resolve_image(client, name, headers, quiet=True)
        if not with_login.error and not with_login.is_refused:
            self._needed[image] = headers
        return with_login

    def announce(self) -> None:
        if registries := sorted({parse_reference(image).registry for image in self._needed}):
            names = " and ".join(registries)
            click.echo(f"Sending your login for {names}, which refuses an image without it")


def _with_advice(refused: ResolvedImage, advice: str) -> ResolvedImage:
    return refused._replace(error=f"{refused.error}; {advice}") if refused.error else refused
