"""The labels of the swarm that say whom to notify, and when. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import urlsplit

from shoal.errors import InvalidArgument
from shoal.lib.units import SECOND_NS, parse_duration_ns
from shoal.model.base import Struct
from shoal.model.objects import Cluster

NOTIFY = "shoal.notify"
NOTIFY_AFTER = "shoal.notify.after"
NOTIFY_LOGS = "shoal.notify.logs"
HEARTBEAT = "shoal.notify.heartbeat"
HEARTBEAT_INTERVAL = "shoal.notify.heartbeat-interval"
NOTIFY_LABELS = (NOTIFY, NOTIFY_AFTER, NOTIFY_LOGS, HEARTBEAT, HEARTBEAT_INTERVAL)
FORMATS = ("json", "slack", "ntfy")
DEFAULT_AFTER_NS = 60 * SECOND_NS
DEFAULT_INTERVAL_NS = 60 * SECOND_NS


class NotifySettings(Struct):
    """`after_ns`: how long something that may pass must last, and how long anything must be over, to be told."""

    format: str
    secret_name: str
    after_ns: int = DEFAULT_AFTER_NS
    sends_logs: bool = False


class HeartbeatSettings(Struct):
    secret_name: str
    interval_ns: int = DEFAULT_INTERVAL_NS


def _duration_ns(labels: Mapping[str, str], label: str, default_ns: int) -> int:
    text = labels.get(label, "")
    try:
        duration_ns = parse_duration_ns(text) if text else default_ns
    except ValueError:
        duration_ns = 0
    if not SECOND_NS <= duration_ns <= 24 * 3600 * SECOND_NS:
        raise InvalidArgument(f'swarm label {label}: "{text}" is not a duration from 1s to 24h, such as 2m')
    return duration_ns


def parse_settings(labels: Mapping[str, str]) -> NotifySettings | None:
    """Return the settings in the swarm's labels, None if nobody is notified. Raises InvalidArgument."""
    after_ns, logs = _duration_ns(labels, NOTIFY_AFTER, DEFAULT_AFTER_NS), labels.get(NOTIFY_LOGS, "")
    if logs not in ("", "true", "false"):
        raise InvalidArgument(f'swarm label {NOTIFY_LOGS}: "{logs}" is neither true nor false')
    text = labels.get(NOTIFY, "")
    if not text:
        return None
    if "/" in text:
        # the value isn't repeated: it may be the address itself
        raise InvalidArgument(
            f"swarm label {NOTIFY}: the address of a webhook is a password: put it into a secret "
            "(shoal secret create NAME -), and give FORMAT:NAME here"
        )
    format_, colon, name = text.rpartition(":")
    if (colon and format_ not in FORMATS) or not name:
        raise InvalidArgument(
            f'swarm label {NOTIFY}: "{text}" is invalid: use FORMAT:SECRET with one of {", ".join(FORMATS)}'
        )
    return NotifySettings(format=format_ or FORMATS[0], secret_name=name, after_ns=after_ns, sends_logs=logs == "true")


def settings_of(cluster: Cluster | None) -> NotifySettings | None:
    """Return the stored settings. Invalid ones, written by a release that didn't know them, count as none."""
    try:
        return parse_settings(cluster.spec.labels) if cluster is not None else None
    except InvalidArgument:
        return None


def after_ns_of(cluster: Cluster | None) -> int:
    """Return `--notify-after`, which also paces a swarm without a webhook."""
    try:
        return _duration_ns(cluster.spec.labels if cluster is not None else {}, NOTIFY_AFTER, DEFAULT_AFTER_NS)
    except InvalidArgument:
        return DEFAULT_AFTER_NS


def parse_heartbeat(labels: Mapping[str, str]) -> HeartbeatSettings | None:
    """Return the heartbeat in the swarm's labels, None if it has none. Raises InvalidArgument."""
    name, interval_ns = labels.get(HEARTBEAT, ""), _duration_ns(labels, HEARTBEAT_INTERVAL, DEFAULT_INTERVAL_NS)
    if "/" in name:
        raise InvalidArgument(
            f"swarm label {HEARTBEAT}: the address of a heartbeat is a password: put it into a secret "
            "(shoal secret create NAME -), and give NAME here"
        )
    return HeartbeatSettings(secret_name=name, interval_ns=interval_ns) if name else None


def heartbeat_of(cluster: Cluster | None) -> HeartbeatSettings | None:
    """Return the stored heartbeat; see `settings_of`."""
    try:
        return parse_heartbeat(cluster.spec.labels) if cluster is not None else None
    except InvalidArgument:
        return None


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
