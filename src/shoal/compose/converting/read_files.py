"""Tells which files of a project a service only reads, although their mounts lack `:ro`.

These are sent read-only, so they need neither a node of their own nor the grant of a token.
The lists are closed: every other mount is filled and writable.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence

from shoal.language.file_archive import Entry

_SCRIPT_OR_SETTINGS = re.compile(
    r".*\.(sh|bash|sql|py|rb|js|lua|conf|cnf|cfg|ini|toml|ya?ml|properties|template|tmpl|vcl|hcl|pem|crt|key|html|css)"
    r"|(.*/)?(Caddyfile|\.?htpasswd|crontab)"
)
_DATA = re.compile(r".*(\.(db|sqlite3?|rdb|aof|log|csv|jsonl|dat|state|lock|pid)|acme[^/]*\.json)")
_DATA_PLACES = re.compile(r"/var/(lib|log|spool)/.*|.*/(data|state|storage|uploads)/.*")
# not all of /etc: certbot, GitLab and Pi-hole keep their state there
_READ_PLACES = re.compile(
    r"(/docker-entrypoint[^/]*|/usr/local/(bin|etc)|/usr/share/nginx/html|.*/(conf\.d|scripts)"
    r"|/etc/(nginx|caddy|haproxy|mysql|postgresql|php|prometheus|alertmanager|grafana|clickhouse-server))(/.*)?"
)


def may_be_only_read(source: str, target: str, *, is_folder: bool) -> bool:
    """Judge a mount by its paths."""
    target = posixpath.normpath(target)
    if _DATA.fullmatch(source) or _DATA.fullmatch(target) or _DATA_PLACES.fullmatch(target):
        return False
    has_known_name = any(map(_SCRIPT_OR_SETTINGS.fullmatch, (source, target)))
    return bool(_READ_PLACES.fullmatch(target)) or (has_known_name and not is_folder)


def looks_written(entries: Sequence[Entry]) -> bool:
    """Judge a file or a folder by its content. An empty one is waiting to be filled."""
    files = [each for each in entries if each.content and not posixpath.basename(each.path).startswith(".git")]
    has_database = any((each.content or b"").startswith(b"SQLite format 3") for each in files)
    return not files or has_database or any(_DATA.fullmatch(each.path) for each in entries)
