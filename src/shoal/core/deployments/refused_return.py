"""Stops an undo when the earlier release no longer starts. Pure.

Nextcloud upgrades its files when it starts, and its earlier version then refuses them. The newer release is the only
one that runs, so it comes back, with the services that it needs and those that share its data.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.deployments.kept_services import held_by_kept
from shoal.core.deployments.service_reports import Condition
from shoal.core.deployments.verdict import reports_on
from shoal.core.services.data_sources import overlap, written_mounts
from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.deployments import DeploymentHead, ServiceChange

EARLIER_RELEASE_FAILS = "keeps the new release, because the earlier one doesn't start any more"


class RefusedReturn(Struct):
    """`changes` lead back to the newer release, and `reasons` say why each service takes it."""

    obstacle: str
    changes: dict[str, ServiceChange]
    reasons: dict[str, str]


def find_refused_return(
    view: SwarmView, deployment: DeploymentHead, changes: Mapping[str, ServiceChange], now_ns: int
) -> RefusedReturn | None:
    state = deployment.state
    candidates = [name for name in state.could_stay if name in state.returned and name not in state.kept]
    reports = reports_on(view, deployment, candidates, now_ns)
    failed = (each for each in reports if each.condition in (Condition.FAILED, Condition.CRASHING))
    report = next((each for each in failed if each.name in candidates), None)
    if report is None:
        return None
    sharing = [name for name in candidates if overlap(_written(changes[name]), _written(changes[report.name]))]
    removed = {name: changes[name] for name in state.returned if name in changes and changes[name].before is None}
    newer_specs = [spec for name in (report.name, *sharing) if (spec := changes[name].after) is not None]
    followers = {*sharing, *held_by_kept(view, removed, newer_specs, created=())}
    reasons = dict.fromkeys(sorted(followers), f"isn't undone, because {report.name} keeps the new release")
    reasons[report.name] = EARLIER_RELEASE_FAILS
    return RefusedReturn(
        obstacle=f"{report.name} {EARLIER_RELEASE_FAILS}: {report.text}",
        changes={name: ServiceChange(before=changes[name].after, after=changes[name].before) for name in reasons},
        reasons=reasons,
    )


def _written(change: ServiceChange) -> list[str]:
    return list(written_mounts(change.after, "", 1)) if change.after is not None else []
