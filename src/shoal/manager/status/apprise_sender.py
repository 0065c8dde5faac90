"""A program that sends one message with Apprise, so that `shoald` never loads that library, or waits inside it.

Its input has two lines: the URL, and the message as JSON. Apprise's own errors may quote the URL, which is a secret, so
the only result is the exit code.
"""

from __future__ import annotations

import json
import sys
from typing import Any

UNKNOWN_URL, NOT_ACCEPTED, PARTLY_ACCEPTED = 3, 4, 5


def main() -> int:
    import truststore

    # Apprise would trust only the list of the package certifi, which lacks private authorities and goes stale
    truststore.inject_into_ssl()
    return _send(*sys.stdin.buffer.read().decode().split("\n", 1))


def _send(url: str, message: str) -> int:
    import apprise

    # no parameter of a URL may read a file of the host, and no text is turned into an emoji
    asset = apprise.AppriseAsset(
        app_id="Shoal", app_desc="Shoal", allow_path="", allow_templates=False, interpret_emojis=False
    )
    service = apprise.Apprise.instantiate(url, asset=asset)
    if service is None:
        return UNKNOWN_URL
    if service.overflow_mode == apprise.OverflowMode.UPSTREAM:
        service.overflow_mode = apprise.OverflowMode.TRUNCATE
    reached = _watch_recipients(service)
    # Apprise escapes plain text for a service that takes HTML or Markdown
    if apprise.Apprise(service, asset=asset).notify(**json.loads(message), body_format=apprise.NotifyFormat.TEXT):
        return 0
    return PARTLY_ACCEPTED if reached else NOT_ACCEPTED


def _watch_recipients(service: Any) -> list[object]:
    """Return a list that gets an entry for each recipient who accepts. Apprise only says whether all of them did."""
    import smtplib

    reached: list[object] = []
    mark_delivered, sendmail = service.mark_delivered, smtplib.SMTP.sendmail

    def note_target(key: object, per_message: bool = False) -> None:
        mark_delivered(key, per_message)
        # that is something like an icon
        if not per_message:
            reached.append(key)

    def note_mail(*arguments: Any, **options: Any) -> Any:
        # with `cc`, one mail has several recipients, and this raises only if none of them accepts it
        refused = sendmail(*arguments, **options)
        reached.append(None)
        return refused

    service.mark_delivered = note_target
    smtplib.SMTP.sendmail = note_mail  # type: ignore[method-assign]
    return reached


if __name__ == "__main__":
    sys.exit(main())
