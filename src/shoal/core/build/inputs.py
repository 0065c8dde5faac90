"""What a build depends on besides its context, and whether an earlier build had the same inputs. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.core.build.dockerfile import instructions_of
from shoal.language.image_reference import is_image_reference, parse_reference
from shoal.model.containers.swarm_images import BuildInputs

_FROM = re.compile(r"FROM\s+(?:--\S+\s+)*(?P<base>\S+)(?:\s+AS\s+(?P<stage>\S+))?\s*", re.IGNORECASE)
_OTHER_IMAGE = re.compile(r"(?:--from=|--mount=\S*\bfrom=)([^\s,]+)", re.IGNORECASE)
_FETCH = re.compile(r"ADD\s+(?:--\S+\s+)*+.*(://|@|\$)", re.IGNORECASE)
_VARIABLE = re.compile(r"\$(?:(?P<bare>\w+)|\{(?P<name>\w+)(?::-(?P<default>[^${}]*))?\})")
_IF_SET = re.compile(r"\$\{(?P<name>\w+):\+(?P<text>[^${}]*)\}")
ANY_VARIABLE = re.compile(r"\$(?:\{[^}]*\}|\w+)")
_FRONTEND = re.compile(r"^#\s*syntax\s*=\s*(\S+)", re.IGNORECASE | re.MULTILINE)


def base_names(dockerfile: str, arguments: Mapping[str, str]) -> list[str] | None:
    """Return the images that a Dockerfile uses. None if it may fetch anything else, or a name can't be worked out."""
    used = named_images(dockerfile, arguments)
    if any(map(_FETCH.match, instructions_of(dockerfile))) or not all(map(is_image_reference, used)):
        return None
    return sorted({parse_reference(name).with_default_tag().canonical for name in used})


def named_images(dockerfile: str, arguments: Mapping[str, str]) -> list[str]:
    """Return the images as a Dockerfile names them. One with an unknown variable is no valid reference."""
    values: dict[str, str] = {}
    stages, used, has_begun = {"scratch"}, [], False
    for instruction in instructions_of(dockerfile):
        word, *rest = instruction.split()
        if start := _FROM.fullmatch(instruction):
            name = expanded(start["base"], values)
            used += [] if name.lower() in stages else [name]
            stages.add((start["stage"] or "scratch").lower())
            has_begun = True
        elif word.upper() == "ARG" and not has_begun:
            for name, _, default in (each.partition("=") for each in rest):
                if name in arguments or default:
                    values[name] = arguments.get(name, expanded(default, values))
        else:
            others = _OTHER_IMAGE.findall(instruction)
            used += [name for name in others if name.lower() not in stages and not name.isdecimal()]
    return used


def pulled_images(dockerfile: str, arguments: Mapping[str, str]) -> list[str]:
    """Return the images for whose registries a build may need a login. Only BuildKit knows `$TARGETARCH`."""
    names = [*named_images(dockerfile, arguments), *_FRONTEND.findall(dockerfile)]
    # in `${PREFIX}python`, a variable without a value leaves a name of Docker Hub
    return [ANY_VARIABLE.sub("unknown", name) for name in names if not name.startswith("$") or "/" not in name]


def expanded(text: str, values: Mapping[str, str]) -> str:
    """An unknown variable stays, which makes the text no name of an image."""

    def value(match: re.Match[str]) -> str:
        name = match["bare"] or match["name"]
        return values.get(name) or match["default"] or values.get(name, match[0])

    text = _VARIABLE.sub(value, text.replace('"', "").replace("'", ""))
    return _IF_SET.sub(lambda match: match["text"] if values.get(match["name"]) else "", text)


def unchecked_bases(inputs: BuildInputs) -> list[str]:
    return [base for base in inputs.bases if "@" not in base]


def is_repeat(inputs: BuildInputs, earlier: BuildInputs | None) -> bool:
    """A base that can't be looked up counts as unchanged: a build couldn't get a newer one either."""
    if earlier is None or not inputs.digest or inputs.digest != earlier.digest:
        return False
    return set(inputs.bases) - set(unchecked_bases(inputs)) <= set(earlier.bases)
