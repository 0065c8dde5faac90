"""Every call that a manager can send has a response that it can decode, and a handler on the node."""

from typing import get_args
from unittest.mock import AsyncMock

from shoal.agent.streams.handlers import handler_table
from shoal.model.relay import KnownCall, Response


def test_every_call_has_a_handler():
    table = handler_table(AsyncMock(), AsyncMock(), AsyncMock(), AsyncMock(), AsyncMock(), AsyncMock())
    assert set(table) == set(get_args(KnownCall))


def test_every_call_names_a_known_response():
    assert {call.response_type() for call in get_args(KnownCall)} <= set(get_args(Response))
