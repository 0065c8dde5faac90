"""How the commands that make, load and check a dump are run in a container."""

from __future__ import annotations

# A pipeline has the exit code of its last program, so `pg_dumpall | gzip` would succeed without a database. The dash
# of Debian 12 lacks `pipefail`, but its images have bash.
_WITH_PIPEFAIL = """\
for shell in /bin/sh bash; do
  "$shell" -o pipefail -c : 2>/dev/null && exec "$shell" -o pipefail -c "$1"
done
exec /bin/sh -c "$1"
"""


def dump_arguments(command: str) -> tuple[str, ...]:
    """Return the arguments that run a command so that a pipeline fails if any of its programs does."""
    if "|" in command:
        return ("/bin/sh", "-c", _WITH_PIPEFAIL, "sh", command)
    return ("/bin/sh", "-c", command)
