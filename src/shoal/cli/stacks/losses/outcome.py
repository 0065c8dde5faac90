"""Runs the comparison. A fault of it is a harmful effect, so that an urgent fix can still be deployed with consent."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from shoal.cli.stacks.losses.comparison import ReleaseComparison
from shoal.core.losses.listings import FileChanges
from shoal.model.base import replace
from shoal.model.containers.release_sources import ReleaseSources
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, Kind, ValueOrigins
from shoal.model.stacks.projects import ProjectIdentity


class ComparisonOutcome(NamedTuple):
    """The fields are what the methods of `ReleaseComparison` with these names return."""

    sources: ReleaseSources | None
    is_news: bool = False
    losses: Sequence[Effect] = ()
    file_changes: Mapping[str, FileChanges] = {}
    origins: ValueOrigins = ValueOrigins()
    identity: ProjectIdentity | None = None


def compare_release(
    live: LiveRelease, compare_with: Callable[[LiveRelease], ReleaseComparison], *, is_stack_named: bool
) -> ComparisonOutcome:
    """Compare with the live release, and with each other one of which some services still run."""
    try:
        comparison = compare_with(live)
        losses = comparison.losses(is_stack_named=is_stack_named)
        for release in live.partly_live:
            losses += compare_with(release).losses(is_stack_named=is_stack_named)
        sources = comparison.sources()
        is_news = comparison.is_news(sources)
        return ComparisonOutcome(
            sources, is_news, losses, comparison.file_changes(), comparison.origins(), comparison.identity
        )
    except Exception as error:
        # the texts of other errors may quote a value
        reason = str(error) if isinstance(error, OSError) else type(error).__name__
        return ComparisonOutcome(live.sources and _without_checkout(live.sources), losses=[failed_comparison(reason)])


def failed_comparison(reason: str) -> Effect:
    text = f"this checkout can't be compared with the live release ({reason}), so a loss may go unnoticed"
    return Effect(kind=Kind.COMPARISON_FAILS, text=text)


def _without_checkout(sources: ReleaseSources) -> ReleaseSources:
    """The next deployment must still have the files and variables of the last one that is known."""
    anonymous = replace(sources, committed_at_seconds=0, tree="", project_commit="", ancestors=(), recent_commits=())
    return replace(anonymous, checkout_id="", sender="", branch="")
