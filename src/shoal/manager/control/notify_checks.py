"""Refuses changes after which notifications could not be sent. Functions of a store view."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.alerts.settings import NOTIFY, parse_address, parse_settings, settings_of
from shoal.core.cluster.feature_levels import check_swarm_has_level
from shoal.errors import InvalidArgument
from shoal.model.objects import Config, Secret
from shoal.store.view import View


def check_notify_labels(view: View, labels: Mapping[str, str]) -> None:
    """Check the swarm's new labels. Raises InvalidArgument."""
    settings = parse_settings(labels)
    if settings is None or settings == settings_of(view.cluster()):
        return
    check_swarm_has_level(f"swarm label {NOTIFY}", view.cluster(), view.managers())
    name = settings.secret_name
    secret = view.by_name(Secret, name)
    if secret is None:
        raise InvalidArgument(
            f"swarm label {NOTIFY}: there is no secret {name}: create it with the address of the webhook "
            f"(shoal secret create {name} -)"
        )
    parse_address(name, secret.spec.data)


def check_notify_secret(view: View, payload: Secret | Config, data: bytes | None) -> None:
    """Check the new data of a secret or config; None: it is to be removed. Raises InvalidArgument."""
    settings = settings_of(view.cluster())
    if settings is None or view.by_name(Secret, settings.secret_name) is not payload:
        return
    if data is None:
        raise InvalidArgument(
            f"secret '{payload.spec.name}' has the address for notifications: name another one first, or turn them off "
            'with `shoal swarm update --notify ""`'
        )
    parse_address(payload.spec.name, data)
