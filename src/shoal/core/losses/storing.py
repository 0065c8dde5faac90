"""Decides what is stored about the sources of a release. It shares one entry of the log with the services' specs."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.losses.files import count_files
from shoal.core.losses.listings import entry_for, shortened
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
            file_counts=files.file_counts | _unlisted_counts(files, digests),
            digests=digests,
            ignored=_outermost(files.ignored),
            untracked=_outermost(files.untracked),
            edits={path: files.edits[path] for path in _outermost(files.edits)},
            unfetched={path: files.unfetched.get(path, "") for path in unfetched},
        )
    return found


def _unlisted_counts(files: SourceFiles, listed: Collection[str]) -> dict[str, int]:
    folders = {*_outermost(files.ignored), *_outermost(files.untracked)}
    unlisted = {entry_for(path, folders) for path in files.digests if path not in listed}
    counts = count_files(files.digests, {folder for folder in unlisted if folder.endswith("/")})
    # a list that has been shortened before no longer shows them
    return {folder: count for folder, count in counts.items() if folder not in files.file_counts}


def _outermost(paths: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(paths, key=lambda path: (path.rstrip("/").count("/"), path))[:MAX_LOCAL_PATHS])


def is_worth_recording(live: LiveRelease, sources: ReleaseSources, origin: ProjectOrigin) -> bool:
    """Whether the same services now have other sources, as when a file that was deployed has been committed since."""
    if live.sources is None:
        # nothing is stored, and the next checkout may be the one that lacks something
        return bool(live.number) and _needs_more_than_clone(sources)
    is_named_anew = origin.are_files_named and not live.origin.are_files_named
    return is_named_anew or _beyond_commit(live.sources) != _beyond_commit(sources)


def _local_paths(sources: ReleaseSources) -> set[str]:
    lists = (*sources.mounts.values(), *sources.contexts.values(), sources.settings)
    return {path for files in lists for path in (*files.ignored, *files.untracked, *files.edits)}


def _needs_more_than_clone(sources: ReleaseSources) -> bool:
    return any((_local_paths(sources), sources.env_files, sources.profiles, *sources.variables_by_file.values()))


def _beyond_commit(sources: ReleaseSources) -> list[set[str]]:
    return [
        _local_paths(sources),
        set(sources.env_files),
        set(sources.profiles),
        {*sources.committed_files, *sources.committed_variables},
    ]
