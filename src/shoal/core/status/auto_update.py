"""Finds the services that can't follow their tags, such as after their registry credentials have expired. Pure.

Such a service keeps running its old image, so nobody would notice. One failed check is a risk, three are a failure.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.images.auto_update import FOLLOWING, Following
from shoal.core.settings.service import AUTO_UPDATE
from shoal.core.view import SwarmView
from shoal.model.findings import causes
from shoal.model.objects import Service
from shoal.model.status.finding import Finding

# registries have bad moments
MIN_FAILURES = 3


def followed_tags(view: SwarmView) -> Iterator[tuple[Service, Following]]:
    for service_id, state in sorted(FOLLOWING.all(view).items()):
        service = view.service(service_id)
        if service is not None and AUTO_UPDATE.of(service.spec.labels) != "never":
            yield service, state


def tag_findings(view: SwarmView) -> Iterator[Finding]:
    for service, state in followed_tags(view):
        if state.failures:
            yield causes.UNFOLLOWED_TAG.about(
                service, tag=state.tag, why=state.error, is_risk=state.failures < MIN_FAILURES
            )
