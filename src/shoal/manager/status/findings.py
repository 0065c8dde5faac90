"""The list of findings (rules: core/status/) for a manager's copy of the store."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.status.survey import survey
from shoal.manager.routes.statuses import certificate_statuses
from shoal.model.monitoring import Problem
from shoal.model.objects import Network
from shoal.model.status.finding import Finding
from shoal.store.view import View


def survey_store(view: View, now_ns: int, seen_here: Iterable[Problem] = (), wall_ns: int = 0) -> list[Finding]:
    return survey(view, now_ns, certificate_statuses(view), view.find(Network), seen_here, wall_ns)
