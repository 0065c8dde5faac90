"""The secret that describes a repository: lines of `NAME=VALUE`.

restic runs as root on a node, so the secret may set only what says where the repository is and how to open it. Messages
never quote a value.

Only managers get the password, since it opens the swarm's saved state. restic lets any number of passwords open a
repository, and workers get a second one, from which the first can't be found.
"""

from __future__ import annotations

import base64
import hashlib
import re
from functools import lru_cache
from typing import NamedTuple

from shoal.errors import InvalidArgument
from shoal.lib.user_text import decode_text
from shoal.model.backups import Repository
from shoal.model.base import replace
from shoal.recipes.postgres.variables import Variable, read_variables, spellings

ADDRESS, PASSWORD = "RESTIC_REPOSITORY", "RESTIC_PASSWORD"
SSH_KEY, SSH_KNOWN_HOSTS = "SSH_KEY_BASE64", "SSH_KNOWN_HOSTS"
AUTHORITY = "CA_CERTIFICATE_BASE64"
LOOKUP = "S3_BUCKET_LOOKUP"
# Alibaba and Tencent refuse a bucket in the path, unless the host name begins with one already. The recipe's
# `storage/bucket.py` has the same rule.
_DEMANDS_HOST = re.compile(
    r"s3:(https?://)?((s3\.)?oss[\w-]*\.aliyuncs|cos(-internal)?\.[\w-]+\.myqcloud)\.com(:\d+)?/.*", re.IGNORECASE
)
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
WRONG_PASSWORD = "wrong password for the repository"  # noqa: S105
# scrypt (RFC 7914), so that a guess costs as much as one at a saved state: about 100 ms, in 16 MiB
_COST, _BLOCK_SIZE, _PARALLELISM = 1 << 14, 8, 2
_KEY_BYTES = 32


class SftpServer(NamedTuple):
    """Parts that are left out are empty."""

    host: str
    user: str
    port: str


def parse_repository(content: bytes, origin: str) -> Repository:
    """Parse a secret, or a file like it, which messages call `origin`. Raises InvalidArgument."""
    lines = list(read_variables(decode_text(content, origin)))
    values = _values_of(lines, origin)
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
    missing = [name for name in needed if not values.get(name)]
    if missing:
        raise InvalidArgument(f"{origin} lacks {' and '.join(missing)}: add a line NAME=VALUE for each")
    variables = {name: value for name, value in values.items() if name in _OF_RESTIC}
    password = next(line for line in lines if line.name == PASSWORD)
    ambiguity = (
        f"{origin}, line {password.line_number}: the password is ambiguous, since {password.ambiguity}: "
        f"put it in single quotes, as in {PASSWORD}='a long phrase'"
    )
    return Repository(
        variables=variables | {PASSWORD: password.literal},
        ssh_key=_decoded(values, SSH_KEY, "KEY_FILE", origin),
        authority=_decoded(values, AUTHORITY, "ca.crt", origin),
        bucket_lookup=_bucket_lookup(address, values.get(LOOKUP, ""), origin),
        ssh_known_hosts=values.get(SSH_KNOWN_HOSTS, ""),
        # earlier versions made quotes and spaces part of the password, and the user's own copy may lack them
        passwords=spellings(password.literal),
        ambiguity=ambiguity if password.ambiguity else "",
    )


def _bucket_lookup(address: str, given: str, origin: str) -> str:
    if given in ("dns", "path"):
        return given
    if given not in ("", "auto"):
        raise InvalidArgument(f"{origin}: {LOOKUP} must be dns, path or auto")
    return "dns" if _DEMANDS_HOST.fullmatch(address) else ""


def _decoded(values: dict[str, str], name: str, file_name: str, origin: str) -> bytes:
    try:
        return base64.b64decode(values.get(name, ""), validate=True)
    except ValueError:
        raise InvalidArgument(f"{origin}: {name} must be the output of `base64 -w0 {file_name}`") from None


def password_warning(repository: Repository, working_password: str) -> str:
    """Return a warning if restic alone wouldn't open the repository with the password that the user means."""
    if working_password == repository.password:
        return ""
    return (
        "the repository's real password includes quotes, spaces or a comment from its line. Shoal finds it, but restic "
        "alone doesn't: set the plain one with restic key passwd"
    )


def _values_of(lines: list[Variable], origin: str) -> dict[str, str]:
    values: dict[str, str] = {}
    known = (*_OF_RESTIC, SSH_KEY, SSH_KNOWN_HOSTS, AUTHORITY, LOOKUP)
    for line in lines:
        name, value, place = line.name, line.value, f"{origin}, line {line.line_number}"
        if name not in known or "\0" in line.literal:
            raise InvalidArgument(f"{place}: expected NAME=VALUE with one of {', '.join(known)}")
        if name in values and name != SSH_KNOWN_HOSTS:
            raise InvalidArgument(f"{place}: {name} is set twice: remove one")
        # an existing repository settles what its password is; in other values, a # after a space begins a comment
        if name != PASSWORD and line.ambiguity and line.literal.lstrip().startswith(("'", '"')):
            raise InvalidArgument(f"{place}: {name} is ambiguous, since {line.ambiguity}: put it in single quotes")
        values[name] = f"{values[name]}\n{value}" if name in values else value
    return values


def sftp_server(address: str) -> SftpServer | None:
    """Return the server of an SFTP repository, None for other addresses."""
    for form in _SFTP_FORMS:
        if found := form.fullmatch(address):
            parts = found.groupdict("")
            return SftpServer(host=parts["host"].strip("[]"), user=parts["user"], port=parts.get("port", ""))
    return None


@lru_cache(maxsize=64)
def derived_key(password: str, purpose: str) -> bytes:
    """CPU-bound: call it in a thread. It never changes, or each swarm would add another key to the repository."""
    salt = f"shoal {purpose}".encode()
    return hashlib.scrypt(password.encode(), salt=salt, n=_COST, r=_BLOCK_SIZE, p=_PARALLELISM, dklen=_KEY_BYTES)


def for_workers(repository: Repository) -> Repository:
    """Return a repository with the workers' password instead of its own. CPU-bound."""
    return with_password(repository, derived_key(repository.password, "workers").hex())


def with_password(repository: Repository, password: str) -> Repository:
    return replace(repository, variables=repository.variables | {PASSWORD: password}, passwords=(), ambiguity="")
