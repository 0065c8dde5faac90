"""Flags of `shoal service` for Shoal's own settings, which other clients set as labels."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from shoal.core.services import cron
from shoal.core.services import extensions as names


class LabelFlag(NamedTuple):
    """A flag that sets a label; an empty value removes it.

    `word` is the type shown in help, empty for a switch. `also`: labels that are set and removed together with it.
    `off`: the value of a switch that is turned off.
    """

    flag: str
    label: str
    word: str
    text: str
    also: Mapping[str, str] = {}
    off: str = ""

    @property
    def key(self) -> str:
        """Click's name of the flag."""
        return self.flag.removeprefix("--").replace("-", "_")


LABEL_FLAGS: tuple[LabelFlag, ...] = (
    LabelFlag(
        "--auto-update", names.AUTO_UPDATE, "string", 'Follow the image\'s tag, looking this often (1h, "0 4 * * *")'
    ),
    LabelFlag("--autoscale", names.AUTOSCALE, "range", "Choose the replicas by load (2-10); from 0, sleep when idle"),
    LabelFlag("--autoscale-cpu", names.AUTOSCALE_CPU, "string", "Target for each task: cores or a share (0.5, 70%)"),
    LabelFlag(
        "--autoscale-down-after", names.AUTOSCALE_DOWN_AFTER, "duration", "How long the load must be lower to shrink"
    ),
    LabelFlag("--autoscale-ignore", names.AUTOSCALE_IGNORE, "list", "Paths that neither count nor wake it (/health)"),
    LabelFlag("--autoscale-memory", names.AUTOSCALE_MEMORY, "string", "Target for each task (400m, 70%)"),
    LabelFlag(
        "--autoscale-requests", names.AUTOSCALE_REQUESTS, "number", "Target of simultaneous requests for each task"
    ),
    LabelFlag("--backup-check", names.BACKUP_CHECK, "command", "What a rehearsal checks (health, files, or a command)"),
    LabelFlag(
        "--backup-command", names.BACKUP_COMMAND, "command", "Back up this command's output instead of the files"
    ),
    LabelFlag(
        "--backup-consistency", names.BACKUP_CONSISTENCY, "string", "How files are kept still (stop, pause, live)"
    ),
    LabelFlag("--backup-keep", names.BACKUP_KEEP, "list", "Backups to keep (7d,4w,6m)"),
    LabelFlag("--backup-load", names.BACKUP_LOAD, "command", "Load a dump from standard input into an empty database"),
    LabelFlag("--backup-rehearse", names.BACKUP_REHEARSE, "string", "When to rehearse restores (auto, never, @daily)"),
    LabelFlag("--backup-repository", names.BACKUP_REPOSITORY, "string", "Secret that describes where backups go"),
    LabelFlag("--backup-schedule", names.BACKUP_SCHEDULE, "string", 'Back up at these times ("0 3 * * *", @daily)'),
    LabelFlag("--backup-skip", names.BACKUP_SKIP, "list", "Mounts that need no backup (all, or /cache,/tmp/work)"),
    LabelFlag("--canary", names.CANARY, "number", "Slots to update before waiting for promotion (1, 10%)"),
    LabelFlag(
        "--canary-promote-after",
        names.PROMOTE_AFTER,
        "duration",
        "Promote automatically after this long without failures",
    ),
    LabelFlag("--cron-history", names.HISTORY, "uint", "Number of earlier runs whose tasks and logs to keep"),
    LabelFlag("--cron-missed", names.MISSED, "string", "What to do about missed runs (skip, once)"),
    LabelFlag("--cron-replicas", cron.REPLICAS, "uint", "Number of tasks per run of a replicated service"),
    LabelFlag(
        "--cron-schedule", cron.SCHEDULE, "string", 'Run at these times ("0 2 * * *", @daily)', {cron.ENABLE: "true"}
    ),
    LabelFlag("--cron-skip-running", cron.SKIP_RUNNING, "", "Skip a run while another is in progress"),
    LabelFlag("--cron-timezone", names.TIME_ZONE, "string", "Time zone of the schedule"),
    LabelFlag("--depends-on", names.DEPENDS_ON, "list", "Services to wait for (db,migrate:completed)"),
    LabelFlag("--devices", names.DEVICES, "list", "Devices of the node (/dev/fuse,/dev/sdb:/dev/disk:r)"),
    LabelFlag("--drain", names.DRAIN, "duration", "Time to finish requests before a task gets its stop signal"),
    LabelFlag("--failover", names.FAILOVER, "duration", "On shared storage: replace a lost task after this time"),
    LabelFlag("--home", names.HOME, "string", "Id or host name of the node that has the service's data"),
    LabelFlag("--https", names.HTTPS, "list", "Host names, with or without a path, to answer for (example.com/api)"),
    LabelFlag("--https-allow", names.HTTPS_ALLOW, "list", "Subnets of the only clients that the routes let in"),
    LabelFlag("--https-auth", names.HTTPS_AUTH, "string", "Ask for a password from a secret's lines (secret:NAME)"),
    LabelFlag("--https-canary-weight", names.HTTPS_CANARY_WEIGHT, "number", "Share of requests for canaries (5%)"),
    LabelFlag(
        "--https-certificate",
        names.HTTPS_CERTIFICATE,
        "string",
        "Source of the certificates (acme, internal, secret:NAME)",
    ),
    LabelFlag("--https-log", names.HTTPS_LOG, "", "Write the routes' requests to each node's access log"),
    LabelFlag("--https-port", names.HTTPS_PORT, "list", "Port of the tasks (8000, or 8000,admin.example.com=9000)"),
    LabelFlag("--https-traefik", names.HTTPS_TRAEFIK, "", "Make routes of its labels for Traefik", off="false"),
    LabelFlag("--https-wait", names.HTTPS_WAIT, "duration", "How long a request waits for a task"),
    LabelFlag(
        "--ingress-policy",
        names.INGRESS_POLICY,
        "string",
        "Which nodes' tasks answer on a node's published ports (cluster, local)",
    ),
    LabelFlag("--ipc-mode", names.IPC_MODE, "string", "IPC namespace (private, host)"),
    LabelFlag("--lb", names.BALANCING, "string", "Load balancing (random, source, prefer-local)"),
    LabelFlag("--on-drain", names.ON_DRAIN, "string", "What a stateful task does on a drained node (move, wait)"),
    LabelFlag("--pid-mode", names.PID_MODE, "string", "PID namespace (private, host)"),
    LabelFlag("--port-addresses", names.PORT_ADDRESSES, "list", "Limit published ports to addresses (127.0.0.1:8080)"),
    LabelFlag("--privileged", names.PRIVILEGED, "", "Give the containers full access to their node"),
    LabelFlag("--progress-deadline", names.PROGRESS_DEADLINE, "duration", "Time limit for a new task to start"),
    LabelFlag("--rebalance", names.REBALANCE, "string", "Move tasks to nodes that run fewer (off, auto)"),
    LabelFlag(
        "--restart-backoff", names.BACKOFF, "duration", "Double the restart delay after each failure, up to this"
    ),
    LabelFlag("--update-strategy", names.STRATEGY, "string", "How to switch to new tasks (rolling, blue-green)"),
    LabelFlag("--shared-data", names.SHARED_DATA, "", "Let a similar service write to the same volumes"),
    LabelFlag("--shm-size", names.SHM_SIZE, "bytes", "Size of /dev/shm"),
    LabelFlag("--stateful", names.STATEFUL, "", "Wait for the node that has a task's data", off="false"),
)
# the labels of the swarm that hold its defaults and rules for services, by Click's names of their flags
SWARM_LABELS = {
    "acme_ca": "shoal.acme.ca",
    "acme_directory": "shoal.acme.directory",
    "acme_email": "shoal.acme.email",
    "traefik_labels": "shoal.traefik-labels",
    "trusted_proxies": "shoal.trusted-proxies",
    "allow": "shoal.allow",
    "stateful_by_default": "shoal.stateful",
    "encrypt_networks": "shoal.encrypt-networks",
    "failover_delay": "shoal.failover-delay",
    "backup_all": names.BACKUP_ALL,
    "backup_keep": names.BACKUP_KEEP,
    "backup_repository": names.BACKUP_REPOSITORY,
    "backup_schedule": names.BACKUP_SCHEDULE,
    "notify": "shoal.notify",
    "notify_after": "shoal.notify.after",
    "notify_heartbeat": "shoal.notify.heartbeat",
    "notify_heartbeat_interval": "shoal.notify.heartbeat-interval",
    "notify_logs": "shoal.notify.logs",
}


def set_labels(labels: Mapping[str, str], given: Mapping[str, Any]) -> dict[str, str]:
    """Apply the flags to labels: set given values, remove labels whose flag is empty or switched off."""
    # the other labels for scaling mean nothing without the range
    gone = names.AUTOSCALE_LABELS if given.get("autoscale") == "" else ()
    changed = {label: value for label, value in labels.items() if label not in gone}
    for each in LABEL_FLAGS:
        value = given.get(each.key)
        if value is None:
            continue
        text = ("true" if value else each.off) if isinstance(value, bool) else str(value)
        for label, wanted in {each.label: text, **each.also}.items():
            if text:
                changed[label] = wanted
            else:
                changed.pop(label, None)
    return changed
