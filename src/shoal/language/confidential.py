"""Guesses whether a text has a password, for output that ends up in the logs of CI."""

from __future__ import annotations

import re

_NAME = re.compile(
    r"pass|(?<![a-z])(pwd?|pin)(?![a-z])|secret|token|key|auth|credential|salt|dsn|webhook", re.IGNORECASE
)
# a login in a URL, `mysql -pWORD`, `redis-cli -a WORD` and `curl -u USER:WORD`
_LOGIN = re.compile(r"://[^/\s]*@|\s-p\S|\s-a\s|\s(-u|--user)[\s=]*\S+:")
# shorter values, such as `true`, are in too many commands
MIN_PASSWORD_CHARACTERS = 6


def looks_confidential(text: str) -> bool:
    return bool(_NAME.search(text) or _LOGIN.search(text))


def is_shown_in_plans(name: str, value: str) -> bool:
    """Any variable may have a password, unless its value is too short for one."""
    return len(value) < MIN_PASSWORD_CHARACTERS and not looks_confidential(name)
