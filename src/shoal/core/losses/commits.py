"""Decides whether a deployment takes commits out of production.

A whole clone knows that. A shallow one, as in CI, has only its newest commits and the ids of their parents. So each
deployment stores the ids of the commits before its own, and its commit's time.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from shoal.core.losses.loss import deployer_of, loss_of
from shoal.model.containers.release_sources import ReleaseSources
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, Kind
from shoal.model.status.finding import listed

MAX_ANCESTORS, ID_CHARACTERS = 200, 12
SHOWN_ID_CHARACTERS, MAX_SHOWN_COMMITS = 7, 5


class History(NamedTuple):
    """What a checkout knows about its commit, and about the live one.

    `ancestors`: short ids, newest first. `cut_at`: those of them that a shallow clone doesn't have. `lacking`: a line
    for each commit of the live release whose changes to the project aren't here; None if git can't tell.
    `trees`: git's ids of the files of its commits, newest first.
    """

    commit: str = ""
    committed_at_seconds: int = 0
    project_commit: str = ""
    ancestors: Sequence[str] = ()
    cut_at: Sequence[str] = ()
    lacking: Sequence[str] | None = None
    trees: Sequence[str] = ()


def short_id(commit: str) -> str:
    return commit[:ID_CHARACTERS]


def lacks_live_commit(live: LiveRelease, history: History) -> bool:
    if not live.commit or not history.commit or live.commit == history.commit:
        return False
    if history.lacking is not None:
        return bool(history.lacking)
    if short_id(live.commit) in history.ancestors:
        return False
    sources = live.sources or ReleaseSources()
    if sources.tree in history.trees:
        # the live branch was squashed into one of these commits
        return False
    # all that this clone can't see comes before the live commit
    has_branched_off = set(history.cut_at) <= set(sources.ancestors)
    is_earlier = short_id(history.commit) in sources.ancestors
    return has_branched_off or is_earlier or history.committed_at_seconds < sources.committed_at_seconds


def live_commit_line(live: LiveRelease) -> str:
    return f'{live.commit[:SHOWN_ID_CHARACTERS]} "{live.commit_subject}"'


def commit_losses(live: LiveRelease, history: History) -> Iterator[Effect]:
    if not lacks_live_commit(live, history):
        return
    commits = listed(history.lacking, MAX_SHOWN_COMMITS) if history.lacking else live_commit_line(live)
    what = f"commits that {deployer_of(live)} has deployed, and this checkout lacks: {commits}"
    yield loss_of(what, "pull or merge them, and deploy again", kind=Kind.COMMITS_GO)


def ancestors_to_store(live: LiveRelease, history: History) -> tuple[str, ...]:
    """A shallow clone continues the list of the live release, unless it has gone back."""
    ids = list(history.ancestors)
    if history.cut_at and live.commit and live.sources is not None and not lacks_live_commit(live, history):
        ids += [short_id(live.commit), *live.sources.ancestors]
    others = [commit for commit in dict.fromkeys(ids) if commit != short_id(history.commit)]
    return tuple(others[:MAX_ANCESTORS])
