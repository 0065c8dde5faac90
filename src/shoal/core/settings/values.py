"""The types of settings: functions that convert a label's text, and raise ValueError with the remedy.

Every command imports this module, so slow imports are local.
"""

from __future__ import annotations

import math
import posixpath
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from shoal.lib.units import parse_duration_ns

if TYPE_CHECKING:
    from shoal.model.containers.container import Device

STARTED, RUNNING, COMPLETED = CONDITIONS = ("started", "running", "completed")
MAX_SUBNETS = 500
_KEEP_OPTIONS = {"": "last", "h": "hourly", "d": "daily", "w": "weekly", "m": "monthly", "y": "yearly"}


class Canary(NamedTuple):
    """How many slots an update changes before it waits for promotion: a number, or a percentage."""

    slots: int = 0
    percent: int = 0

    def slots_of(self, total: int) -> int:
        return self.slots or math.ceil(total * self.percent / 100)


class Dependency(NamedTuple):
    """A service by name, and the condition: `started`, `running` (and healthy, with a health check) or `completed`."""

    service: str
    condition: str = RUNNING


def matching(pattern: str, complaint: str) -> Callable[[str], str]:
    """Text that matches a pattern. `{}` in the complaint repeats it, so leave that out if it may be a password."""

    def convert(text: str) -> str:
        if not re.fullmatch(pattern, text, re.ASCII):
            raise ValueError(complaint.format(f'"{text}"' if text.isprintable() else repr(text)))
        return text

    return convert


def choice(*choices: str) -> Callable[[str], str]:
    return matching("|".join(choices), f"{{}} is invalid: use one of {', '.join(choices)}")


def switch(text: str) -> bool:
    return matching("(?i)true|false", "{} is invalid: use true or false")(text).lower() == "true"


def go_switch(text: str) -> bool:
    return matching("(?i)1|t|true|0|f|false", "{} is neither true nor false")(text)[0] in "1tT"


def number(pattern: str, what: str) -> Callable[[str], int]:
    return lambda text: int(matching(pattern, f"{{}} is not {what}")(text).removesuffix("%"))


def duration_ns(least: str = "0s", most: str = "") -> Callable[[str], int]:
    def convert(text: str) -> int:
        try:
            value_ns = parse_duration_ns(text)
        except ValueError:
            value_ns = -1
        if value_ns < parse_duration_ns(least) or (most and value_ns > parse_duration_ns(most)):
            lower = {"0s": "", "1ns": " longer than 0"}.get(least, f" of at least {least}")
            raise ValueError(f'"{text}" is not a duration{f" from {least} to {most}" if most else lower}, such as 30s')
        return value_ns

    return convert


def items_of(text: str) -> list[str]:
    """Return the items of a list with commas, empty ones too. A Compose file may break its lines after them."""
    return [item.strip(" \t\n") for item in text.split(",")]


def words(text: str) -> tuple[str, ...]:
    return tuple(filter(None, map(str.strip, text.split(","))))


def mounts(text: str) -> tuple[str, ...]:
    for word in words(text):
        if not re.fullmatch(r"/.*|[\w.-]*", word):
            raise ValueError(
                f'"{word}" is neither the name of a volume nor an absolute path: '
                "list names or mount points with commas between them, or write all"
            )
    return words(text)


def volume_kinds(text: str) -> tuple[tuple[str, str], ...]:
    """Mounts, each with its kind."""
    found = []
    for word in words(text):
        name, _, kind = (part.strip() for part in word.rpartition("="))
        if kind not in ("files", "database", "other"):
            raise ValueError(f'"{kind}" is no kind of volume: write files, database or other, as in uploads=files')
        found += [(posixpath.normpath(mount), kind) for mount in mounts(name or "all")]
    return tuple(found)


def command(text: str) -> str:
    if not text.strip() or "\0" in text:
        raise ValueError("it is no command: give one, or remove it")
    return text


