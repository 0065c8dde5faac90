"""The addresses that a command takes away, although that is just what it was asked for."""

from __future__ import annotations

from shoal.core.effects.addresses import address_effects
from shoal.core.effects.release import Release
from shoal.model.base import replace
from shoal.model.stacks.effects import Effect, Evidence


def lost_addresses(live: Release, wanted: Release) -> list[Effect]:
    """The table of harm asks for no consent to these."""
    of_stack = (effect for effect in address_effects(live, wanted) if not effect.service)
    return [replace(effect, evidence=(Evidence.NAMED,)) for effect in of_stack]
