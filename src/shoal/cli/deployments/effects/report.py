"""Shows the effects of one command, each once, and advice only if the stack's live release hasn't shown it.

Advice that comes with every deployment teaches people to overlook the next one. A plan shows all of it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress

from shoal.cli.effects import print_effects
from shoal.client.connection import Client
from shoal.core.effects.harm import level_of
from shoal.core.effects.keys import key_of, keys_to_store
from shoal.errors import ShoalError
from shoal.model.stacks.effects import Effect, Level


class Report:
    """`earlier_keys`: those of the live release, once it has been read."""

    def __init__(self, stack: str = "") -> None:
        self.stack = stack
        self.earlier_keys: Sequence[str] = ()
        self._holding_keys: dict[str, None] = {}
        self._shown: set[Effect] = set()

    def show(self, effects: Iterable[Effect], *, is_decided: bool = True) -> None:
        new = [effect for effect in effects if effect not in self._shown]
        self._shown.update(new)
        news = (effect for effect in new if level_of(effect) != Level.ADVICE or self.is_news(key_of(effect)))
        print_effects(news, self.stack, is_decided=is_decided)

    def is_news(self, key: str) -> bool:
        """Note that some advice holds, and return whether it is to be shown."""
        self._holding_keys[key] = None
        return key not in self.earlier_keys

    def store(self, client: Client, number: int) -> None:
        """Give the keys to a deployment. If that fails, the next one only repeats some advice."""
        keys = keys_to_store(self.earlier_keys, self._holding_keys)
        if number and keys != tuple(self.earlier_keys):
            with suppress(ShoalError):
                client.post(f"/shoal/stacks/{self.stack}/deployments/{number}/shown", {"Keys": keys})
