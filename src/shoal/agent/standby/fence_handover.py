"""Removes the fences of a daemon that has stopped, if a daemon of release 0.9 takes its place.

That one renews the lease, but knows no fence, which would then cut the writers off. So a small script stays behind for
the rest of the lease. If it dies too, the fences only stay. It is no Python, since a downgrade replaces these files.
"""

from __future__ import annotations

import subprocess
from collections.abc import Collection
from pathlib import Path

from shoal.network.firewall.fence import TABLE

LOOKS_PER_SECOND = 5
_SCRIPT = f"""
mark=$1 end_file=$2 looks=$3; shift 3
end=$(cat "$end_file")
while [ $((looks -= 1)) -gt 0 ] && [ "$(cat "$end_file")" = "$end" ] && [ -e "$mark" ]; do
  sleep {1 / LOOKS_PER_SECOND}
done
[ $looks -gt 0 ] && [ -e "$mark" ] || exit
for path; do nsenter --net="$path" nft delete table inet {TABLE}; done
"""


def leave_behind(paths: Collection[str], end_file: Path, left_seconds: float) -> None:
    """`paths`: the fenced namespaces. `end_file`: every release writes it at each renewal. Raises OSError."""
    _mark(end_file).touch()
    looks = round((left_seconds + 1) * LOOKS_PER_SECOND)
    command = ["setsid", "--fork", "sh", "-c", _SCRIPT, "sh", str(_mark(end_file)), str(end_file), str(looks), *paths]
    subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=False)


def take_over(end_file: Path) -> None:
    """End that script: this daemon renews the fences."""
    _mark(end_file).unlink(missing_ok=True)


def _mark(end_file: Path) -> Path:
    return end_file.with_suffix(".handover")
