"""The daemon's log on a full disk, and in the journal."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import asyncio, structlog
from shoal.daemon.host.logs import configure_logging
from shoal.lib.supervise import supervise

configure_logging("info")

async def part():
    structlog.get_logger("test").info("a line that nobody can write")
    print("went on")

asyncio.run(supervise("part", part))
"""


@pytest.mark.parametrize("buffering", ["-E", "-u"], ids=["buffered", "unbuffered"])
def test_logging_survives_a_full_disk(buffering: str) -> None:
    with open("/dev/full", "w") as full:  # noqa: PTH123
        done = subprocess.run(
            [sys.executable, buffering, "-c", PROGRAM], stdout=subprocess.PIPE, stderr=full, text=True, check=False
        )
    assert (done.returncode, done.stdout) == (0, "went on\n")


def test_journal_lines_have_priorities(tmp_path: Path) -> None:
    program = (
        "import structlog; from shoal.daemon.host.logs import configure_logging; configure_logging('debug'); "
        "log = structlog.get_logger('t'); log.info('calm'); log.warning('odd'); log.error('bad', reason='a\\nb')"
    )
    lines = {}
    for name in ("journal", "file"):
        with (tmp_path / name).open("w+") as log:
            status = os.fstat(log.fileno())
            stream = f"{status.st_dev}:{status.st_ino if name == 'journal' else 0}"
            environment = {**os.environ, "JOURNAL_STREAM": stream}
            subprocess.run([sys.executable, "-c", program], stderr=log, env=environment, check=True)
        lines[name] = (tmp_path / name).read_text().splitlines()
    assert [line[:8] for line in lines["journal"]] == ["<6>time=", "<4>time=", "<3>time="]
    assert all(line.startswith("time=") for line in lines["file"])


def test_messages_in_json_as_dockerd_writes_them():
    script = (
        "import structlog; from shoal.daemon.host.logs import configure_logging; configure_logging('debug', 'json'); "
        "structlog.get_logger().warning('a setting was ignored', reason='x')"
    )
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert '"level":"warning","msg":"a setting was ignored","reason":"x"}' in done.stderr


def test_only_tls_errors_of_connections_that_are_closed_are_dropped():
    program = (
        "import logging; from shoal.daemon.host.logs import configure_logging; configure_logging('info'); "
        "[logging.error('Fatal error on SSL protocol', exc_info=RuntimeError(text)) "
        "for text in ('the handler is closed', 'bad record')]"
    )
    logged = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stderr
    assert ("bad record" in logged, "handler is closed" in logged) == (True, False)
