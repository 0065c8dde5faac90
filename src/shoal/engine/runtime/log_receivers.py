"""Reads the options of the log drivers that forward lines: where to, in what format, and how patiently. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, TypeVar
from urllib.parse import urlsplit

from shoal.core.networks.bridge_options import FALSE, TRUE
from shoal.errors import InvalidArgument
from shoal.language.values import parse_bytes, parse_positive_duration, parse_uint

T = TypeVar("T")
Options = Mapping[str, str]

SYSLOG_PORT = 514
FLUENTD_PORT = 24224
LOCAL_SYSLOG = "/dev/log"
JOURNAL = "/run/systemd/journal/socket"
FACILITIES = (
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp",
    "", "", "", "", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
)  # fmt: skip
FORMATS = ("", "rfc3164", "rfc5424", "rfc5424micro")
SEVERITIES = {"stdout": 6, "stderr": 3}
TLS_FILES = {"ca": "syslog-tls-ca-cert", "certificate": "syslog-tls-cert", "key": "syslog-tls-key"}
FAILED = "failed to initialize logging driver"
_SPLUNK_METADATA = ("source", "sourcetype", "index")
_GELF_UDP = ("gelf-compression-type", "gelf-compression-level")
_GELF_TCP = ("gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay")
# the drivers that forward lines, each with the options that only it has
RECEIVER_OPTIONS: dict[str, tuple[str, ...]] = {
    "fluentd": (
        "fluentd-address", "fluentd-async", "fluentd-async-connect", "fluentd-async-reconnect-interval",
        "fluentd-buffer-limit", "fluentd-max-retries", "fluentd-read-timeout", "fluentd-request-ack",
        "fluentd-retry-wait", "fluentd-sub-second-precision", "fluentd-write-timeout",
    ),
    "gelf": ("gelf-address", *_GELF_UDP, *_GELF_TCP),
    "journald": ("max-size", "max-file"),
    "splunk": (
        "splunk-url", "splunk-token", "splunk-source", "splunk-sourcetype", "splunk-index", "splunk-capath",
        "splunk-caname", "splunk-insecureskipverify", "splunk-format", "splunk-verify-connection", "splunk-gzip",
        "splunk-gzip-level", "splunk-index-acknowledgment",
    ),
    "syslog": ("syslog-address", "syslog-facility", "syslog-format", "syslog-tls-skip-verify", *TLS_FILES.values()),
}  # fmt: skip


def receiver_settings(driver: str, options: Options) -> dict[str, Any]:
    """Return the keeper's settings as far as the options determine them. Raises InvalidArgument."""
    return {
        "kind": driver,
        "priority": SEVERITIES,
        **buffer_settings(options),
        **{"fluentd": _fluentd, "gelf": _gelf, "journald": _journald, "splunk": _splunk, "syslog": _syslog}[driver](
            options
        ),
    }


def buffer_settings(options: Options) -> dict[str, Any]:
    """Return the keeper's settings for lines that wait for their receiver. Raises InvalidArgument."""
    return {
        "blocks": options.get("mode") != "non-blocking",
        "buffer_bytes": _value(options, "max-buffer-size", parse_bytes, 0),
    }


def _journald(_options: Options) -> dict[str, Any]:
    return {"family": "unix", "address": JOURNAL, "is_stream": False}


def _syslog(options: Options) -> dict[str, Any]:
    address = options.get("syslog-address") or f"unix://{LOCAL_SYSLOG}"
    settings = _address("syslog-address", address, ("udp", "tcp", "tcp+tls", "unix", "unixgram"), SYSLOG_PORT)
    if options.get("syslog-format", "") not in FORMATS:
        raise InvalidArgument(f"Invalid syslog format: {options['syslog-format']}: use {', '.join(FORMATS[1:])}")
    if "tls" in settings:
        settings["tls"] = {key: options.get(option, "") for key, option in TLS_FILES.items()}
        settings["tls"]["verifies"] = not _value(options, "syslog-tls-skip-verify", _boolean, False)
    facility = _facility(options.get("syslog-facility", ""))
    priority = {stream: facility * 8 + severity for stream, severity in SEVERITIES.items()}
    return settings | {"format": options.get("syslog-format", ""), "priority": priority}


def _gelf(options: Options) -> dict[str, Any]:
    if not options.get("gelf-address"):
        raise InvalidArgument("gelf-address is a required parameter: add --log-opt gelf-address=udp://HOST:12201")
    settings = _address("gelf-address", options["gelf-address"], ("udp", "tcp"), 0)
    protocol, misplaced = ("UDP", _GELF_UDP) if settings["is_stream"] else ("TCP", _GELF_TCP)
    for name in misplaced:
        if name in options:
            raise InvalidArgument(f'"{name}" is only valid for {protocol}: omit it, or change gelf-address')
    _value(options, "gelf-tcp-max-reconnect", parse_uint, 0)
    return settings | {
        "compression": _value(options, "gelf-compression-type", _one_of("gzip", "zlib", "none"), "gzip"),
        "compression_level": int(_value(options, "gelf-compression-level", _one_of(*map(str, range(-1, 10))), "1")),
        "retry_seconds": _value(options, "gelf-tcp-reconnect-delay", parse_uint, 0),
    }


