"""Finds the variables that gave the live release a value, and have none in this checkout. It only sees their names."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import NamedTuple

from shoal.core.effects.wording import listed_names
from shoal.core.losses.loss import deployer_of, loss_of
from shoal.model.containers.release_sources import ReleaseSources
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect


class LocalVariables(NamedTuple):
    """What the Compose files ask for, and don't get.

    `unset`: variables without a value, and optional env files that are missing, as `./PATH`. `defaulted`: variables
    that get the file's default. `empty`: they are set to nothing. `shortened`: unset variables whose gap makes a
    service's value shorter than the live one. `given`: what has a value in some place. `own`: those that this very
    folder has sent from an env file which it still has.
    """

    unset: Collection[str] = ()
    defaulted: Collection[str] = ()
    empty: Collection[str] = ()
    shortened: Collection[str] = ()
    given: Collection[str] = ()
    own: Collection[str] = ()


def lacking_variables(live: LiveRelease, here: LocalVariables, *, reads_committed_files: bool = True) -> set[str]:
    """Only a command that reads the committed env files sees what a commit has done."""
    sources = live.sources or ReleaseSources()
    committed = {f"./{path}" for path in sources.committed_files}
    if reads_committed_files:
        committed.update(sources.committed_variables)
    # Each included project has its own `.env`, so a variable can have a value in one place and none in another.
    taken_away = set(live.inputs).difference(here.given)
    as_before = set(sources.variables_without_value) - taken_away
    defaulted = set(live.inputs).intersection(here.defaulted).difference(sources.variables_at_default)
    blank = set(live.inputs).intersection([*here.empty, *here.unset])
    # other clients record no inputs, so the services' values count too
    return defaulted.union(blank, here.shortened).difference(here.own, committed, as_before)


def dropped_by_job(live: LiveRelease, here: LocalVariables) -> set[str]:
    """Return the variables that an earlier job of CI has set, and this one no longer does.

    A secret that CI lacks is empty. A job that has none of several variables lacks its settings as a whole.
    """
    earlier = {name for name in live.inputs if "/" not in name}
    has_lost_all = len(earlier) > 1 and earlier.isdisjoint(here.given)
    return set() if has_lost_all else earlier.difference(here.given, here.empty)


def variable_losses(live: LiveRelease, lacking: Collection[str], *, are_stored: bool = False) -> Iterator[Effect]:
    remedy = "set it with `shoal env set`" if are_stored else "set it in .env; in CI, check that the secret exists"
    deployer = deployer_of(live)
    if files := [name for name in lacking if "/" in name]:
        what = f"the variables of {listed_names(files)}, which {deployer} has deployed, and this checkout lacks"
        yield loss_of(what, "get a copy, or create an empty file", names=files)
    if names := [name for name in lacking if name not in files]:
        yield loss_of(f"the value of {listed_names(names)}, which has none here", remedy, names=names)
