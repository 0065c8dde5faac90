"""Rewrites a refusal of the daemon, which sees labels and fields, so that it names the flags that were typed."""

from __future__ import annotations

import re
from collections.abc import Iterable

# what `service update` appends to the flags of `service create`
_ADDING = "-add"


def with_typed_flags(text: str, words: Iterable[str]) -> str:
    """Return a refusal with the flags among the words of a command line, in place of what they stand for."""
    typed = {word.partition("=")[0] for word in words if word.startswith("--")}
    replacements = _flags_of_labels(typed) if " label " in text else {}
    plain = (flag.removesuffix(_ADDING) for flag in typed if flag.endswith(_ADDING))
    replacements |= {flag: flag + _ADDING for flag in plain}
    for name, flag in replacements.items():
        text = re.sub(rf"{re.escape(name)}(?![\w.-])", flag, text)
    return text


def _flags_of_labels(typed: set[str]) -> dict[str, str]:
    # slow to import, and most errors are about something else
    from shoal.cli.services.labels import LABEL_FLAGS
    from shoal.core.settings.swarm import SWARM

    found = {each.subject: each.flag for each in LABEL_FLAGS if each.flag in typed}
    # labels that the refusal mentions besides, as in "needs shoal.canary"
    found |= {f"needs {each.label}": f"needs {each.flag}" for each in LABEL_FLAGS if found}
    return found | {each.subject: each.flag for each in SWARM.values() if each.flag in typed}
