"""Imports aiohttp and structlog without 8 MB that the daemon has no use for. It must be imported before them.

aiohttp parses all authorities of the host when it is imported; clients of other servers pass `lib/host_trust.py`
instead, which waits until they are needed. One of its libraries loads the runtime of C++ for a list of callbacks.

structlog loads rich for coloured tracebacks if that happens to be installed.
"""

from __future__ import annotations

import importlib
import os
import sys

_WHILE_IMPORTING = {"SSL_CERT_FILE": os.devnull, "FROZENLIST_NO_EXTENSIONS": "1"}


def _import() -> None:
    before = {name: os.environ[name] for name in _WHILE_IMPORTING if name in os.environ}
    os.environ.update(_WHILE_IMPORTING)
    has_rich = "rich" in sys.modules
    sys.modules.setdefault("rich", None)  # type: ignore[arg-type]
    try:
        importlib.import_module("aiohttp")
        importlib.import_module("structlog")
    finally:
        if not has_rich:
            del sys.modules["rich"]
        for name in _WHILE_IMPORTING:
            del os.environ[name]
        os.environ.update(before)


_import()
