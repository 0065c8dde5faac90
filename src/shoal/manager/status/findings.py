"""The list of findings (rules: core/status/) for a manager's copy of the store."""

from __future__ import annotations

from collections.abc import Iterable

import structlog

from shoal.core.confinement import Confinement
from shoal.core.status.survey import survey
from shoal.manager.routes.statuses import certificate_statuses
from shoal.model.monitoring import Problem
from shoal.model.objects import Network
from shoal.model.status.finding import Finding
from shoal.store.view import View

_log = structlog.get_logger(__name__)


def survey_store(
    view: View, now_ns: int, seen_here: Iterable[Problem] = (), wall_ns: int = 0, confinement: Confinement | None = None
) -> list[Finding]:
    """What can't be examined is a finding too. Its error is logged, unless the caller takes it in `confinement`."""
    confined, certificates = confinement or Confinement(), []
    with confined.to("certificates"):
        certificates = list(certificate_statuses(view))
    findings = survey(view, now_ns, certificates, view.find(Network), seen_here, wall_ns, confined)
    if confinement is None:
        for object_id, error in confined.errors.items():
            _log.error("the status could not be examined", object=object_id, exc_info=error)
    return findings
