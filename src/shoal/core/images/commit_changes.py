"""Changes an image's settings by Dockerfile instructions, as `docker commit` and `docker import` do with `--change`."""

from __future__ import annotations

import json
import posixpath
import re
import shlex
from collections.abc import Callable, Mapping
from typing import Any

from shoal.core.images.commit_settings import merged_settings
from shoal.core.standalone.request_network import parse_port
from shoal.errors import InvalidArgument
from shoal.language.ports import MAX_EXPANDED_PORTS
from shoal.lib.units import parse_duration_ns

# instructions that cannot be triggers of a later build
_NO_TRIGGERS = ("ONBUILD", "MAINTAINER", "FROM")
_HEALTH_FLAGS = {
    "--interval": "Interval",
    "--timeout": "Timeout",
    "--start-period": "StartPeriod",
    "--start-interval": "StartInterval",
    "--retries": "Retries",
}
# quoted text that is taken as it is, escaped characters, and variables with an optional default or alternative
_VARIABLE = re.compile(r"'[^']*'|\\.|\$(?:(\w+)|\{(\w+)(?:(:?[-+])([^}]*))?\})")


def apply_changes(changes: tuple[str, ...], settings: dict[str, Any] | None = None) -> dict[str, Any]:
    """Return settings changed by Dockerfile instructions, as in `docker import --change`. Raises InvalidArgument."""
    settings = dict(settings or {})
    for change in changes:
        word, rest = _first_word(change.strip())
        if not rest:
            raise InvalidArgument(f"change {change!r}: an instruction needs an argument")
        instruction = _CHANGES.get(word.upper())
        if instruction is None:
            raise InvalidArgument(f"{word.upper()} is not a valid change command")
        try:
            instruction(settings, rest if word.upper() in _LITERAL else expand_variables(rest, settings.get("Env")))
        except ValueError as error:
            raise InvalidArgument(f"change {change!r}: {error}") from None
    return settings


def expand_variables(text: str, environment: list[str] | None) -> str:
    """Replace `$NAME`, `${NAME}`, `${NAME:-default}` and `${NAME:+alternative}` by an image's variables."""
    values = dict(entry.partition("=")[::2] for entry in environment or ())
    return _VARIABLE.sub(lambda match: _value_of(match, values), text)


def _value_of(match: re.Match[str], values: Mapping[str, str]) -> str:
    name, operator, word = match[1] or match[2], match[3] or "", match[4] or ""
    if name is None:
        return match[0]
    # with a colon, an empty variable counts as missing
    is_set = bool(values.get(name)) if operator.startswith(":") else name in values
    if operator.endswith("+"):
        return word if is_set else ""
    return values.get(name, "") if is_set or not operator else word


def _json_words(text: str) -> list[str] | None:
    """Return the words of an argument in JSON form, None if it is in shell form."""
    try:
        value = json.loads(text) if text.startswith("[") else None
    except (ValueError, RecursionError):
        return None
    return value if isinstance(value, list) and all(isinstance(entry, str) for entry in value) else None


def _command(text: str) -> list[str]:
    words = _json_words(text)
    return ["/bin/sh", "-c", text] if words is None else words


def _pairs(text: str) -> dict[str, str]:
    words = shlex.split(text)
    if not words:
        raise ValueError("use NAME=VALUE")
    if "=" not in words[0]:
        name, _, value = text.partition(" ")
        return {name: value}
    return dict(word.split("=", 1) for word in words if "=" in word)


def _change_env(settings: dict[str, Any], text: str) -> None:
    variables = [f"{name}={value}" for name, value in _pairs(text).items()]
    settings |= merged_settings(settings, {"Env": variables})


def _change_volume(settings: dict[str, Any], text: str) -> None:
    words = _json_words(text)
    paths = text.split() if words is None else words
    settings["Volumes"] = {**(settings.get("Volumes") or {}), **{path: {} for path in paths}}


def _change_ports(settings: dict[str, Any], text: str) -> None:
    ports: dict[str, Any] = {}
    count = 0
    for word in text.split():
        numbers, slash, protocol = word.partition("/")
        ends = [parse_port(f"{number}{slash}{protocol}") for number in numbers.split("-", 1)]
        (first, protocol), (last, _) = ends[0], ends[-1]
        if last < first:
            raise ValueError(f"the range {numbers} is backwards")
        count += last - first + 1
        if count > MAX_EXPANDED_PORTS:
            raise ValueError(f"the ranges have more than {MAX_EXPANDED_PORTS} ports")
        ports |= {f"{number}/{protocol}": {} for number in range(first, last + 1)}
    settings["ExposedPorts"] = {**(settings.get("ExposedPorts") or {}), **ports}


def _change_health(settings: dict[str, Any], text: str) -> None:
    health: dict[str, Any] = {}
    while text.startswith("--"):
        option, text = _first_word(text)
        name, _, value = option.partition("=")
        if name not in _HEALTH_FLAGS:
            raise ValueError(f"unknown flag {option}: use {', '.join(_HEALTH_FLAGS)}")
        health[_HEALTH_FLAGS[name]] = int(value) if name == "--retries" else parse_duration_ns(value)
    kind, command = _first_word(text)
    words = _json_words(command)
    if kind.upper() == "NONE" and not command:
        health["Test"] = ["NONE"]
    elif kind.upper() == "CMD" and command and words != []:
        health["Test"] = ["CMD-SHELL", command] if words is None else ["CMD", *words]
    else:
        raise ValueError("use HEALTHCHECK [OPTIONS] CMD COMMAND, or HEALTHCHECK NONE")
    settings["Healthcheck"] = health


def _first_word(text: str) -> tuple[str, str]:
    word, _, rest = text.partition(" ")
    return word, rest.strip()


def _change_directory(settings: dict[str, Any], text: str) -> None:
    settings["WorkingDir"] = posixpath.normpath(posixpath.join(settings.get("WorkingDir") or "/", text))


def _change_triggers(settings: dict[str, Any], text: str) -> None:
    word = text.partition(" ")[0].upper()
    if word == "ONBUILD":
        raise InvalidArgument("Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed")
    if word in _NO_TRIGGERS:
        raise InvalidArgument(f"{word} isn't allowed as an ONBUILD trigger")
    settings["OnBuild"] = [*(settings.get("OnBuild") or ()), text]


# instructions in which variables are left to the container or to a later build
_LITERAL = frozenset({"CMD", "ENTRYPOINT", "HEALTHCHECK", "ONBUILD"})
_CHANGES: dict[str, Callable[[dict[str, Any], str], None]] = {
    "CMD": lambda settings, text: settings.update(Cmd=_command(text)),
    "ENTRYPOINT": lambda settings, text: settings.update(Entrypoint=_command(text)),
    "ENV": _change_env,
    "EXPOSE": _change_ports,
    "HEALTHCHECK": _change_health,
    "LABEL": lambda settings, text: settings.update(Labels={**(settings.get("Labels") or {}), **_pairs(text)}),
    "ONBUILD": _change_triggers,
    "STOPSIGNAL": lambda settings, text: settings.update(StopSignal=text),
    "USER": lambda settings, text: settings.update(User=text),
    "VOLUME": _change_volume,
    "WORKDIR": _change_directory,
}
