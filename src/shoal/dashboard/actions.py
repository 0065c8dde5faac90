"""What a user can do from the page. Each action is a command, which the page shows to teach the command line.

Pure. A word such as `{service}={replicas}` is a template: the page and the server fill in the same ones.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.errors import InvalidArgument
from shoal.model.base import Struct

MAX_FIELD_CHARACTERS = 1024
COMMAND_SECONDS = 60.0
_FIELD = re.compile(r"\{(\w+)\}")


class Action(Struct):
    """A command with fields to fill in.

    `program` is the command to show: `docker`, or `shoal` for what docker lacks. `asks`: the page first shows its dry
    run, as for all that may stop a task. `needs_consent`: it refuses harm without `--accept`. `only_starts`: the
    swarm goes on after it has ended. `is_destructive`: it can't be undone.
    """

    words: tuple[str, ...]
    program: str = "docker"
    asks: bool = False
    needs_consent: bool = False
    only_starts: bool = False
    is_destructive: bool = False

    @property
    def role(self) -> str:
        """The page shows no button to a token with a lower role, which the manager would refuse."""
        return "deploy" if self.words[0] in ("service", "stack") or self.words[:2] == ("volume", "backup") else "admin"


def _started(*words: str, program: str = "shoal", needs_consent: bool = False, is_destructive: bool = False) -> Action:
    return Action(
        words=words,
        program=program,
        asks=True,
        only_starts=True,
        needs_consent=needs_consent,
        is_destructive=is_destructive,
    )


_FORCED_UPDATE = _started("service", "update", "--detach", "--force", "{service}", program="docker")
ACTIONS: dict[str, Action] = {
    "scale": _started("service", "scale", "--detach", "{service}={replicas}", program="docker"),
    "image": _started("service", "update", "--detach", "--image={image}", "{service}", program="docker"),
    "restart": _FORCED_UPDATE,
    "run-now": _FORCED_UPDATE,
    "rollback": _started("service", "rollback", "--detach", "{service}", program="docker", needs_consent=True),
    "rollback-to": _started("service", "rollback", "--detach", "--to={revision}", "{service}", needs_consent=True),
    "promote": _started("service", "promote", "--detach", "{service}"),
    "return-to": _started("stack", "rollback", "--detach", "--to={deployment}", "{stack}", needs_consent=True),
    "accept-release": _started("service", "update", "--detach", "{service}", program="docker"),
    "accept-deployment": _started("stack", "rollback", "--detach", "{stack}", needs_consent=True),
    "remove-service": Action(words=("service", "rm", "{service}"), asks=True, needs_consent=True, is_destructive=True),
    "remove-stack": Action(words=("stack", "rm", "{stack}"), asks=True, needs_consent=True, is_destructive=True),
    "activate": Action(words=("node", "update", "--availability=active", "{node}")),
    "pause": Action(words=("node", "update", "--availability=pause", "{node}")),
    "drain": _started("node", "drain", "{node}"),
    "failover": _started("node", "failover", "--detach", "{node}", needs_consent=True, is_destructive=True),
    "promote-node": Action(words=("node", "promote", "{node}")),
    "demote-node": Action(words=("node", "demote", "{node}"), asks=True),
    "remove-node": Action(words=("node", "rm", "--force", "{node}"), asks=True, is_destructive=True),
    "move": _started("volume", "move", "--detach", "--from={source}", "{volume}", "{node}"),
    "cancel-move": Action(words=("volume", "cancel", "{volume}"), program="shoal"),
    "back-up": _started("volume", "backup", "--detach", "{volume}"),
    "restore": _started(
        "volume", "restore", "--detach", "--node={node}", "--snapshot={snapshot}", "{volume}", is_destructive=True
    ),
    # only the node whose pool has the snapshot can take it
    "restore-from-pool": _started(
        "volume", "restore", "--detach", "--snapshot={snapshot}", "{volume}", is_destructive=True
    ),
    "renew": Action(words=("route", "renew", "{host}"), program="shoal", only_starts=True),
    "accept": Action(words=("finding", "accept", "{kind}", "{subject}"), program="shoal"),
}
# the faults of a lab, in which nothing is lost for good
LAB_ACTIONS: dict[str, Action] = {
    f"lab-{fault}": Action(words=("lab", fault, "{node}"), program="shoal")
    for fault in ("kill", "start", "freeze", "thaw", "partition", "heal")
}


def fill(action: Action, values: Mapping[str, str]) -> list[str]:
    """Return the words of a command.

    Raises:
        InvalidArgument: a field is missing, is too long, can't be printed, or begins like a flag.
    """

    def value(match: re.Match[str]) -> str:
        text = values.get(match[1], "").strip()
        if not text:
            raise InvalidArgument(f"{match[1]}: enter a value")
        if len(text) > MAX_FIELD_CHARACTERS or not text.isprintable():
            raise InvalidArgument(f"{match[1]}: enter at most {MAX_FIELD_CHARACTERS} printable characters")
        return text

    words = [_FIELD.sub(value, word) for word in action.words]
    for template, word in zip(action.words, words, strict=True):
        if word.startswith("-") and not template.startswith("-"):
            raise InvalidArgument(f'"{word}" looks like a flag: use a name')
    return words
