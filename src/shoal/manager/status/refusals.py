"""The failures of a notification that may not be those of its receiver as a whole."""

from __future__ import annotations

from shoal.errors import Unavailable


class MessageRefused(Unavailable):
    """The receiver may take other messages: this one may be too long, or look like spam."""


class PartlyDelivered(Unavailable):
    """Some recipients of one URL have the message, so a retry would repeat it to them."""
