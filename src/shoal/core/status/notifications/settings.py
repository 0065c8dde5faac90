"""The labels of the swarm that say whom to notify, and when. Pure."""

from __future__ import annotations

import re
from urllib.parse import urlsplit

from shoal.core.settings.swarm import HEARTBEAT, HEARTBEAT_INTERVAL, NOTIFY, NOTIFY_AFTER, NOTIFY_LOGS
from shoal.errors import InvalidArgument
from shoal.lib.user_text import decode_text, lenient_text, lines_of
from shoal.model.base import Struct
from shoal.model.objects import Cluster

APPRISE = "apprise"
MAX_APPRISE_URLS = 10
# Apprise's services that act on the machine itself, or on a device
LOCAL_SCHEMES = frozenset(
    {
        "blink1",
        "cups",
        "cupss",
        "dbus",
        "gio",
        "glib",
        "gnome",
        "kde",
        "macosx",
        "qt",
        "swiftdialog",
        "syslog",
        "windows",
    }
)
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


def parse_addresses(format_: str, secret_name: str, data: bytes) -> list[str]:
    """Return the URLs to notify. Only Apprise takes several, one a line. Raises InvalidArgument, without a URL."""
    if format_ != APPRISE:
        return [parse_address(secret_name, data)]
    urls = []
    for number, line in enumerate(map(str.strip, lines_of(lenient_text(data))), start=1):
        if not line or line.startswith("#"):
            continue
        where = f"secret {secret_name}, line {number}"
        # a further URL would follow a space or a comma; one inside a parameter follows its `=`
        url = re.fullmatch(r"([A-Za-z0-9]+)://.*", line)
        if url is None or not line.isprintable() or re.search(r"[\s,]\w+://", line):
            raise InvalidArgument(f"{where}: write one URL of Apprise on each line, such as tgram://TOKEN/CHAT")
        if url[1].lower() in LOCAL_SCHEMES:
            raise InvalidArgument(f"{where}: {url[1]} notifies only the manager's own machine: choose another service")
        urls.append(line)
    if not 0 < len(urls) <= MAX_APPRISE_URLS:
        raise InvalidArgument(f"secret {secret_name} must have 1 to {MAX_APPRISE_URLS} URLs of Apprise")
    return list(dict.fromkeys(urls))


def parse_address(secret_name: str, data: bytes) -> str:
    """Return the URL in a secret. Raises InvalidArgument, without the URL."""
    text = decode_text(data, f"secret {secret_name}").strip()
    try:
        url = urlsplit(text)
        is_valid = url.scheme in ("http", "https") and bool(url.hostname) and url.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or not text.isprintable() or " " in text:
        raise InvalidArgument(
            f"secret {secret_name} must contain the address to call and nothing else, such as https://HOST/PATH"
        )
    return text
