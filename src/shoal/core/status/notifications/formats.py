"""Writes a notification as the request that a webhook takes. Pure.

Texts contain names and errors of users' programs. They are never markup, and a header gets them only encoded
or as printable ASCII.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Sequence

from shoal.core.status.notifications.ledger import RESOLVED, Notification
from shoal.core.status.notifications.settings import APPRISE
from shoal.language.texts import ellipsis
from shoal.lib.safe_text import printable_line, without_passwords
from shoal.lib.units import format_time
from shoal.model.base import Struct

TEST = "test"
# with up to four bytes each, text and remedy stay below the 4,096 bytes above which ntfy makes an attachment
MAX_TEXT_CHARACTERS = 700
MAX_REMEDY_CHARACTERS = 300
MAX_STEPS = 8
# about what a locked phone shows
MAX_TITLE_CHARACTERS = 80
# fewer words before a colon only name the subject, as in "service web: …"
MIN_TITLE_WORDS = 4
MAX_NTFY_BYTES = 4095
# Discord's limit. A receiver may count an emoji as two, as UTF-16 does.
MAX_SLACK_CHARACTERS = 2000
# Mattermost and Discord, which take Slack's format, find these even in plain text
_MENTION = re.compile(r"@(?=(?:channel|here|all|everyone)\b)", re.IGNORECASE)


class WebhookRequest(Struct):
    """What to POST. `is_for_apprise`: instead, the body has the arguments for `manager/status/apprise_sender.py`."""

    headers: dict[str, str]
    body: bytes
    is_for_apprise: bool = False


class TaskOutput(Struct):
    """What a task's failed health check has printed, and the last lines of its log."""

    health: str = ""
    log: tuple[str, ...] = ()

    def added_to(self, text: str) -> str:
        return f"{text}; its health check says: {self.health}" if self.health else text


def render(format_: str, notification: Notification, swarm_id: str, log: Sequence[str] = ()) -> WebhookRequest:
    """Return the request in one of `settings.FORMATS`."""
    text = _safe(notification.text, MAX_TEXT_CHARACTERS)
    remedy = _safe(notification.remedy, MAX_REMEDY_CHARACTERS)
    is_good = notification.state in (RESOLVED, TEST)
    title = _title_of(notification, text)
    log = [_safe(line, MAX_REMEDY_CHARACTERS) for line in log]
    # two lines for each step: its text, then its command, which may be empty
    steps = [_safe(line, MAX_REMEDY_CHARACTERS) for step in notification.steps[:MAX_STEPS] for line in step[:2]]
    lines = "\n".join(filter(None, (text, *(steps or [remedy]), *(f"| {line}" for line in log))))
    if format_ == APPRISE:
        message = {"title": _quiet(title), "body": _quiet(lines), "notify_type": "success" if is_good else "failure"}
        return WebhookRequest(headers={}, body=json.dumps(message).encode(), is_for_apprise=True)
    headers = {"Content-Type": "application/json", "Idempotency-Key": f'"{swarm_id}-{notification.id}"'}
    if format_ == "ntfy":
        headers |= {
            "Content-Type": "text/plain; charset=utf-8",
            "Title": _header_text(title),
            "Priority": "default" if is_good else "high",
            "Tags": "white_check_mark" if is_good else "warning",
        }
        # decoding drops a character that the cut has split
        return WebhookRequest(headers=headers, body=lines.encode()[:MAX_NTFY_BYTES].decode(errors="ignore").encode())
    document: dict[str, object] = {
        "id": notification.id,
        "swarm": swarm_id,
        "time": format_time(notification.at_ns),
        "state": notification.state,
        "kind": notification.kind,
        "subject": notification.subject,
        "title": title,
        "text": text,
        "remedy": remedy,
    }
    commands = list(filter(None, steps[1::2]))
    if commands:
        document["commands"] = commands
    if log:
        document["log"] = log
    if format_ == "slack":
        escaped = lines.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
        quiet = _MENTION.sub("@\N{ZERO WIDTH SPACE}", escaped)
        # its first words are the title already
        cut = quiet.encode("utf-16-le", "replace")[: 2 * MAX_SLACK_CHARACTERS].decode("utf-16-le", "ignore")
        document = {"text": cut, "mrkdwn": False, "unfurl_links": False}
    return WebhookRequest(headers=headers, body=json.dumps(document).encode())


def _title_of(notification: Notification, text: str) -> str:
    """A text begins with what visitors notice, or else with what has happened, and goes on with the reasons."""
    if notification.state == TEST:
        return "Shoal: test"
    sentence = re.split(r"[.;] ", text, maxsplit=1)[0]
    statement = sentence.partition(": ")[0]
    title = statement if len(statement.split()) >= MIN_TITLE_WORDS else sentence
    return ellipsis(title, MAX_TITLE_CHARACTERS) or f"{notification.subject}: {notification.kind} {notification.state}"


def _header_text(text: str) -> str:
    """ntfy decodes the words of RFC 2047, so a text that looks like one must be encoded too."""
    is_plain = text.isascii() and "=?" not in text
    return text if is_plain else f"=?UTF-8?B?{base64.b64encode(text.encode(errors='replace')).decode()}?="


def _quiet(text: str) -> str:
    return _MENTION.sub("@\N{ZERO WIDTH SPACE}", re.sub("<(?=[@!#])", "<\N{ZERO WIDTH SPACE}", text))


def _safe(text: str, max_characters: int) -> str:
    return ellipsis(printable_line(without_passwords(text)), max_characters)
