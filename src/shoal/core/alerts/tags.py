"""Finds the services that can't follow their tags, such as after their registry credentials have expired. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.alerts.alert import Alert
from shoal.core.images.following import FOLLOWING, Following
from shoal.core.services.extensions import AUTO_UPDATE
from shoal.core.view import SwarmView
from shoal.model.diagnosis import PROBLEM, Finding
from shoal.model.objects import Service

REGISTRY = "registry"
# registries have bad moments
MIN_FAILURES = 3


def followed_tags(view: SwarmView) -> Iterator[tuple[Service, Following]]:
    for service_id, state in sorted(FOLLOWING.all(view).items()):
        service = view.service(service_id)
        if service is not None and service.spec.labels.get(AUTO_UPDATE, "never") != "never":
            yield service, state


def tag_alerts(view: SwarmView, min_failures: int = MIN_FAILURES) -> Iterator[Alert]:
    for service, state in followed_tags(view):
        name = service.spec.name
        if state.failures >= min_failures:
            yield Alert(
                kind=REGISTRY,
                subject_id=service.id,
                subject=name,
                text=f"service {name} can't follow {state.tag}: {state.error}",
                remedy=f"to renew credentials, log in and run `shoal service update --with-registry-auth {name}`",
                over_text=f"service {name} no longer fails to follow its tag",
            )


def examine_tags(view: SwarmView) -> Iterator[Finding]:
    """Yield the findings for `shoal doctor`, from the first failure on."""
    for alert in tag_alerts(view, 1):
        yield Finding(check="auto-update", level=PROBLEM, text=alert.text, remedy=alert.remedy)
