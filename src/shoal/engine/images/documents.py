"""The JSON documents of images: limits for their size, and the shapes that the code relies on.

A shape is a type, a list with the shape of all elements, or a dictionary with the shapes of fields, in which `*` stands
for every field. Fields may be missing or null.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from shoal.errors import InvalidArgument

MAX_DOCUMENT_BYTES = 8 << 20

_DESCRIPTOR = {"size": int, "platform": dict, "annotations": {"*": str}}
_HEALTH = {"Test": list} | dict.fromkeys(("Interval", "Timeout", "StartPeriod", "StartInterval", "Retries"), int)
_SETTINGS = {"Labels": dict, "ExposedPorts": dict, "Volumes": dict, "Healthcheck": _HEALTH} | dict.fromkeys(
    ("Entrypoint", "Cmd", "Env", "OnBuild"), list | str
)
INDEX = {"manifests": [_DESCRIPTOR]}
ROOTFS = {"rootfs": {"diff_ids": list}}
CONFIG = {**ROOTFS, "config": _SETTINGS, "history": [dict]}
SAVED_IMAGES = [{"Config": str, "Layers": [str], "RepoTags": [str]}]
OLDEST_NAMES = {"*": {"*": str}}
OLDEST_LAYER = {"container_config": {"Cmd": list | str}}
_WORDS = {dict: "an object", list: "a list", str: "a string", int: "a whole number"}


def check_size(path: Path, what: str) -> None:
    """Raise InvalidArgument if a file is too large for a document."""
    if path.stat().st_size > MAX_DOCUMENT_BYTES:
        raise InvalidArgument(f"{what} is larger than {MAX_DOCUMENT_BYTES >> 20} MiB; build or save the image again")


def read_document(path: Path, what: str) -> bytes:
    """Return the content of a document's file. Raises InvalidArgument."""
    check_size(path, what)
    return path.read_bytes()


def parse_document(content: bytes, what: str, shape: Any) -> Any:
    """Parse JSON of a shape. Raises InvalidArgument; the message names `what` and the field."""
    try:
        value = json.loads(content)
    except ValueError as error:
        raise InvalidArgument(f"{what} is not valid JSON: {error}") from None
    except RecursionError:
        raise InvalidArgument(f"{what} is nested too deeply") from None
    _check_shape(value, shape, what, "")
    return value


def _check_shape(value: Any, shape: Any, what: str, path: str) -> None:
    kind: Any = type(shape) if isinstance(shape, dict | list) else shape
    if not isinstance(value, kind):
        if not path:
            raise InvalidArgument(f"{what} is not a JSON {'object' if kind is dict else 'list'}")
        raise InvalidArgument(f"{what}: {path.lstrip('.')} is not {_WORDS.get(kind, 'a list')}")
    if isinstance(shape, list):
        for number, element in enumerate(value):
            _check_shape(element, shape[0], what, f"{path}[{number}]")
    elif isinstance(shape, dict):
        for key, field in value.items():
            wanted = shape.get(key, shape.get("*"))
            if wanted is not None and field is not None:
                _check_shape(field, wanted, what, f"{path}.{key}")
