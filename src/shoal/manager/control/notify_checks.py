"""Refuses changes after which notifications could not be sent. Functions of a store view."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.cluster.feature_levels import check_swarm_has_level
from shoal.core.status.notifications.settings import (
    HEARTBEAT,
    NOTIFY,
    heartbeat_of,
    parse_address,
    parse_heartbeat,
    parse_settings,
    settings_of,
)
from shoal.errors import InvalidArgument
from shoal.model.actions import DATA_LEVEL, RECORDS_LEVEL
from shoal.model.objects import Config, Secret
from shoal.store.view import View


def check_notify_labels(view: View, labels: Mapping[str, str]) -> None:
    """Check the swarm's new labels. Raises InvalidArgument."""
    settings, heartbeat = parse_settings(labels), parse_heartbeat(labels)
    if settings is not None and settings != settings_of(view.cluster()):
        _check_receiver(view, NOTIFY, settings.secret_name, DATA_LEVEL if settings.sends_logs else RECORDS_LEVEL)
    if heartbeat is not None and heartbeat != heartbeat_of(view.cluster()):
        _check_receiver(view, HEARTBEAT, heartbeat.secret_name, DATA_LEVEL)


def _check_receiver(view: View, label: str, name: str, level: int) -> None:
    check_swarm_has_level(f"swarm label {label}", view.cluster(), view.managers(), level)
    secret = view.by_name(Secret, name)
    if secret is None:
        raise InvalidArgument(
            f"swarm label {label}: there is no secret {name}: create it with the address to call "
            f"(shoal secret create {name} -)"
        )
    parse_address(name, secret.spec.data)


def check_notify_secret(view: View, payload: Secret | Config, data: bytes | None) -> None:
    """Check the new data of a secret or config; None: it is to be removed. Raises InvalidArgument."""
    for settings, what, flag in (
        (settings_of(view.cluster()), "notifications", "--notify"),
        (heartbeat_of(view.cluster()), "heartbeats", "--notify-heartbeat"),
    ):
        if settings is None or view.by_name(Secret, settings.secret_name) is not payload:
            continue
        if data is None:
            raise InvalidArgument(
                f"secret '{payload.spec.name}' has the address for {what}: name another one first, or turn them off "
                f'with `shoal swarm update {flag} ""`'
            )
        parse_address(payload.spec.name, data)
