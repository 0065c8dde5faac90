"""A program that sends one message with Apprise, so that `shoald` never loads that library, or waits inside it.

Its input has two lines: the URL, and the message as JSON. Apprise's own errors may quote the URL, which is a secret, so
the only result is the exit code.
"""

from __future__ import annotations

import json
import sys

UNKNOWN_URL, NOT_ACCEPTED = 3, 4


def main() -> int:
    import apprise

    url, message = sys.stdin.buffer.read().decode().split("\n", 1)
    # no parameter of a URL may read a file of the host, and no text is turned into an emoji
    asset = apprise.AppriseAsset(
        app_id="Shoal", app_desc="Shoal", allow_path="", allow_templates=False, interpret_emojis=False
    )
    service = apprise.Apprise.instantiate(url, asset=asset)
    if service is None:
        return UNKNOWN_URL
    # Apprise escapes plain text for a service that takes HTML or Markdown
    result = apprise.Apprise(service, asset=asset).notify(**json.loads(message), body_format=apprise.NotifyFormat.TEXT)
    return 0 if result else NOT_ACCEPTED


if __name__ == "__main__":
    sys.exit(main())
