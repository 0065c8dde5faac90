"""The daemon's log: key-value lines on standard error, with priorities for the systemd journal."""

from __future__ import annotations

import atexit
import json
import logging
import os
import sys
from collections.abc import Callable, Mapping, MutableMapping
from typing import Any

import structlog

from shoal.lib.lossy_stream import LossyStream
from shoal.lib.safe_text import printable_line, without_passwords

LEVELS = {"debug": 10, "info": 20, "warn": 30, "error": 40, "fatal": 50}
# syslog priorities, which the journal reads at the start of a line (sd-daemon(3))
Render = Callable[[Any, str, MutableMapping[str, Any]], Any]
PRIORITIES = {"debug": 7, "info": 6, "warning": 4, "error": 3, "critical": 2}
_LOGFMT = structlog.processors.LogfmtRenderer(key_order=["time", "level", "event"], bool_as_flag=False)


def configure_logging(level: str, log_format: str = "text") -> None:
    """Send the logs of structlog and of libraries to standard error. `log_format`: text or json."""
    stream = LossyStream(sys.stderr)
    atexit.register(_drop_unwritten)
    for_journal = is_journal(os.environ, sys.stderr.fileno())
    render: Render = _render_json if log_format == "json" else _render_text
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True, key="time"),
            structlog.processors.format_exc_info,
            PriorityRenderer(render) if for_journal else render,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(LEVELS[level]),
        logger_factory=structlog.PrintLoggerFactory(stream),  # type: ignore[arg-type]
        # a cached logger would keep its level when the settings are reloaded
        cache_logger_on_first_use=False,
    )
    # libraries log only warnings and errors
    priority = f"<{PRIORITIES['warning']}>" if for_journal else ""
    handler = logging.StreamHandler(stream)
    handler.setFormatter(_LineFormatter(f"{priority}level=%(levelname)s event=%(message)s"))
    handler.addFilter(lambda record: not _is_of_closed_connection(record))
    logging.basicConfig(level=logging.WARNING, handlers=[handler])


def _drop_unwritten() -> None:
    """Python would exit with the code 120 if lines that a full disk refused were left in the buffer."""
    try:
        sys.stderr.flush()
    except OSError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())


def _is_of_closed_connection(record: logging.LogRecord) -> bool:
    """Whether uvloop reports that its TLS layer had something to say to a peer that has left, which harms nobody."""
    error = record.exc_info[1] if record.exc_info else None
    return record.getMessage().startswith("Fatal error on SSL protocol") and "the handler is closed" in str(error)


class _LineFormatter(logging.Formatter):
    """Formats a library's record as one line: it may quote what a client sent."""

    def format(self, record: logging.LogRecord) -> str:
        return printable_line(without_passwords(super().format(record)))


def _render_text(logger: object, name: str, event: MutableMapping[str, Any]) -> str:
    return printable_line(without_passwords(_LOGFMT(logger, name, event)))


def is_journal(environment: Mapping[str, str], descriptor: int) -> bool:
    """Return whether a descriptor is connected to the journal, whose device and inode are in JOURNAL_STREAM."""
    try:
        status = os.fstat(descriptor)
    except OSError:
        return False
    return environment.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def _render_json(_logger: object, _name: str, event: MutableMapping[str, Any]) -> str:
    """Format a log event like dockerd's `--log-format json`, whose text is in `msg`."""
    first = {"time": event.pop("time", ""), "level": event.pop("level", ""), "msg": event.pop("event", "")}
    fields = {
        key: without_passwords(value) if isinstance(value, str) else value
        for key, value in (first | dict(event)).items()
    }
    return json.dumps(fields, default=lambda value: without_passwords(str(value)), separators=(",", ":"))


class PriorityRenderer:
    """Prefixes each line with its priority, so that `journalctl -p warning` works."""

    def __init__(self, render: Render) -> None:
        self._render = render

    def __call__(self, logger: object, name: str, event: MutableMapping[str, Any]) -> str:
        """Format a log event."""
        priority = PRIORITIES.get(str(event.get("level")), PRIORITIES["info"])
        return f"<{priority}>{self._render(logger, name, event)}"
