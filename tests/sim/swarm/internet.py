"""The webhooks and the registry that a simulated leader calls."""

from __future__ import annotations

import json
from collections.abc import Collection
from typing import Any

from shoal.errors import Unavailable
from shoal.manager.status.refusals import MessageRefused, PartlyDelivered


class Webhooks:
    """An address with `broken` in it never answers, and none does while `are_down`."""

    def __init__(self) -> None:
        self.are_down = False
        self.down: set[str] = set()
        # of Apprise's messages, by address
        self.titles: dict[str, list[str]] = {}
        self._bodies: list[bytes] = []
        # messages with one of these words are refused
        self.refused_words: set[str] = set()
        # addresses of which a recipient refuses everything
        self.with_closed_mailbox: set[str] = set()

    def told(self) -> list[str]:
        """Return the notifications that have arrived, such as `node h2 raised`."""
        return [f"{each['kind']} {each['subject']} {each['state']}" for each in map(json.loads, self._bodies)]

    async def ping(self, address: str) -> None:
        if self.are_down or address in self.down or "broken" in address:
            raise Unavailable("the receiver did not answer")

    async def post(self, address: str, request: Any) -> None:
        await self.ping(address)
        if any(word.encode() in request.body for word in self.refused_words):
            raise MessageRefused("the receiver answered with status 400")
        self._bodies.append(request.body)
        if request.is_for_apprise:
            self.titles.setdefault(address, []).append(json.loads(request.body)["title"])
        if address in self.with_closed_mailbox:
            raise PartlyDelivered("a recipient was refused")


class Registry:
    """Has every image, for those who log in."""

    async def digest(self, _name: str, registry_auth: str) -> str:
        if not registry_auth:
            raise Unavailable("unauthorized")
        return f"sha256:{'1' * 64}"

    async def manifests(self, name: str, _registry_auth: str, machines: Collection[str]) -> dict[str, str]:
        return dict.fromkeys(machines, name)
