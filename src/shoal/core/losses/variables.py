"""Finds the variables that have a value in production, and none in this checkout. Only names leave this module."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from shoal.core.losses.loss import Loss, Response, deployer_of, listed_names
from shoal.model.containers.release_sources import ReleaseSources
from shoal.model.deployments import LiveRelease


class LocalVariables(NamedTuple):
    """What the Compose files ask for, and don't get.

    `unset`: variables without a value, and optional env files that are missing, as `./PATH`. `defaulted`: variables
    that get the file's default. `emptied`: the process's environment has them without a value. `shortened`: unset
    variables whose gap makes a service's value shorter than the live one. `names_by_file`: the variables in each
    `env_file`. `environments`: for each service, the variables that it has and those that it would get.
    `empty_in_files`: an env file has them without a value. `given`: what has a value in some place. `defaults`: those
    of the `defaulted`. `retired`: variables that commits have removed from a template such as `.env.example`.
    """

    unset: Collection[str] = ()
    defaulted: Collection[str] = ()
    emptied: Collection[str] = ()
    shortened: Collection[str] = ()
    names_by_file: Mapping[str, Collection[str]] = {}
    environments: Sequence[tuple[Mapping[str, str], Mapping[str, str]]] = ()
    empty_in_files: Collection[str] = ()
    given: Collection[str] = ()
    defaults: Mapping[str, Collection[str]] = {}
    retired: Collection[str] = ()


def variable_losses(live: LiveRelease, here: LocalVariables, *, reads_committed_files: bool = True) -> Iterator[Loss]:
    """Only a command that reads the committed env files can tell that a commit has removed a variable from them."""
    sources, deployer = live.sources or ReleaseSources(), deployer_of(live)
    committed = {f"./{path}" for path in sources.committed_files}
    if reads_committed_files:
        committed.update(sources.committed_variables)
    # Each included project has its own `.env`, so a variable can have a value in one place and none in another.
    taken_away = set(live.inputs).difference(here.given)
    as_before = set(sources.variables_without_value) - taken_away
    # other clients record no inputs, so the services' values count too
    lacking = set(live.inputs).intersection(here.unset).union(here.shortened) - committed - as_before
    files = {name for name in lacking if "/" in name}
    if files:
        what = f"the variables of {listed_names(files)}, which {deployer} has deployed, and this checkout lacks"
        yield Loss(Response.REFUSE, what, "get a copy, or create an empty file")
    if names := lacking - files:
        what = f"the value of {listed_names(names)}, which isn't set here"
        yield Loss(Response.REFUSE, what, f"set it in .env, or write {min(names)}= there to empty it")
    defaulted = set(live.inputs).intersection(here.defaulted).difference(sources.variables_at_default)
    if names := defaulted - committed - lacking - as_before:
        what = (
            f"the value that {deployer} has given {listed_names(names)}, for which this checkout has only the default"
        )
        # Shoal 0.6 didn't store whether that value was the default, or came from git
        yield Loss(Response.WARN if live.sources is None else Response.REFUSE, what, "set it in .env")
    for path, deployed_names in sources.variables_by_file.items():
        dropped = _dropped(deployed_names, here.names_by_file.get(path, deployed_names), here)
        if names := dropped.intersection(here.retired):
            yield Loss(Response.MENTION, f"{listed_names(names)}, which neither {path} nor its template has any more")
        if names := dropped.difference(here.retired):
            what = f"{listed_names(names)}, which {deployer} had in {path}, and this checkout's file lacks"
            yield Loss(Response.REFUSE, what, f"add it there, or write {min(names)}= to empty it")
    if names := set(live.inputs).intersection(here.emptied):
        what = f"the value that {deployer} has given {listed_names(names)}, which is empty in this environment"
        yield Loss(Response.WARN, what, "in CI, check that the secret exists")


def renamed_input_losses(live: LiveRelease, here: LocalVariables) -> Iterator[Loss]:
    """A commit turns `${OLD:-dev}` into `${NEW:-dev}`, or renames an optional env file, which git ignores."""
    if (sources := live.sources) is None:
        return
    asked_for = {*here.given, *here.unset, *here.defaults, *here.emptied, *here.empty_in_files}
    old = set(live.inputs).difference(asked_for, sources.committed_variables, sources.variables_at_default)
    new = {*here.unset, *here.defaults}.difference(live.inputs, sources.variables_without_value)
    old_variables = [name for name in old if "/" not in name]
    names = [name for name in new if _replaces_a_value(here.defaults.get(name, ()), here)]
    if old_variables and names:
        what = (
            f"the value of {listed_names(old_variables)}: {listed_names(names)} is new, and has only its default here"
        )
        yield Loss(Response.WARN, what, "if it was renamed, rename it in .env too, and deploy again")
    old_files = [path for path in old if _dropped(sources.variables_by_file.get(path, ()), (), here)]
    paths = [name for name in new if "/" in name]
    if old_files and paths:
        what = f"the variables of {listed_names(old_files)}: {listed_names(paths)} is new, and this checkout lacks it"
        yield Loss(Response.WARN, what, "if the file was renamed, rename yours too, and deploy again")


def _replaces_a_value(defaults: Collection[str], here: LocalVariables) -> bool:
    return any(
        default in desired[name] and default not in present[name]
        for present, desired in here.environments
        for name in present.keys() & desired.keys()
        for default in defaults
    )


def blank_value_losses(live: LiveRelease, here: LocalVariables) -> Iterator[Loss]:
    """For another checkout than the live one, whose env file may be a template, or written from a missing secret."""
    sources = live.sources or ReleaseSources()
    names = set(live.inputs).intersection(here.empty_in_files).difference(sources.committed_variables)
    from_files = {name for deployed_names in sources.variables_by_file.values() for name in deployed_names}
    for present, desired in here.environments:
        names.update(name for name in from_files if present.get(name) and desired.get(name) == "")
    if names := names.difference(here.emptied, here.unset):
        what = f"the value that {deployer_of(live)} has given {listed_names(names)}, which is empty in an env file here"
        yield Loss(Response.WARN, what, "unless you mean that, fill it in, and deploy again")


def _dropped(deployed: Collection[str], in_file: Collection[str], here: LocalVariables) -> set[str]:
    """A variable that has moved to another file with its value isn't lost."""
    return {
        name
        for name in set(deployed).difference(in_file)
        for present, desired in here.environments
        if present.get(name) and desired.get(name) != present[name]
    }
