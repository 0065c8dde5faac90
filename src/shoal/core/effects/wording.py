"""Words effects: a few lines that name all of them, and a warning for each harmful one.

web, worker: new image, DATABASE_URL changes.
Removes https://shop.example.com.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from shoal.language.texts import capitalize, ellipsis
from shoal.model.stacks.effects import Effect, Kind
from shoal.model.status.finding import listed

MAX_NAMES = 12
MAX_STORED_LINES, MAX_STORED_CHARACTERS = 30, 500


def summary_lines(stack: str, effects: Iterable[Effect]) -> list[str]:
    """Services with the same effects share a line. Effects of the whole stack have a line each."""
    texts: dict[str, dict[str, None]] = defaultdict(dict)
    for effect in effects:
        texts[effect.service][effect.text] = None
    of_stack = [f"{capitalize(text)}." for text in texts.pop("", ())]
    services: dict[str, list[str]] = defaultdict(list)
    for service, of_service in texts.items():
        services[", ".join(of_service)].append(service.removeprefix(f"{stack}_"))
    return [*(f"{listed_names(names)}: {text}." for text, names in services.items()), *of_stack]


def lines_to_store(lines: Iterable[str]) -> tuple[str, ...]:
    """A deployment's record must fit into one entry of the log."""
    short = [ellipsis(line, MAX_STORED_CHARACTERS) for line in lines]
    if len(short) > MAX_STORED_LINES:
        short[MAX_STORED_LINES - 1 :] = [f"And {len(short) - MAX_STORED_LINES + 1} more lines."]
    return tuple(short)


def sentence_of(effect: Effect, opening: str = "production loses") -> str:
    """Return an effect with its object and its place, but without its remedy."""
    text, place = f"{opening} {effect.loss}" if effect.loss else effect.text, effect.place.text
    if effect.kind == Kind.SETTING:
        return f"{place}: {text}" if place else text
    text = f"{effect.name}: {text}" if effect.name else text
    return f"{text} ({place})" if place else text


def warning_text(effect: Effect) -> str:
    return "; ".join(filter(None, (sentence_of(effect), effect.remedy)))


def listed_names(names: Iterable[str]) -> str:
    return listed(sorted(set(names)), MAX_NAMES)


def shown_path(path: str) -> str:
    """Write a path of the project as a Compose file has it."""
    return path if path.startswith("../") or path == "." else f"./{path}"
