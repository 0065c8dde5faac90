"""Checks the settings of routes, scaling, backups and tags without a swarm. A deployment leaves that to the leader."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import msgspec

from shoal.compose.stack import Stack
from shoal.core.data.backups.settings import backup_settings
from shoal.core.images.auto_update import check_following
from shoal.core.routes.labels import parse_routing
from shoal.core.scaling.policy import check_scaling
from shoal.core.settings.service import AUTO_UPDATE, AUTOSCALE, BACKUP_REPOSITORY, HTTPS
from shoal.core.validation.service import normalise_service
from shoal.errors import ShoalError
from shoal.language.golang_json import decode_body
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, obstacle

# by the label that switches the feature on
_CHECKS: dict[str, Callable[[ServiceSpec], object]] = {
    HTTPS.label: lambda spec: parse_routing(spec.labels),
    AUTOSCALE.label: check_scaling,
    AUTO_UPDATE.label: check_following,
    # the swarm may have a repository for all services
    BACKUP_REPOSITORY.label: lambda spec: backup_settings({BACKUP_REPOSITORY.label: "any"} | spec.labels),
}


def feature_refusals(stack: Stack) -> Iterator[Effect]:
    """`stack` is valid otherwise."""
    for name, body in stack.services.items():
        spec = normalise_service(decode_body(msgspec.json.encode(body), ServiceSpec))
        for label, check in _CHECKS.items():
            try:
                check(spec)
            except ShoalError as error:
                yield obstacle(name=name, text=error.message, topic="label", detail=label)
