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
# the swarm goes on with a backup after its command is ended
BACKUP_SECONDS = 3600.0
_FIELD = re.compile(r"\{(\w+)\}")


class Action(Struct):
    """A command with fields to fill in.

    `program` is the command to show: `docker`, or `shoal` for what docker lacks. `asks`: the page asks first, as for
    all that may stop a task. `has_plan`: it shows the manager's forecast then. `is_destructive`: it can't be undone.
    """

    words: tuple[str, ...]
    program: str = "docker"
    asks: bool = False
    has_plan: bool = False
    is_destructive: bool = False
    limit_seconds: float = COMMAND_SECONDS

    @property
    def role(self) -> str:
        """The page shows no button to a token with a lower role, which the manager would refuse."""
        return "deploy" if self.words[0] in ("service", "stack") or self.words[:2] == ("volume", "backup") else "admin"


def _planned(*words: str, program: str = "docker") -> Action:
    return Action(words=("service", *words), program=program, asks=True, has_plan=True)


def _destructive(*words: str, program: str = "docker", has_plan: bool = False) -> Action:
    return Action(words=words, program=program, asks=True, has_plan=has_plan, is_destructive=True)


ACTIONS: dict[str, Action] = {
    "scale": _planned("scale", "--detach", "{service}={replicas}"),
    "image": _planned("update", "--detach", "--image={image}", "{service}"),
    "restart": _planned("update", "--detach", "--force", "{service}"),
    "rollback": _planned("rollback", "--detach", "{service}"),
    "rollback-to": _planned("rollback", "--detach", "--to={revision}", "{service}", program="shoal"),
    "promote": _planned("promote", "--detach", "{service}", program="shoal"),
    "run-now": Action(words=("service", "update", "--detach", "--force", "{service}"), asks=True),
    "return-to": Action(
        words=("stack", "rollback", "--detach", "--to={deployment}", "{stack}"),
        program="shoal",
        asks=True,
        has_plan=True,
    ),
    "remove-service": _destructive("service", "rm", "{service}", has_plan=True),
    "remove-stack": _destructive("stack", "rm", "{stack}", has_plan=True),
    "activate": Action(words=("node", "update", "--availability=active", "{node}")),
    "pause": Action(words=("node", "update", "--availability=pause", "{node}")),
    "drain": Action(words=("node", "update", "--availability=drain", "{node}"), asks=True),
    "promote-node": Action(words=("node", "promote", "{node}")),
    "demote-node": Action(words=("node", "demote", "{node}"), asks=True),
    "remove-node": _destructive("node", "rm", "--force", "{node}"),
    "move": Action(
        words=("volume", "move", "--detach", "--from={source}", "{volume}", "{node}"), program="shoal", asks=True
    ),
    "cancel-move": Action(words=("volume", "cancel", "{volume}"), program="shoal"),
    "back-up": Action(words=("volume", "backup", "{volume}"), program="shoal", asks=True, limit_seconds=BACKUP_SECONDS),
    "restore": _destructive("volume", "restore", "--detach", "--snapshot={snapshot}", "{volume}", program="shoal"),
    "renew": Action(words=("route", "renew", "{host}"), program="shoal"),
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
