"""Finds the Compose files, env files and profiles that the last deployment had, and that this command leaves out."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from shoal.core.effects.wording import listed_names
from shoal.core.losses.loss import deployer_of, loss_of
from shoal.model.base import replace
from shoal.model.containers.release_sources import ReleaseSources
from shoal.model.deployments import LiveRelease, ProjectOrigin
from shoal.model.stacks.effects import Effect


def with_renamed_files(live: LiveRelease, new_names: Mapping[str, str]) -> LiveRelease:
    """A file that a commit has renamed must be named all the same."""

    def renamed(paths: Iterable[str]) -> tuple[str, ...]:
        return tuple(new_names.get(path, path) for path in paths)

    sources = live.sources and replace(live.sources, env_files=renamed(live.sources.env_files))
    origin = replace(live.origin, files=renamed(live.origin.files)) if live.origin.are_files_named else live.origin
    return replace(live, origin=origin, sources=sources)


def order_losses(live: LiveRelease, origin: ProjectOrigin, env_files: Sequence[str]) -> Iterator[Effect]:
    """Later files override earlier ones."""
    deployed_env_files = (live.sources or ReleaseSources()).env_files
    choices = (("-c", live.origin.files, origin.files), ("--env-file", deployed_env_files, env_files))
    for flag, deployed, chosen in choices:
        if [path for path in deployed if path in chosen] != [path for path in chosen if path in deployed]:
            what = f"its order of files, in which the last one wins: it was deployed with {_flags(flag, deployed)}"
            yield loss_of(what, "unless you mean that, deploy again in that order")


def compose_file_losses(
    live: LiveRelease, origin: ProjectOrigin, on_disk: Collection[str], *, is_same_sender: bool
) -> Iterator[Effect]:
    """`on_disk`: those of the live release's files that this checkout has."""
    deployed = live.origin
    left_out = _left_out(live, deployed.files, origin.files, on_disk)
    missing = [path for path in left_out if path not in on_disk]
    gains_default = not origin.are_files_named and set(origin.files) > set(deployed.files)
    names_other_file = origin.are_files_named and not set(origin.files) <= set(deployed.files)
    lacked = f"the settings of {', '.join(missing)}, which {deployer_of(live)} has deployed, and this checkout lacks"
    if names_other_file and missing and missing == left_out:
        # a script may generate its file under another name each time
        if not is_same_sender:
            yield loss_of(lacked, "get a copy", names=missing)
    elif deployed.are_files_named and (left_out or gains_default):
        what = (
            f"its choice of files: it was deployed with {_flags('-c', deployed.files)}, "
            f"but this command reads {', '.join(origin.files)}"
        )
        yield loss_of(what, "name the same files with -c, or as COMPOSE_FILE in .env", names=deployed.files)
    elif missing:
        yield loss_of(lacked, "get a copy", names=missing)
    elif left_out:
        what = f"the settings of {', '.join(left_out)}, which the last deployment had"
        yield loss_of(what, f"use {_flags('-c', deployed.files)}", names=left_out)


def left_out_env_files(live: LiveRelease, named: Sequence[str], on_disk: Collection[str]) -> list[str]:
    deployed = live.sources.env_files if live.sources is not None else ()
    left_out = _left_out(live, deployed, named, on_disk)
    # a pipe, a temporary file or one in a home folder has another path for everybody
    replacements = [path for path in named if _is_outside(path) and path not in deployed]
    replaced = [path for path in left_out if path not in on_disk][: len(replacements)]
    return [path for path in left_out if path not in replaced]


def env_files_to_store(live: LiveRelease, named: Sequence[str], on_disk: Collection[str]) -> Sequence[str]:
    """After a job with a temporary file, people must still name the project's file that it has stood in for."""
    deployed = (live.sources or ReleaseSources()).env_files
    replaced = set(_left_out(live, deployed, named, on_disk)).difference(left_out_env_files(live, named, on_disk))
    return named if all(map(_is_outside, replaced)) else deployed


def env_file_loss(live: LiveRelease, left_out: Sequence[str]) -> Effect:
    deployed = (live.sources or ReleaseSources()).env_files
    what = f"the values of {', '.join(left_out)}, which {deployer_of(live)} has named"
    return loss_of(what, f"add {_flags('--env-file', deployed)}", names=left_out)


def profile_losses(live: LiveRelease, inactive_services: Mapping[str, Sequence[str]]) -> Iterator[Effect]:
    """`inactive_services`: the profiles of those that the swarm has, by their full names."""
    deployed = set((live.sources or ReleaseSources()).profiles)
    forgotten = {
        name: deployed.intersection([*profiles, "*"])
        for name, profiles in inactive_services.items()
        if name in live.members
    }
    if profiles := sorted(set().union(*forgotten.values())):
        services = listed_names(name for name in forgotten if forgotten[name])
        what = f"the profile {', '.join(profiles)}, so that {services} would stay at the earlier release"
        yield loss_of(what, f"add {_flags('--profile', profiles)}", names=profiles)
    # their profiles are new or renamed
    for name in sorted(name for name in forgotten if not forgotten[name]):
        what = f"the updates of {name}, which stays at the earlier release because its profile is now inactive"
        remedy = f"add {_flags('--profile', inactive_services[name][:1])}, or use `shoal service rm {name}`"
        # a team that deploys no profile uses them to keep services out of production
        yield loss_of(what, remedy, names=[name]) if deployed else Effect(text=f"Ends {what}")


def _left_out(live: LiveRelease, deployed: Sequence[str], chosen: Sequence[str], on_disk: Collection[str]) -> list[str]:
    """A file that came from git and is gone has been removed by a commit."""
    committed = live.sources.committed_files if live.sources is not None else ()
    return [path for path in deployed if path not in chosen and (path in on_disk or path not in committed)]


def _is_outside(path: str) -> bool:
    return path.startswith(("../", "/"))


def _flags(flag: str, values: Iterable[str]) -> str:
    return " ".join(f"{flag} {shlex.quote(value)}" for value in values)
