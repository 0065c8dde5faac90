"""Valid names of objects."""

from __future__ import annotations

import re

from shoal.errors import InvalidArgument

MAX_SERVICE_NAME = 63
MAX_PAYLOAD_NAME = 64
MAX_HOSTNAME_BYTES = 64  # the kernel's limit
_DNS_NAME = re.compile(r"[a-zA-Z0-9](?:[-_]*[A-Za-z0-9])*")
_PAYLOAD_NAME = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?")
SWARM_LABELS = "com.docker.swarm."


def validate_dns_name(name: str) -> None:
    """Validate the name of a service or network.

    Raises:
        InvalidArgument: the name is empty, not a DNS label, or longer than 63 characters.
    """
    if not name:
        raise InvalidArgument("meta: name must be provided")
    if len(name) > MAX_SERVICE_NAME:
        raise InvalidArgument(f"name must be {MAX_SERVICE_NAME} characters or fewer")
    if _DNS_NAME.fullmatch(name) is None:
        raise InvalidArgument("name must be valid as a DNS name component")


def check_hostname(field: str, name: str) -> None:
    """Validate a container's host name or domain name. Raises InvalidArgument."""
    if len(name.encode()) > MAX_HOSTNAME_BYTES or any(letter.isspace() or letter == "/" for letter in name):
        raise InvalidArgument(f'{field}: invalid name "{name}": at most {MAX_HOSTNAME_BYTES} bytes without spaces')


def validate_payload_name(name: str) -> None:
    """Validate the name of a secret or config. Raises InvalidArgument."""
    if not name:
        raise InvalidArgument("name must be provided")
    if len(name) > MAX_PAYLOAD_NAME or _PAYLOAD_NAME.fullmatch(name) is None:
        raise InvalidArgument(
            f"invalid name, only {MAX_PAYLOAD_NAME} [a-zA-Z0-9-_.] characters allowed, "
            "and the start and end character must be [a-zA-Z0-9]"
        )
