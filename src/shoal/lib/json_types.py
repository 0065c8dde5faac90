"""JSON objects of Docker's API, where they aren't decoded into structs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

Json = dict[str, Any]
ReadOnlyJson = Mapping[str, Any]
