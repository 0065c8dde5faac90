"""Control characters and passwords reach neither terminals nor the log."""

from __future__ import annotations

import io
import subprocess
import sys

import aiohttp
import click
import pytest

from shoal.cli.screen import GuardedTerminal
from shoal.dashboard.actions import ACTIONS, fill
from shoal.dashboard.security import is_same
from shoal.engine.images.registry.errors import why_unconnected
from shoal.engine.images.registry.hosts import proxies_in_use
from shoal.errors import InvalidArgument

LOGGING = r"""
import logging, structlog
from shoal.daemon.host.logs import configure_logging
text = "a\x1b[2J\r\nforged\x9b http://user:hunter2@proxy:3128"
for form in ("text", "json"):
    configure_logging("info", form)
    structlog.get_logger().warning(text, value=text, error=ValueError(text))
logging.getLogger("library").warning(text, exc_info=ValueError(text))
"""


def test_a_terminal_gets_our_colours_and_bytes_but_no_other_control_characters() -> None:
    raw = io.BytesIO()
    terminal = GuardedTerminal(raw, "utf-8")
    click.echo("\x1b[31mré\x1b[0m\t\x1b]0;title\x07\x1b[2J\x1b[8m\r\x9b", file=terminal, color=True)
    click.echo(b"\x1b[2J", file=terminal)
    assert raw.getvalue().decode() == "\x1b[31mré\x1b[0m\t\\x1b]0;title\\x07\\x1b[2J\\x1b[8m\\r\\x9b\n\x1b[2J\n"


def test_each_event_is_one_printable_line_without_passwords() -> None:
    log = subprocess.run([sys.executable, "-c", LOGGING], capture_output=True, check=True).stderr.decode()
    lines = log.removesuffix("\n").split("\n")
    assert [line.isprintable() and "@proxy:3128" in line for line in lines] == [True] * 3
    assert "hunter2" not in log


@pytest.mark.parametrize("proxy", ["http://me:hunter2@proxy:1", "me:hunter2@proxy:1", "http://me:a@/ hunter2@proxy:1"])
def test_the_password_of_a_proxy_is_hidden(proxy: str) -> None:
    for text in (proxies_in_use({"HTTP_PROXY": proxy})[0], why_unconnected(aiohttp.InvalidURL(proxy), "host")):
        assert text.endswith("xxxxx:xxxxx@proxy:1")
        assert "hunter2" not in text


def test_other_errors_of_a_proxy_hide_its_password() -> None:
    error = aiohttp.ClientError("407, url='http://me:hunter2@proxy:1'")
    assert why_unconnected(error, "host") == "407, url='http://xxxxx:xxxxx@proxy:1'"


@pytest.mark.parametrize("name", ["a\0b", "a\ud800", "a" * 2000], ids=["NUL", "surrogate", "long"])
def test_the_dashboard_refuses_what_no_command_can_take(name: str) -> None:
    assert not is_same(name, "secret")
    with pytest.raises(InvalidArgument, match="service: enter at most"):
        fill(ACTIONS["restart"], {"service": name})
