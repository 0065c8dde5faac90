"""Finds the logins that `shoal login` or `docker login` saved: in docker's config.json and in credential helpers.

CI gives them in DOCKER_AUTH_CONFIG.
"""

from __future__ import annotations

import base64
import binascii
import json
import os
import subprocess
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

import click

from shoal.errors import InvalidArgument, ShoalError
from shoal.language.image_reference import DEFAULT_REGISTRY, is_image_reference, parse_reference
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.lib.user_text import decode_text

AUTH_HEADER = "X-Registry-Auth"
CONFIG_VARIABLE = "DOCKER_CONFIG"
AUTH_VARIABLE = "DOCKER_AUTH_CONFIG"
CONFIG_FOLDER = "~/.docker"
CONFIG_NAME = "config.json"
# docker's key for docker.io
DEFAULT_KEY = "https://index.docker.io/v1/"
HELPER_SECONDS = 30.0
NOT_FOUND = "credentials not found"
# user name with which a helper marks a token
TOKEN_USER = "<token>"  # noqa: S105 - no secret

RunHelper = Callable[[str, str], str]


class Logins:
    """Credentials by registry.

    Args:
        config: the content of docker's config.json.
        run_helper: asks a credential helper by name about a registry; returns its output, empty if it has no
            credentials.
        place: path of the file, for error messages.
        preferred: the `auths` of DOCKER_AUTH_CONFIG, which go before the file and the helpers.
    """

    def __init__(
        self, config: ReadOnlyJson, run_helper: RunHelper, place: str, preferred: ReadOnlyJson | None = None
    ) -> None:
        self._preferred = preferred or {}
        self._config = config
        self._run_helper = run_helper
        self._place = place

    def headers(self, image: str) -> dict[str, str]:
        """Return the header with the credentials for an image's registry, or none without a login.

        Raises:
            ShoalError: the file or a helper is unusable.
        """
        found = self._find(key_of(parse_reference(image).registry))
        return {AUTH_HEADER: base64.urlsafe_b64encode(json.dumps(found).encode()).decode()} if found else {}

    def build_headers(self, images: Iterable[str]) -> dict[str, str]:
        """Return the header with the logins for the registries of these images."""
        keys = {key_of(parse_reference(image).registry) for image in images if is_image_reference(image)}
        found = {}
        for key in sorted(keys):
            try:
                if login := self._find(key):
                    found[key] = login
            except ShoalError as error:
                # the base images may be public
                click.echo(f"warning: building without the login for {key}: {error.message}", err=True)
        return {"X-Registry-Config": base64.urlsafe_b64encode(json.dumps(found).encode()).decode()} if found else {}

    def proxy_arguments(self, host: str) -> dict[str, str]:
        """Return the build arguments that `docker build` makes of the file's `proxies` for a daemon."""
        proxies = self._section("proxies")
        chosen, arguments = proxies.get(host) or proxies.get("default") or {}, {}
        for kind in ("http", "https", "ftp", "no", "all"):
            if value := chosen.get(f"{kind}Proxy"):
                arguments[f"{kind}_proxy"] = arguments[f"{kind.upper()}_PROXY"] = str(value)
        return arguments

    def helper_for(self, key: str) -> str:
        """Return the program that keeps a registry's login; an empty text if the file itself does."""
        helper = self._section("credHelpers").get(key, self._config.get("credsStore"))
        return f"docker-credential-{helper}" if helper else ""

    def keys_for(self, key: str) -> list[str]:
        """Return the spellings of a registry that the file has."""
        return [name for name in self._section("auths") if _host_of(name) == _host_of(key)]

    def _find(self, key: str) -> dict[str, str]:
        for name, entry in self._preferred.items():
            if key_of(name) == key_of(key):
                return self._read_entry(key, entry, AUTH_VARIABLE)
        if helper := self.helper_for(key):
            return self._query_helper(helper, key)
        kept = self._section("auths")
        entry = kept.get(key) or next((kept[name] for name in self.keys_for(key)), None)
        return self._read_entry(key, entry, self._place) if entry else {}

    def _section(self, name: str) -> ReadOnlyJson:
        section = self._config.get(name) or {}
        if not isinstance(section, Mapping):
            raise InvalidArgument(f"{self._place}: {name}: must be an object; see `docker login`")
        return section

    def _query_helper(self, helper: str, key: str) -> dict[str, str]:
        credentials = self._run_helper(helper, key)
        if not credentials:
            return {}
        try:
            response = json.loads(credentials)
            user, secret = str(response["Username"]), str(response["Secret"])
        except (ValueError, KeyError, TypeError):
            raise ShoalError(f"{helper} (named in {self._place}) gave no credentials") from None
        if user == TOKEN_USER:
            return {"identitytoken": secret, "serveraddress": key}
        return {"username": user, "password": secret, "serveraddress": key}

    def _read_entry(self, key: str, entry: Any, place: str) -> dict[str, str]:
        try:
            found = {
                name: entry[name]
                for name in ("username", "password", "identitytoken", "registrytoken")
                if entry.get(name)
            }
            if entry.get("auth"):
                user, _, password = base64.b64decode(entry["auth"], validate=True).decode().partition(":")
                # docker pads the decoded text with zero bytes
                found |= {"username": user, "password": password.strip("\0")}
        except (AttributeError, TypeError, binascii.Error, UnicodeDecodeError):
            raise InvalidArgument(f"{place}: auths: {key}: cannot be read; log in again by `docker login`") from None
        return {**found, "serveraddress": key} if found else {}


