"""Refuses changes after which notifications could not be sent. Functions of a store view."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.settings.swarm import HEARTBEAT, NOTIFY
from shoal.core.status.notifications.settings import NotifySettings, heartbeat_of, parse_addresses, settings_of
from shoal.errors import InvalidArgument
from shoal.lib.user_text import decode_text
from shoal.model.objects import Config, Secret
from shoal.store.view import View


def check_notify_labels(view: View, labels: Mapping[str, str]) -> None:
    """Check the swarm's new labels. Raises InvalidArgument."""
    cluster = view.cluster()
    for setting, format_, name in ((NOTIFY, *NOTIFY.parse(labels)), (HEARTBEAT, "", HEARTBEAT.parse(labels))):
        if name and (cluster is None or setting.text(labels) != setting.text(cluster.spec.labels)):
            if (secret := view.by_name(Secret, name)) is None:
                raise setting.refusal(
                    f"there is no secret {name}: create it with the address to call (shoal secret create {name} -)"
                )
            _check_addresses(format_, name, secret.spec.data)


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
        _check_addresses(settings.format if isinstance(settings, NotifySettings) else "", payload.spec.name, data)


def _check_addresses(format_: str, secret_name: str, data: bytes) -> None:
    # only a secret that is in use already may have bytes that are no text
    decode_text(data, f"secret {secret_name}")
    parse_addresses(format_, secret_name, data)
