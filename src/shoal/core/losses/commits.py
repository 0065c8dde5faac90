"""Decides whether a deployment takes commits out of production.

A person must have the live commit. A job of CI deploys whatever was pushed, so it is only stopped if it has been
overtaken, or if it undoes a laptop's hotfix. A shallow clone has only its newest commits and the ids of their parents.
So each deployment stores the ids of the commits before its own, its commit's time, and its branch.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from shoal.core.losses.loss import deployer_of, listed_paths, loss_of
from shoal.model.base import replace
from shoal.model.containers.release_sources import ReleaseSources
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import CI_SENDER, Effect, Kind
from shoal.model.status.finding import listed

MAX_ANCESTORS, ID_CHARACTERS = 200, 12
SHOWN_ID_CHARACTERS, MAX_SHOWN_COMMITS = 7, 5


class History(NamedTuple):
    """What a checkout knows about its commit, and about the live one.

    Attributes:
        ancestors: short ids, newest first.
        cut_at: those of them that a shallow clone doesn't have.
        lacking: a line for each live commit whose changes to the project aren't here; None if git can't tell.
        trees: git's ids of the files of its commits, newest first.
        branch: empty if it is unknown.
        is_before_live: git has the live commit, and this one among its ancestors.
        unfixed: the files of the live hotfix that have their content from before it; None if its files are unknown.
    """

    commit: str = ""
    committed_at_seconds: int = 0
    project_commit: str = ""
    ancestors: Sequence[str] = ()
    cut_at: Sequence[str] = ()
    lacking: Sequence[str] | None = None
    trees: Sequence[str] = ()
    branch: str = ""
    is_before_live: bool = False
    unfixed: Sequence[str] | None = None


def short_id(commit: str) -> str:
    return commit[:ID_CHARACTERS]


def _sources(live: LiveRelease) -> ReleaseSources:
    return live.sources or ReleaseSources()


def is_from_job(live: LiveRelease) -> bool:
    return _sources(live).sender == CI_SENDER


def has_live_commit(live: LiveRelease, history: History) -> bool:
    """Whether this checkout is known to have its changes, or there is nothing to compare."""
    if not live.commit or not history.commit or live.commit == history.commit:
        return True
    if history.lacking is not None:
        return not history.lacking
    return short_id(live.commit) in history.ancestors


def _is_ancestor(live: LiveRelease, history: History) -> bool:
    return history.is_before_live or short_id(history.commit) in _sources(live).ancestors


def _is_other_branch(live: LiveRelease, history: History) -> bool:
    return bool(history.branch and _sources(live).branch) and history.branch != _sources(live).branch


def _has_branched_off(live: LiveRelease, history: History) -> bool:
    """Whether neither commit comes after the other, unless one has the other among its known ancestors."""
    has_same_parent = bool(history.ancestors) and history.ancestors[0] in _sources(live).ancestors[:1]
    return history.lacking is not None or has_same_parent


def _is_older(live: LiveRelease, history: History) -> bool:
    return history.committed_at_seconds < _sources(live).committed_at_seconds


def is_overtaken(live: LiveRelease, history: History) -> bool:
    """Whether this is an earlier commit of the live branch."""
    if _is_other_branch(live, history):
        return False
    return _is_ancestor(live, history) or (_is_older(live, history) and not _has_branched_off(live, history))


def person_lacks_live_commit(live: LiveRelease, history: History) -> bool:
    if has_live_commit(live, history):
        return False
    if history.lacking:
        return True
    sources = _sources(live)
    if sources.tree in history.trees:
        # the live branch was squashed into one of these commits
        return False
    # all that this clone can't see comes before the live commit
    sees_all_since = set(history.cut_at) <= set(sources.ancestors)
    return sees_all_since or bool(history.unfixed) or _is_ancestor(live, history) or _is_older(live, history)


def commit_losses(live: LiveRelease, history: History, *, is_job: bool) -> Iterator[Effect]:
    if not is_job and live.commit != history.commit and _is_other_branch(live, history):
        # a hotfix looks the same as a feature that was meant for a preview, so this is no harm
        yield Effect(text=f"Deploys the branch {history.branch}, where the live release is of {_sources(live).branch}")
    if has_live_commit(live, history):
        return
    if not is_job:
        if person_lacks_live_commit(live, history):
            yield _commits_loss(live, history, "pull or merge them, and deploy again")
    elif is_from_job(live):
        if is_overtaken(live, history):
            yield _commits_loss(live, history, "this is an earlier commit: run the job of the branch's newest one")
    elif history.unfixed:
        yield _commits_loss(live, history, f"merge them: here, {listed_paths(history.unfixed)} is as before them")
    elif _is_ancestor(live, history) or (history.unfixed is None and is_overtaken(live, history)):
        yield _commits_loss(live, history, "push or merge them, and run the job of that commit")
    else:
        text = f"Replaces {_live_commit_line(live)}, which {deployer_of(live)} has deployed from outside CI"
        yield Effect(text=text, names=(short_id(live.commit),))


def _live_commit_line(live: LiveRelease) -> str:
    return f'{live.commit[:SHOWN_ID_CHARACTERS]} "{live.commit_subject}"'


def _commits_loss(live: LiveRelease, history: History, remedy: str) -> Effect:
    commits = listed(history.lacking, MAX_SHOWN_COMMITS) if history.lacking else _live_commit_line(live)
    what = f"commits that {deployer_of(live)} has deployed, and this checkout lacks: {commits}"
    return replace(loss_of(what, remedy, kind=Kind.COMMITS_GO), names=(short_id(live.commit),))


def ancestors_to_store(live: LiveRelease, history: History) -> tuple[str, ...]:
    """A shallow clone continues the list of the live release, unless it has gone back or elsewhere."""
    ids = list(history.ancestors)
    is_elsewhere = _is_other_branch(live, history) or _has_branched_off(live, history)
    follows_live = has_live_commit(live, history) or not (is_elsewhere or is_overtaken(live, history))
    if history.cut_at and live.commit and live.sources is not None and follows_live:
        ids += [short_id(live.commit), *live.sources.ancestors]
    others = [commit for commit in dict.fromkeys(ids) if commit != short_id(history.commit)]
    return tuple(others[:MAX_ANCESTORS])
