"""How this daemon introduces itself to registries, which keep statistics and some of which admit known clients only."""

from __future__ import annotations

import re
from contextvars import ContextVar

from shoal import DOCKER_VERSION, __version__

# the User-Agent of the request to the API that the current task serves
CLIENT: ContextVar[str] = ContextVar("client", default="")
_MAX_CLIENT_CHARACTERS = 200


def user_agent() -> str:
    """Return the header in Docker's form, which passes on that of the client."""
    own = f"docker/{DOCKER_VERSION} shoal/{__version__}"
    client = re.sub(r"[^ -~]", "", CLIENT.get())[:_MAX_CLIENT_CHARACTERS]
    escaped = re.sub(r"[\\;()]", r"\\\g<0>", client)
    return f"{own} UpstreamClient({escaped})" if client else own