def subnets(text: str) -> tuple[str, ...]:
    """Addresses and subnets, in CIDR notation."""
    from ipaddress import ip_network

    items, found = items_of(text), []
    if len(items) > MAX_SUBNETS:
        raise ValueError(f"it has {len(items)} subnets: list at most {MAX_SUBNETS}")
    for item in items:
        try:
            found.append(ip_network(item if re.fullmatch(r"[0-9A-Fa-f.:]+(/[0-9]{1,3})?", item) else "", strict=False))
        except ValueError:
            raise ValueError(f"{item!r} is not an address or a subnet, such as 192.0.2.7 or 10.0.0.0/8") from None
    return tuple(dict.fromkeys(map(str, found)))


def paths(text: str) -> tuple[str, ...]:
    path = r"\s*/[\w.~/-]{0,200}\s*"
    return words(matching(f"{path}(,{path}){{0,19}}", "{} is not a list of up to 20 paths, such as /health,/up")(text))


def rate(text: str) -> tuple[int, int]:
    """A number of requests, and their period in ns."""
    count, _, period = matching(r"[1-9]\d{0,8}/\w+", "{} is not a rate, such as 100/10s")(text).partition("/")
    return int(count), duration_ns("1s", "24h")(f"1{period}" if period.isalpha() else period)


def hsts(text: str) -> str:
    """The value of Strict-Transport-Security."""
    complaint = "{} is invalid: use true, false, or a time with options, such as 365d,subdomains,preload"
    matching(r"(true|\d{1,9}[smhd]?)(, ?(subdomains|preload)){0,2}", complaint)(text)
    age = words(text)[0].replace("true", "365d")
    seconds = int(age.rstrip("smhd")) * {"m": 60, "h": 3600, "d": 86400}.get(age[-1], 1)
    return f"max-age={seconds}" + "; includeSubDomains" * ("subdomains" in text) + "; preload" * ("preload" in text)


def canary(text: str) -> Canary:
    complaint = "{} is neither a number of tasks (1 or more) nor a percentage (1% to 100%)"
    matching(r"0*([1-9]\d*|[1-9]\d?%|100%)", complaint)(text)
    return Canary(percent=int(text[:-1])) if text.endswith("%") else Canary(slots=int(text))


def dependencies(text: str) -> tuple[Dependency, ...]:
    valid = matching(f"[^:]+(:({'|'.join(CONDITIONS)})?)?", " or SERVICE:".join(("{}: use SERVICE", *CONDITIONS)))
    return tuple(Dependency(*valid(word).removesuffix(":").split(":")) for word in words(text))


def retention(text: str) -> tuple[str, ...]:
    """`7d,4w,6m`, as options of `restic forget`."""
    parts = [re.fullmatch(r"([1-9][0-9]{0,4})([hdwmy]?)", part.strip()) for part in text.split(",")]
    counts = {part[2]: part[1] for part in parts if part is not None}
    if len(counts) != len(parts):
        raise ValueError(
            f'"{text}" is invalid: use numbers of hours, days, weeks, months and years, each at most once, '
            "such as 7d,4w,6m; a number alone keeps the last so many"
        )
    options = tuple(f"--keep-{_KEEP_OPTIONS[unit]}={count}" for unit, count in counts.items())
    # restic keeps the last snapshot of each day, so one taken just after a mistake would push out the one before it
    return options if "" in counts else (*options, "--keep-within=24h")


def devices(text: str) -> tuple[tuple[Device, ...], tuple[str, ...]]:
    """Devices by path, and devices by name."""
    from shoal.language.device_names import is_device_name

    named = tuple(filter(is_device_name, words(text)))
    return tuple(parse_device(word) for word in words(text) if word not in named), named


def parse_device(text: str) -> Device:
    """Parse `/dev/fuse`, `/dev/fuse:/dev/inside` or `/dev/fuse:/dev/inside:rwm`. Raises ValueError."""
    from shoal.model.containers.container import Device

    source, _, rest = text.partition(":")
    target, colon, permissions = rest.partition(":")
    if rest and not colon and not rest.startswith("/"):
        target, permissions = "", rest
    target, permissions = target or source, permissions or "rwm"
    if not source.startswith("/") or not target.startswith("/"):
        raise ValueError(f'"{text}": use /dev/NAME, /dev/NAME:/dev/INSIDE or /dev/NAME:/dev/INSIDE:rwm')
    if not set(permissions) <= set("rwm"):
        raise ValueError(f'"{text}": invalid mode for device: {permissions}; use r, w and m')
    return Device(source=source, target=target, permissions=permissions)
