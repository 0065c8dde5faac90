"""What the check before a deployment finds."""

from __future__ import annotations

from shoal.model.base import Spec


class Remark(Spec):
    """An obstacle or a warning about an object of a stack.

    `topic` and `detail` say which setting it is about, so that a client can name its line: `mount` with a source or a
    volume, `port` with `NUMBER/PROTOCOL`, `label` with its key, `logging`, `mode`, or nothing for the whole object.
    """

    name: str
    text: str
    kind: str = "service"
    topic: str = ""
    detail: str = ""