def _host_of(name: str) -> str:
    return name.removeprefix("https://").removeprefix("http://").partition("/")[0]


def key_of(server: str) -> str:
    """Return the name under which docker saves a registry's login."""
    host = _host_of(server)
    return DEFAULT_KEY if host in ("", DEFAULT_REGISTRY, "index.docker.io", "registry-1.docker.io") else host


def read_config(environment: Mapping[str, str] = os.environ) -> tuple[Path, Json]:
    """Return the place and the content of docker's config.json, which may be missing.

    Raises:
        InvalidArgument: the file is unreadable or not JSON.
    """
    place = Path(environment.get(CONFIG_VARIABLE) or CONFIG_FOLDER).expanduser() / CONFIG_NAME
    try:
        config = json.loads(decode_text(place.read_bytes(), str(place)).strip() or "{}")
    except FileNotFoundError:
        config = {}
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"{place}: {error}; correct it, or set {CONFIG_VARIABLE} to another directory") from None
    if not isinstance(config, dict):
        raise InvalidArgument(f"{place}: must be a JSON object; see `docker login`")
    return place, config


def read_logins(environment: Mapping[str, str] = os.environ) -> Logins:
    """Raises like `read_config`."""
    place, config = read_config(environment)
    return Logins(config, call_helper, str(place), _auths_in(environment.get(AUTH_VARIABLE, "")))


def _auths_in(text: str) -> Json:
    """As with docker, a malformed variable only costs its own logins."""
    try:
        return dict(json.loads(text.strip() or "{}").get("auths") or {})
    except (ValueError, AttributeError, TypeError):
        click.echo(
            f'warning: {AUTH_VARIABLE} is ignored: write it like {{"auths": {{"HOST": {{"auth": "…"}}}}}}', err=True
        )
        return {}


def call_helper(program: str, text: str, action: str = "get") -> str:
    """Return a credential helper's output, which is empty if it has no such login. Raises ShoalError."""
    try:
        done = subprocess.run(
            [program, action], input=text, capture_output=True, text=True, timeout=HELPER_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        registry = f" for {text}" if action != "store" else ""
        raise ShoalError(f"{program}, set{registry} in docker's configuration, cannot be run: {error}") from None
    if done.returncode == 0:
        return done.stdout
    output = (done.stdout + done.stderr).strip() or f"it exited with {done.returncode}"
    if NOT_FOUND in output and action != "store":
        return ""
    failure = f"returned no credentials for {text}" if action == "get" else f"could not {action} the login"
    raise ShoalError(f"{program} {failure}: {output}")
