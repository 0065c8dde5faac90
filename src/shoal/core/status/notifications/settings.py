"""The labels of the swarm that say whom to notify, and when. Pure."""

from __future__ import annotations

from urllib.parse import urlsplit

from shoal.core.settings.swarm import HEARTBEAT, HEARTBEAT_INTERVAL, NOTIFY, NOTIFY_AFTER, NOTIFY_LOGS
from shoal.errors import InvalidArgument
from shoal.model.base import Struct
from shoal.model.objects import Cluster

DEFAULT_AFTER_NS = NOTIFY_AFTER.of({})
DEFAULT_INTERVAL_NS = HEARTBEAT_INTERVAL.of({})


class NotifySettings(Struct):
    """`after_ns`: how long something that may pass must last, and how long anything must be over, to be told."""

    format: str
    secret_name: str
    after_ns: int = DEFAULT_AFTER_NS
    sends_logs: bool = False


class HeartbeatSettings(Struct):
    secret_name: str
    interval_ns: int = DEFAULT_INTERVAL_NS


def settings_of(cluster: Cluster | None) -> NotifySettings | None:
    """Return the swarm's settings, None if nobody is notified."""
    labels = cluster.spec.labels if cluster is not None else {}
    (format_, name) = NOTIFY.of(labels)
    after_ns = NOTIFY_AFTER.of(labels)
    logs = NOTIFY_LOGS.of(labels)
    return NotifySettings(format=format_, secret_name=name, after_ns=after_ns, sends_logs=logs) if name else None


def after_ns_of(cluster: Cluster | None) -> int:
    """Return `--notify-after`, which also paces a swarm without a webhook."""
    return NOTIFY_AFTER.of(cluster.spec.labels if cluster is not None else {})


def heartbeat_of(cluster: Cluster | None) -> HeartbeatSettings | None:
    labels = cluster.spec.labels if cluster is not None else {}
    name = HEARTBEAT.of(labels)
    return HeartbeatSettings(secret_name=name, interval_ns=HEARTBEAT_INTERVAL.of(labels)) if name else None


def parse_address(secret_name: str, data: bytes) -> str:
    """Return the URL in a secret. Raises InvalidArgument, without the URL."""
    try:
        text = data.decode().strip()
        url = urlsplit(text)
        is_valid = url.scheme in ("http", "https") and bool(url.hostname) and url.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or not text.isprintable() or " " in text:
        raise InvalidArgument(
            f"secret {secret_name} must contain the address to call and nothing else, such as https://HOST/PATH"
        )
    return text
