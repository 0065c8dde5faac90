"""Starts the programs for builds, backups and copies so that they give way to containers.

They would otherwise inherit the daemon's protection from the OOM killer, and use the host's reserve of memory.
"""

from __future__ import annotations

from shoal.core.containers.oom_score import BACKGROUND_SCORE

# A quarter of a contended processor; not less, because a database may be stopped until a copy ends.
NICENESS = 5
_SCRIPT = f"""{{
  echo {BACKGROUND_SCORE} >/proc/self/oom_score_adj
  [ -z "$1" ] || {{ mkdir -p "$1" && echo $$ >"$1/cgroup.procs"; }}
}} 2>/dev/null
shift
exec nice -n {NICENESS} "$@"
"""


class BackgroundPrograms:
    """`cgroup`: the directory of their memory cgroup. `cgroup_parent`: the name of the one that containers share.

    Both are empty until an engine has started, or if it has no cgroups.
    """

    cgroup = cgroup_parent = ""

    def prefix(self) -> tuple[str, ...]:
        """Return the words to put before a command. The program has the process id that the caller gets."""
        return "/bin/sh", "-c", _SCRIPT, "sh", self.cgroup


BACKGROUND = BackgroundPrograms()
