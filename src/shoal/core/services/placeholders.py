"""Expands placeholders such as `{{.Service.Name}}` in a container's environment, host name and mounts."""

from __future__ import annotations

import re
from typing import Any

import msgspec

from shoal.errors import InvalidArgument
from shoal.language.golang_budget import Budget
from shoal.language.golang_functions import LimitExceeded
from shoal.language.golang_template import TemplateError, Values, render
from shoal.language.texts import ellipsis
from shoal.model.base import Struct, replace

MAX_QUOTED_CHARACTERS = 2000
# of each host name and source of a mount, which the leader expands for every slot
MAX_NAME_STEPS = 500
MAX_NAME_HANDLED_CHARACTERS = 256 << 10
_PLACEHOLDER = re.compile(r"\{\{.*?\}\}", re.DOTALL)


class Context(Struct):
    """The values of placeholders for one container, and the budget that all its templates share.

    `is_trial`: the container is made up, to find mistakes in its service.
    """

    service_id: str
    service_name: str
    service_labels: dict[str, str]
    node_id: str
    node_hostname: str
    node_architecture: str
    node_os: str
    task_id: str
    task_name: str
    task_slot: str
    is_trial: bool = False
    budget: Budget = msgspec.field(default_factory=Budget)

    def tree(self) -> dict[str, Any]:
        """Return the values under the names that templates use."""
        return {
            "Service": {"ID": self.service_id, "Name": self.service_name, "Labels": self.service_labels},
            "Node": {
                "ID": self.node_id,
                "Hostname": self.node_hostname,
                "Platform": {"Architecture": self.node_architecture, "OS": self.node_os},
            },
            "Task": {"ID": self.task_id, "Name": self.task_name, "Slot": self.task_slot},
        }


def expand(text: str, context: Context, field: str) -> str:
    """Expand the placeholders in `text`.

    Args:
        text: the template.
        context: the values.
        field: name of the field, for error messages.

    Raises:
        InvalidArgument: an unknown placeholder, or an invalid template.
    """
    if "{{" not in text:
        return text
    try:
        return render(text, Values(context.tree(), budget=context.budget))
    except TemplateError as error:
        is_modest = len(text) <= MAX_QUOTED_CHARACTERS and not isinstance(error, LimitExceeded)
        literal = _with_literal_braces(text, context) if is_modest else ""
        shown, reason = (ellipsis(each, MAX_QUOTED_CHARACTERS) for each in (text, str(error)))
        remedy = f"; if the program should receive the braces, use {literal}" if literal else ""
        raise InvalidArgument(f'{field}: invalid template "{shown}": {reason}{remedy}') from None


def expand_name(text: str, context: Context, field: str) -> str:
    """Like `expand`, within the small budget of what the leader expands."""
    return expand(text, replace(context, budget=Budget(MAX_NAME_STEPS, MAX_NAME_HANDLED_CHARACTERS)), field)


def _with_literal_braces(text: str, context: Context) -> str:
    """Return a text that expands to the given one where it has invalid placeholders; empty if there is none."""
    values = Values(context.tree(), budget=context.budget)

    def quote(match: re.Match[str]) -> str:
        try:
            render(match[0], values)
        except TemplateError:
            mark = "`" if '"' in match[0] or "\\" in match[0] else '"'
            return f"{{{{{mark}{match[0]}{mark}}}}}"
        return match[0]

    quoted = _PLACEHOLDER.sub(quote, text)
    try:
        render(quoted, values)
    except TemplateError:
        return ""
    return quoted
