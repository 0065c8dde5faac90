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
    from shoal.cli.services.labels import LABEL_FLAGS, SWARM_LABELS

    found = {f"service label {each.label}": each.flag for each in LABEL_FLAGS if each.flag in typed}
    # labels that the refusal mentions besides, as in "needs shoal.canary"
    found |= {f"needs {each.label}": f"needs {each.flag}" for each in LABEL_FLAGS if found}
    of_swarm = {f"swarm label {label}": f"--{key.replace('_', '-')}" for key, label in SWARM_LABELS.items()}
    return found | {name: flag for name, flag in of_swarm.items() if flag in typed}
