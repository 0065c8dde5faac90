"""The effect of an input that the live release had, and that a checkout lacks."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.effects.wording import listed_names, shown_path
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, Kind


def loss_of(what: str, remedy: str = "", kind: Kind = Kind.INPUT_IS_LACKING, names: Iterable[str] = ()) -> Effect:
    """`what` continues the words "production loses"."""
    return Effect(kind=kind, text=f"Removes {what}", loss=what, remedy=remedy, names=tuple(sorted(names)))


def deployer_of(live: LiveRelease) -> str:
    return live.author or "the last deployment"


def listed_paths(paths: Iterable[str]) -> str:
    return listed_names(map(shown_path, paths))
