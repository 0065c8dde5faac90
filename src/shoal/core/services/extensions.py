"""Settings of a service that Docker doesn't have: labels starting with `shoal.` (docs/reference/extensions.md).

Changing one replaces no tasks, except for those read by `privileges.py`, leases, and addresses of ports in host mode.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

from shoal.errors import InvalidArgument
from shoal.language.port_addresses import PORT_ADDRESSES_LABEL
from shoal.lib.units import SECOND_NS, parse_duration_ns
from shoal.model.base import Struct

PREFIX = "shoal."
BALANCING = "shoal.lb"
INGRESS_POLICY = "shoal.ingress.policy"
DRAIN = "shoal.drain"
PROGRESS_DEADLINE = "shoal.update.progress-deadline"
STRATEGY = "shoal.update.strategy"
CANARY = "shoal.update.canary"
PROMOTE_AFTER = "shoal.update.canary.promote-after"
BACKOFF = "shoal.restart.backoff"
# read by core/orchestrate/rebalance.py
REBALANCE = "shoal.rebalance"
# read by core/services/privileges.py; changing one of these replaces tasks
PRIVILEGED = "shoal.privileged"
DEVICES = "shoal.devices"
SHM_SIZE = "shoal.shm-size"
PID_MODE = "shoal.pid-mode"
IPC_MODE = "shoal.ipc-mode"
# read by core/schedule/dependencies.py
DEPENDS_ON = "shoal.depends-on"
# read by core/services/stateful.py
STATEFUL = "shoal.stateful"
# read by core/volumes/writers.py
SHARED_DATA = "shoal.shared-data"
# read by core/volumes/moves/placement.py
ON_DRAIN = "shoal.stateful.on-drain"
# read by core/volumes/leases.py; changing it replaces tasks
FAILOVER = "shoal.stateful.failover"
# read by core/backups/settings.py
BACKUP_SCHEDULE = "shoal.backup.schedule"
BACKUP_REPOSITORY = "shoal.backup.repository"
BACKUP_KEEP = "shoal.backup.keep"
BACKUP_COMMAND = "shoal.backup.command"
BACKUP_CONSISTENCY = "shoal.backup.consistency"
BACKUP_LOAD = "shoal.backup.load"
BACKUP_CHECK = "shoal.backup.check"
BACKUP_REHEARSE = "shoal.backup.rehearse"
RESTORE_LABELS = (BACKUP_LOAD, BACKUP_CHECK, BACKUP_REHEARSE)
BACKUP_LABELS = (BACKUP_SCHEDULE, BACKUP_REPOSITORY, BACKUP_KEEP, BACKUP_COMMAND, BACKUP_CONSISTENCY, *RESTORE_LABELS)
# read by core/backups/subjects.py; the second is a label of the swarm
BACKUP_SKIP = "shoal.backup.skip"
BACKUP_ALL = "shoal.backup.all"
# read by core/services/data_sources.py and core/volumes/homes.py
HOME = "shoal.home"
# read by core/services/port_addresses.py
PORT_ADDRESSES = PORT_ADDRESSES_LABEL
# of scheduled services; read by core/services/cron.py
TIME_ZONE = "shoal.cron.timezone"
MISSED = "shoal.cron.missed"
HISTORY = "shoal.cron.history"
# read by core/scaling/policy.py
AUTOSCALE = "shoal.autoscale"
AUTOSCALE_CPU = "shoal.autoscale.cpu"
AUTOSCALE_MEMORY = "shoal.autoscale.memory"
AUTOSCALE_REQUESTS = "shoal.autoscale.requests"
AUTOSCALE_DOWN_AFTER = "shoal.autoscale.down-after"
AUTOSCALE_IGNORE = "shoal.autoscale.ignore"
AUTOSCALE_LABELS = (
    AUTOSCALE,
    AUTOSCALE_CPU,
    AUTOSCALE_MEMORY,
    AUTOSCALE_REQUESTS,
    AUTOSCALE_DOWN_AFTER,
    AUTOSCALE_IGNORE,
)
# read by core/images/auto_update.py
AUTO_UPDATE = "shoal.update.auto"
# read by core/routes/labels.py; a service's first route, and the removal of its last, replace its tasks
HTTPS = "shoal.https"
HTTPS_PORT = "shoal.https.port"
HTTPS_CERTIFICATE = "shoal.https.certificate"
HTTPS_WAIT = "shoal.https.wait"
HTTPS_CANARY_WEIGHT = "shoal.https.canary-weight"
HTTPS_ALLOW = "shoal.https.allow"
HTTPS_AUTH = "shoal.https.auth"
HTTPS_LOG = "shoal.https.log"
HTTPS_TRAEFIK = "shoal.https.traefik"
# of a service with routes, whose requests may take long
ROUTED_DRAIN = "30s"
BLUE_GREEN = "blue-green"
# the defaults; a test compares them with the reference
DEFAULTS: dict[str, str] = {
    BALANCING: "random",
    INGRESS_POLICY: "cluster",
    DRAIN: "2s",
    PROGRESS_DEADLINE: "10m",
    STRATEGY: "rolling",
    CANARY: "none",
    PROMOTE_AFTER: "never",
    BACKOFF: "none",
    REBALANCE: "off",
    DEPENDS_ON: "none",
    STATEFUL: "auto",
    SHARED_DATA: "false",
    ON_DRAIN: "move",
    FAILOVER: "never",
    BACKUP_SCHEDULE: "none",
    BACKUP_REPOSITORY: "none",
    BACKUP_KEEP: "7d,4w,6m",
    BACKUP_COMMAND: "none",
    BACKUP_CONSISTENCY: "stop",
    BACKUP_LOAD: "none",
    BACKUP_CHECK: "health",
    BACKUP_REHEARSE: "auto",
    BACKUP_SKIP: "none",
    HOME: "none",
    PORT_ADDRESSES: "all",
    PRIVILEGED: "false",
    DEVICES: "none",
    SHM_SIZE: "64m",
    PID_MODE: "private",
    IPC_MODE: "private",
    TIME_ZONE: "UTC",
    MISSED: "skip",
    HISTORY: "none",
    AUTOSCALE: "none",
    AUTOSCALE_CPU: "none",
    AUTOSCALE_MEMORY: "none",
    AUTOSCALE_REQUESTS: "none",
    AUTOSCALE_DOWN_AFTER: "5m",
    AUTOSCALE_IGNORE: "none",
    AUTO_UPDATE: "never",
    HTTPS: "none",
    HTTPS_PORT: "auto",
    HTTPS_CERTIFICATE: "auto",
    HTTPS_WAIT: "30s",
    HTTPS_CANARY_WEIGHT: "auto",
    HTTPS_ALLOW: "all",
    HTTPS_AUTH: "none",
    HTTPS_LOG: "false",
    HTTPS_TRAEFIK: "auto",
}
HTTPS_LABELS = tuple(label for label in DEFAULTS if label.startswith(HTTPS))
# the valid values of labels that take a keyword
CHOICES: dict[str, tuple[str, ...]] = {
    BALANCING: ("random", "source", "prefer-local"),
    INGRESS_POLICY: ("cluster", "local"),
    STRATEGY: ("rolling", BLUE_GREEN),
    MISSED: ("skip", "once"),
    PID_MODE: ("private", "host"),
    IPC_MODE: ("private", "host"),
    REBALANCE: ("off", "auto"),
    ON_DRAIN: ("move", "wait"),
    SHARED_DATA: ("false", "true"),
}
_MAX_PERCENT = 100
# a shorter lease would run out during every election
MIN_LEASE_SECONDS = 5


class Canary(Struct):
    """How many slots an update changes before it waits for promotion: a number, or a percentage."""

    count: int = 0
    percent: int = 0

    def slots_of(self, total: int) -> int:
        """Return the number of slots out of `total`, rounding a percentage up."""
        return self.count or math.ceil(total * self.percent / _MAX_PERCENT)


class Extensions(Struct):
    """The settings in a service's labels. Times are in ns, and 0 if the label is missing and has no default.

    `balancing`: random, source or prefer-local. `ingress_policy`: cluster or local (see model/netstate.py).
    `drain_ns`: the longest time a stopping task may take to finish its connections.
    `progress_deadline_ns`: how long it may take until a slot's new task is running before the update fails.
    `is_blue_green`: an update switches all traffic to its new tasks at once.
    `canary`: the slots to update before waiting; None for all. `promote_after_ns`: promote automatically after this
    long.
    `max_backoff_ns`: restart delays double with each consecutive failure up to this.
    """

    balancing: str
    ingress_policy: str
    drain_ns: int
    progress_deadline_ns: int
    is_blue_green: bool
    canary: Canary | None
    promote_after_ns: int
    max_backoff_ns: int


def is_routed(labels: Mapping[str, str]) -> bool:
    """Whether a service has routes."""
    if HTTPS in labels:
        return not all(map(means_no_route, labels[HTTPS].split(",")))
    return labels.get(HTTPS_TRAEFIK) == "true"


def means_no_route(address: str) -> bool:
    """Whether an item of `shoal.https` turns the route off, as `${DOMAIN:-none}/api` does without the variable."""
    return address.partition("/")[0].strip().lower() in ("none", "false", "off", "no")


def check_labels(labels: Mapping[str, str]) -> None:
    """Check the labels that a user submits. Raises InvalidArgument: an unknown label, or an invalid value.

    Stored labels are only parsed, so that those of a later release stop nothing here.
    """
    for label in sorted(labels):
        if label.startswith(PREFIX) and label not in DEFAULTS:
            raise InvalidArgument(
                f'unknown service label "{label}": labels starting with "{PREFIX}" are reserved for Shoal\'s '
                f"own settings, which are {', '.join(sorted(DEFAULTS))}; remove it"
            )
    if labels.get(STATEFUL, "true") not in ("true", "false"):
        raise InvalidArgument(f'service label {STATEFUL}: "{labels[STATEFUL]}" is invalid: use true or false')
    _choice(labels, ON_DRAIN)
    _choice(labels, SHARED_DATA)
    if labels.get(FAILOVER, "never") != "never" and lease_ns(labels) < MIN_LEASE_SECONDS * SECOND_NS:
        raise InvalidArgument(
            f'service label {FAILOVER}: "{labels[FAILOVER]}" is invalid: use never, or a duration of at least '
            f"{MIN_LEASE_SECONDS}s, such as 60s"
        )
    parse_extensions(labels)


def lease_ns(labels: Mapping[str, str]) -> int:
    """Return how long a task may run without word from a leader; 0 if it needs no lease."""
    try:
        return parse_duration_ns(labels[FAILOVER]) if FAILOVER in labels else 0
    except ValueError:
        return 0


def parse_extensions(labels: Mapping[str, str]) -> Extensions:
    """Parse the labels of a service. Raises InvalidArgument, which names the label and its value."""
    if PROMOTE_AFTER in labels and CANARY not in labels:
        raise InvalidArgument(f"service label {PROMOTE_AFTER} needs {CANARY}: set that as well, or remove this one")
    canary = _canary(labels[CANARY]) if CANARY in labels else None
    is_blue_green = _choice(labels, STRATEGY) == BLUE_GREEN
    if is_blue_green and canary is not None and canary.percent != _MAX_PERCENT:
        raise InvalidArgument(
            f'service label {CANARY}: "{labels[CANARY]}": {STRATEGY}={BLUE_GREEN} switches all traffic at once: '
            f"use {_MAX_PERCENT}% to wait for promotion before that"
        )
    _choice(labels, REBALANCE)
    return Extensions(
        balancing=_choice(labels, BALANCING),
        ingress_policy=_choice(labels, INGRESS_POLICY),
        drain_ns=_duration({DRAIN: ROUTED_DRAIN, **labels} if is_routed(labels) else labels, DRAIN),
        progress_deadline_ns=_duration(labels, PROGRESS_DEADLINE, least_ns=1),
        is_blue_green=is_blue_green,
        canary=canary,
        promote_after_ns=_duration(labels, PROMOTE_AFTER, least_ns=1) if PROMOTE_AFTER in labels else 0,
        max_backoff_ns=_duration(labels, BACKOFF, least_ns=1) if BACKOFF in labels else 0,
    )


def _choice(labels: Mapping[str, str], label: str) -> str:
    value = labels.get(label, DEFAULTS[label])
    if value not in CHOICES[label]:
        raise InvalidArgument(f'service label {label}: "{value}" is invalid: use one of {", ".join(CHOICES[label])}')
    return value


def _duration(labels: Mapping[str, str], label: str, least_ns: int = 0) -> int:
    text = labels.get(label, DEFAULTS[label])
    try:
        duration_ns = parse_duration_ns(text)
    except ValueError:
        duration_ns = -1
    if duration_ns < least_ns:
        longer = " longer than 0" if least_ns else ""
        raise InvalidArgument(f'service label {label}: "{text}" is not a duration{longer}, such as 2s or 500ms')
    return duration_ns


def _canary(text: str) -> Canary:
    number = text.removesuffix("%")
    # plain digits only: int() accepts more than people mean
    value = int(number) if number.isascii() and number.isdecimal() else 0
    is_share = text.endswith("%")
    if value < 1 or (is_share and value > _MAX_PERCENT):
        raise InvalidArgument(
            f'service label {CANARY}: "{text}" is neither a number of tasks (1 or more) nor a percentage (1% to 100%)'
        )
    return Canary(percent=value) if is_share else Canary(count=value)
