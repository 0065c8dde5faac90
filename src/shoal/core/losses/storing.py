"""Decides what is stored about the sources of a release. It shares one entry of the log with the services' specs."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.losses.listings import shortened
from shoal.model.base import replace
from shoal.model.containers.release_sources import ReleaseSources, SourceFiles
from shoal.model.deployments import LiveRelease, ProjectOrigin

# for all mounts together, and for all contexts: about 1,500 and 400 files
MOUNT_CHARACTERS, CONTEXT_CHARACTERS = 80_000, 20_000
UNFETCHED_CHARACTERS = 8000
# of one mount or context
MAX_LOCAL_PATHS = 200


def within_limits(sources: ReleaseSources) -> ReleaseSources:
    mounts, contexts = _shortened(sources.mounts, MOUNT_CHARACTERS), _shortened(sources.contexts, CONTEXT_CHARACTERS)
    return replace(sources, mounts=mounts, contexts=contexts)


def _shortened(by_name: dict[str, SourceFiles], max_characters: int) -> dict[str, SourceFiles]:
    """Small lists go first, and leave what they don't need to the large ones."""
    found: dict[str, SourceFiles] = {}
    for name in sorted(by_name, key=lambda name: len(by_name[name].digests)):
        files = by_name[name]
        digests = shortened(files.digests, max_characters // (len(by_name) - len(found)))
        max_characters -= sum(len(path) + len(digest) for path, digest in digests.items())
        # the next comparison only asks whether a path was fetched
        unfetched = shortened(dict.fromkeys(files.unfetched, ""), UNFETCHED_CHARACTERS)
        found[name] = replace(
            files,
            digests=digests,
            ignored=_outermost(files.ignored),
            untracked=_outermost(files.untracked),
            edits={path: files.edits[path] for path in _outermost(files.edits)},
            unfetched={path: files.unfetched.get(path, "") for path in unfetched},
        )
    return found


def _outermost(paths: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(paths, key=lambda path: (path.rstrip("/").count("/"), path))[:MAX_LOCAL_PATHS])


def is_worth_recording(live: LiveRelease, sources: ReleaseSources, origin: ProjectOrigin) -> bool:
    """Whether the same services now have other sources, as when a file that was deployed has been committed since."""
    if live.sources is None:
        return False
    is_named_anew = origin.are_files_named and not live.origin.are_files_named
    return is_named_anew or _beyond_commit(live.sources) != _beyond_commit(sources)


def _beyond_commit(sources: ReleaseSources) -> list[set[str]]:
    lists = (*sources.mounts.values(), *sources.contexts.values(), sources.settings)
    local = {path for files in lists for path in (*files.ignored, *files.untracked, *files.edits)}
    return [
        local,
        set(sources.env_files),
        set(sources.profiles),
        {*sources.committed_files, *sources.committed_variables},
    ]
