"""The secret that describes a repository: lines of `NAME=VALUE`.

restic runs as root on a node, so the secret may set only what says where the repository is and how to open it. Messages
never quote a value.
"""

from __future__ import annotations

import base64
import re
from typing import NamedTuple

from shoal.errors import InvalidArgument
from shoal.model.data.backups import Repository

ADDRESS, PASSWORD = "RESTIC_REPOSITORY", "RESTIC_PASSWORD"
SSH_KEY, SSH_KNOWN_HOSTS = "SSH_KEY_BASE64", "SSH_KNOWN_HOSTS"
_OF_RESTIC = (
    ADDRESS,
    PASSWORD,
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_DEFAULT_REGION",
)
_USER, _HOST = r"(?:(?P<user>\w[\w.-]*)@)?", r"(?P<host>\w[\w.-]*|\[[0-9a-fA-F:]+\])"
_SFTP_FORMS = (
    re.compile(rf"sftp://{_USER}{_HOST}(?::(?P<port>[0-9]{{1,5}}))?/.+", re.ASCII),
    re.compile(rf"sftp:{_USER}{_HOST}:.+", re.ASCII),
)


class SftpServer(NamedTuple):
    """Parts that are left out are empty."""

    host: str
    user: str
    port: str


def parse_repository(content: bytes, origin: str) -> Repository:
    """Parse a secret, or a file like it, which messages call `origin`. Raises InvalidArgument."""
    values = _parse_lines(content, origin)
    needed = [ADDRESS, PASSWORD]
    address = values.get(ADDRESS, "/")
    if address.startswith("s3:"):
        # without them restic would ask the host's metadata service
        needed += ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]
    elif sftp_server(address) is not None:
        needed += [SSH_KEY, SSH_KNOWN_HOSTS]
    elif not address.startswith("/"):
        raise InvalidArgument(
            f"{origin}: {ADDRESS} must be s3:https://HOST/BUCKET, sftp:USER@HOST:/PATH, sftp://USER@HOST:PORT//PATH "
            "or the absolute path of a directory"
        )
    if missing := [name for name in needed if not values.get(name)]:
        raise InvalidArgument(f"{origin} lacks {' and '.join(missing)}: add a line NAME=VALUE for each")
    try:
        key = base64.b64decode(values.get(SSH_KEY, ""), validate=True)
    except ValueError:
        raise InvalidArgument(f"{origin}: {SSH_KEY} must be the output of `base64 -w0 KEY_FILE`") from None
    variables = {name: value for name, value in values.items() if name in _OF_RESTIC}
    return Repository(variables=variables, ssh_key=key, ssh_known_hosts=values.get(SSH_KNOWN_HOSTS, ""))


def _parse_lines(content: bytes, origin: str) -> dict[str, str]:
    try:
        text = content.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise InvalidArgument(f"{origin} is not text in UTF-8: it needs lines such as {ADDRESS}=/mnt/backups") from None
    values: dict[str, str] = {}
    known = (*_OF_RESTIC, SSH_KEY, SSH_KNOWN_HOSTS)
    for number, line in enumerate(text.replace("\r\n", "\n").split("\n"), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        name, _, value = line.lstrip().partition("=")
        # a shell would change the value, and a password must mean the same to both
        if name.startswith("export ") or (name == ADDRESS and value.startswith(("'", '"'))):
            raise InvalidArgument(
                f"{origin}, line {number}: no shell reads this: write NAME=VALUE, without export or quotes"
            )
        if name not in known or "\0" in value:
            raise InvalidArgument(f"{origin}, line {number}: expected NAME=VALUE with one of {', '.join(known)}")
        if name in values and name != SSH_KNOWN_HOSTS:
            raise InvalidArgument(f"{origin}, line {number}: {name} is set twice: remove one")
        values[name] = f"{values[name]}\n{value}" if name in values else value
    return values


def sftp_server(address: str) -> SftpServer | None:
    """Return the server of an SFTP repository, None for other addresses."""
    for form in _SFTP_FORMS:
        if found := form.fullmatch(address):
            parts = found.groupdict("")
            return SftpServer(host=parts["host"].strip("[]"), user=parts["user"], port=parts.get("port", ""))
    return None
