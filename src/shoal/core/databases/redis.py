"""Finds out how to reach a server like Redis from how its container was started."""

from __future__ import annotations

import contextlib
import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import pairwise

from shoal.core.databases.servers import SERVERS, server_of_image
from shoal.model.specs import ServiceSpec

SERVER_NAMES = frozenset(name for server in SERVERS for name in server.memory_servers)
MAX_PASSWORD_FILES = 8
_PASSWORD_VARIABLE = re.compile(r"(REDIS|VALKEY|KEYDB)\w*_PASS(WORD)?")
# not in an address such as redis://redis-server:6379
_STARTS_SERVER = re.compile(rf"(^|\s)(/\S*/)?({'|'.join(sorted(SERVER_NAMES))})(\s|$)")
_APPENDS = re.compile(r"appendonly\W+yes|\.conf\b")
_FILE = re.compile(r"/run/secrets/[\w.-]+|/[\w./-]+\.conf\b")


def address_options(title: str) -> list[str]:
    """Return the client's options for a server whose process has a title such as `redis-server *:6379`."""
    if found := re.search(r" unixsocket:(\S+)", title):
        return ["-s", found[1]]
    if found := re.search(r" (\S*):(\d+)\b", title):
        is_one_address = re.fullmatch(r"[1-9][\d.]+", found[1])
        return [*(["-h", found[1]] if is_one_address else []), "-p", found[2]]
    return []


def given_passwords(arguments: Sequence[str], environment: Sequence[str]) -> Iterator[str]:
    """Yield what the command and the variables may have made the password."""
    variables = dict(line.partition("=")[::2] for line in environment)
    for words in (arguments, *map(_words, (*arguments, *variables.values()))):
        for option, value in pairwise(words):
            if option == "--requirepass":
                yield variables.get(value.lstrip("$").strip("{}"), value) if value.startswith("$") else value
    yield from (value for name, value in variables.items() if _PASSWORD_VARIABLE.fullmatch(name))


def keeps_writes_in_memory(spec: ServiceSpec) -> bool:
    """Whether a service is a Redis that nothing tells to append its writes to a file. Its settings file might."""
    container = spec.task_template.container_spec
    if container is None:
        return False
    server, command = server_of_image(container.image), " ".join((*container.command, *container.args))
    is_redis = (server is not None and bool(server.memory_servers)) or _STARTS_SERVER.search(command) is not None
    return is_redis and not _APPENDS.search(" ".join((command, *container.env)))


def password_files(arguments: Sequence[str], environment: Sequence[str]) -> list[str]:
    """Return the paths of the settings and secrets that the command or a variable for Redis names."""
    own = [line for line in environment if line.startswith(("REDIS", "VALKEY", "KEYDB"))]
    return list(dict.fromkeys(_FILE.findall(" ".join((*arguments, *own)))))[:MAX_PASSWORD_FILES]


def password_in(path: str, content: str) -> str:
    """Return the password that a file sets or is; empty if there is none."""
    lines = (_words(line) for line in content.splitlines())
    stated = [words[1] for words in lines if len(words) > 1 and words[0].lower() == "requirepass"]
    if stated or path.endswith(".conf"):
        return stated[-1] if stated else ""
    return content.strip().partition("\n")[0]


def _words(line: str) -> list[str]:
    with contextlib.suppress(ValueError):
        return shlex.split(line)
    return []
