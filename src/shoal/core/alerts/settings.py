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
NOTIFY_LABELS = (NOTIFY, NOTIFY_AFTER)
FORMATS = ("json", "slack", "ntfy")
DEFAULT_AFTER_NS = 60 * SECOND_NS


class NotifySettings(Struct):
    """`after_ns`: how long something that may pass must last, and how long anything must be over, to be told."""

    format: str
    secret_name: str
    after_ns: int = DEFAULT_AFTER_NS


def parse_settings(labels: Mapping[str, str]) -> NotifySettings | None:
    """Return the settings in the swarm's labels, None if nobody is notified. Raises InvalidArgument."""
    after = labels.get(NOTIFY_AFTER, "")
    try:
        after_ns = parse_duration_ns(after) if after else DEFAULT_AFTER_NS
    except ValueError:
        after_ns = 0
    if not SECOND_NS <= after_ns <= 24 * 3600 * SECOND_NS:
        raise InvalidArgument(f'swarm label {NOTIFY_AFTER}: "{after}" is not a duration from 1s to 24h, such as 2m')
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
    return NotifySettings(format=format_ or FORMATS[0], secret_name=name, after_ns=after_ns)


def settings_of(cluster: Cluster | None) -> NotifySettings | None:
    """Return the stored settings. Invalid ones, written by a release that didn't know them, count as none."""
    try:
        return parse_settings(cluster.spec.labels) if cluster is not None else None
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
            f"secret {secret_name} must contain the address of the webhook for {NOTIFY} and nothing else, "
            "such as https://HOST/PATH"
        )
    return text