def _fluentd(options: Options) -> dict[str, Any]:
    def is_set(name: str) -> bool:
        return _value(options, f"fluentd-{name}", _boolean, False)

    def seconds(name: str) -> float:
        return _value(options, f"fluentd-{name}", parse_positive_duration, 0) / 1e9

    address = options.get("fluentd-address", "")
    address = address if "://" in address else f"tcp://{address}"
    _value(options, "fluentd-max-retries", parse_uint, 0)
    return _address("fluentd-address", address, ("tcp", "tls", "unix"), FLUENTD_PORT) | {
        "connects_later": is_set("async") or is_set("async-connect"),
        "is_acknowledged": is_set("request-ack"),
        "is_precise": is_set("sub-second-precision"),
        "buffer_messages": _value(options, "fluentd-buffer-limit", parse_bytes, 0),
        "lifetime_seconds": seconds("async-reconnect-interval"),
        "retry_seconds": seconds("retry-wait"),
        "timeout_seconds": max(seconds("write-timeout"), seconds("read-timeout")),
    }


def _splunk(options: Options) -> dict[str, Any]:
    def is_set(name: str, default: bool = False) -> bool:
        return _value(options, f"splunk-{name}", _boolean, default)

    for name in ("splunk-url", "splunk-token"):
        if not options.get(name):
            raise InvalidArgument(f"{FAILED}: splunk: {name} is expected: add --log-opt {name}=…")
    url, token = options["splunk-url"], options["splunk-token"]
    if not (token.isascii() and token.isprintable()):
        raise InvalidArgument("log opt splunk-token: it has characters that no token has: copy it again")
    is_secure = url.startswith("https:")
    settings = _address("splunk-url", url, ("http", "https"), 443 if is_secure else 80)
    if any(mark in url.partition("://")[2].removesuffix("/") for mark in "/?#@"):
        raise InvalidArgument(f"splunk-url {url}: expected format scheme://dns_name_or_ip:port, without a path")
    if is_secure:
        names = {"ca": options.get("splunk-capath", ""), "name": options.get("splunk-caname", "")}
        settings["tls"] = {"verifies": not is_set("insecureskipverify"), **names}
    level = int(_value(options, "splunk-gzip-level", _one_of(*map(str, range(-1, 10))), "-1"))
    return settings | {
        "token": token,
        "format": _value(options, "splunk-format", _one_of("inline", "json", "raw"), "inline"),
        "connects_later": not is_set("verify-connection", True),
        "compression_level": level if is_set("gzip") else None,
        "has_channel": is_set("index-acknowledgment"),
        "metadata": {key: options[f"splunk-{key}"] for key in _SPLUNK_METADATA if options.get(f"splunk-{key}")},
    }


def _address(option: str, text: str, schemes: tuple[str, ...], default_port: int) -> dict[str, Any]:
    forms = ", ".join(f"{scheme}://{'/PATH' if scheme.startswith('unix') else 'HOST:PORT'}" for scheme in schemes)
    invalid = InvalidArgument(f"{option} should be in form proto://address, got {text}: use {forms}")
    try:
        parts = urlsplit(text)
        host, port = (parts.hostname or "127.0.0.1").encode("idna").decode(), parts.port or default_port
    except ValueError:
        raise invalid from None
    is_unix = parts.scheme.startswith("unix")
    if parts.scheme not in schemes or not (parts.path.strip("/") if is_unix else port) or "\0" in text:
        raise invalid
    settings: dict[str, Any] = {
        "family": "unix" if is_unix else "inet",
        "address": parts.path if is_unix else [host, port],
        "is_stream": parts.scheme not in ("udp", "unixgram"),
    }
    return settings | {"tls": {"verifies": True}} if parts.scheme.endswith("tls") else settings


def _facility(text: str) -> int:
    if not text:
        return FACILITIES.index("daemon")
    if text in FACILITIES:
        return FACILITIES.index(text)
    if text.isdecimal() and int(text) < len(FACILITIES):
        return int(text)
    raise InvalidArgument(f"invalid syslog facility: {text}: use a name such as daemon or local0, or 0 to 23")


def _value(options: Options, name: str, parse: Callable[[str], T], default: T) -> T:
    try:
        return parse(options[name]) if options.get(name) else default
    except ValueError as error:
        raise InvalidArgument(f'invalid value "{options[name]}" for log opt {name}: {error}') from None


def _boolean(text: str) -> bool:
    if text.lower() not in (*TRUE, *FALSE):
        raise ValueError("use true or false")
    return text.lower() in TRUE


def _one_of(*choices: str) -> Callable[[str], str]:
    def parse(text: str) -> str:
        if text not in choices:
            raise ValueError(f"use one of {', '.join(choices)}")
        return text

    return parse
