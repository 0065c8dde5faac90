"""What a user can do from the page. Each action is a command, which the page shows to teach the command line.

Pure. A word such as `{service}={replicas}` is a template: the page and the server fill in the same ones.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.errors import InvalidArgument
from shoal.model.base import Struct

MAX_FIELD_CHARACTERS = 1024
_FIELD = re.compile(r"\{(\w+)\}")


class Action(Struct):
    """A command with fields to fill in.

    `program` is the command to show: `docker`, or `shoal` for what docker lacks. `is_destructive`: the page asks first.
    """

    words: tuple[str, ...]
    program: str = "docker"
    is_destructive: bool = False


def _on_service(*words: str, is_destructive: bool = False) -> Action:
    return Action(words=("service", *words, "{service}"), is_destructive=is_destructive)


ACTIONS: dict[str, Action] = {
    "scale": Action(words=("service", "scale", "--detach", "{service}={replicas}")),
    "image": _on_service("update", "--detach", "--image={image}"),
    "restart": _on_service("update", "--detach", "--force"),
    "rollback": _on_service("rollback", "--detach"),
    "promote": Action(words=("service", "promote", "--detach", "{service}"), program="shoal"),
    "remove-service": _on_service("rm", is_destructive=True),
    "remove-stack": Action(words=("stack", "rm", "{stack}"), is_destructive=True),
    "activate": Action(words=("node", "update", "--availability=active", "{node}")),
    "pause": Action(words=("node", "update", "--availability=pause", "{node}")),
    "drain": Action(words=("node", "update", "--availability=drain", "{node}"), is_destructive=True),
    "promote-node": Action(words=("node", "promote", "{node}")),
    "demote-node": Action(words=("node", "demote", "{node}"), is_destructive=True),
    "remove-node": Action(words=("node", "rm", "--force", "{node}"), is_destructive=True),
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
