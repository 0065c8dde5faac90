"""The users of a route with basic authentication. Nodes get digests of their passwords only."""

from __future__ import annotations

import hashlib
import re

from shoal.errors import InvalidArgument

MAX_USERS = 1000
MAX_LINE_BYTES = 512
# taken for a password, a hash would be the password
_HASH = re.compile(rb"\$(apr1|2[abxy]?|[156y])\$|\{SHA\}")


def logins_of(data: bytes, service_id: str) -> tuple[str, ...]:
    """Return `HttpRoute.logins` for the lines of a secret. Raises InvalidArgument, which quotes nothing of it."""
    logins = []
    for number, line in enumerate(data.removeprefix(b"\xef\xbb\xbf").splitlines(), 1):
        user, _, password = line.partition(b":")
        if not line.strip() or line.startswith(b"#"):
            continue
        if not user or not password or b"\0" in line or len(line) > MAX_LINE_BYTES:
            raise InvalidArgument(f"line {number} is not USER:PASSWORD")
        if _HASH.match(password):
            raise InvalidArgument(f"line {number} has a hash from htpasswd: write the password itself")
        logins.append(hashlib.sha256(b"%s:%s" % (service_id.encode(), line)).hexdigest())
    if not 0 < len(logins) <= MAX_USERS:
        raise InvalidArgument(f"it must have 1 to {MAX_USERS} lines of USER:PASSWORD")
    return tuple(logins)


def check_visible(data: bytes) -> None:
    """Refuse logins with characters that their author can't see. Raises InvalidArgument."""
    for number, line in enumerate(data.removeprefix(b"\xef\xbb\xbf").splitlines(), 1):
        parts = line.decode(errors="replace").split(":", 1) if line.strip() and not line.startswith(b"#") else []
        if any(part != part.strip() or not part.isprintable() for part in parts):
            raise InvalidArgument(
                f"line {number} has a space around its user or password, or an invisible character: remove it"
            )
