"""The settings of a service."""

from __future__ import annotations

from shoal.core.settings import values
from shoal.core.settings.setting import PREFIX, Labels, Setting, Table
from shoal.core.settings.values import choice, duration_ns, matching, number, switch
from shoal.errors import InvalidArgument
from shoal.language.port_addresses import parse_port_addresses
from shoal.language.values import parse_bytes
from shoal.lib.units import SECOND_NS

SERVICE = Table("service")
BLUE_GREEN = "blue-green"
_REFERENCE = r"secret:[A-Za-z0-9][\w.-]{0,63}"


def _addresses(text: str) -> tuple[str, ...]:
    # `${DOMAIN:-none}/api` is no route without the variable
    off = ("none", "false", "off", "no")
    return tuple(each for each in values.items_of(text) if each.partition("/")[0].strip().lower() not in off)


# fmt: off
# networking
BALANCING = Setting(SERVICE, "shoal.lb", choice("random", "source", "prefer-local"), "random", "--lb string",
    "Load balancing (random, source, prefer-local)")
INGRESS_POLICY = Setting(SERVICE, "shoal.ingress.policy", choice("cluster", "local"), "cluster",
    "--ingress-policy string", "Which nodes' tasks answer on a node's published ports (cluster, local)")
PORT_ADDRESSES = Setting(SERVICE, "shoal.port-addresses", parse_port_addresses, "all", "--port-addresses list",
    "Limit published ports to addresses (127.0.0.1:8080)", unset={}, replaces_tasks="for ports in host mode")

# updates and restarts
DRAIN: Setting[int | None] = Setting(SERVICE, "shoal.drain", duration_ns(), "auto", "--drain duration",
    "Time to finish requests before a task gets its stop signal", unset=None)
PROGRESS_DEADLINE = Setting(SERVICE, "shoal.update.progress-deadline", duration_ns("1ns"), "10m",
    "--progress-deadline duration", "Time limit for a new task to start")
STRATEGY = Setting(SERVICE, "shoal.update.strategy", choice("rolling", BLUE_GREEN), "rolling",
    "--update-strategy string", "How to switch to new tasks (rolling, blue-green)")
CANARY: Setting[values.Canary | None] = Setting(SERVICE, "shoal.update.canary", values.canary, "none",
    "--canary number", "Slots to update before waiting for promotion (1, 10%)", unset=None)
PROMOTE_AFTER = Setting(SERVICE, "shoal.update.canary.promote-after", duration_ns("1ns"), "never",
    "--canary-promote-after duration", "Promote automatically after this long without failures", unset=0, needs=CANARY)
AUTO_UPDATE = Setting(SERVICE, "shoal.update.auto", str.strip, "never", "--auto-update string",
    'Follow the image\'s tag, looking this often (1h, "0 4 * * *")', unset="never", stores_default=True)
BACKOFF = Setting(SERVICE, "shoal.restart.backoff", duration_ns("1ns"), "none", "--restart-backoff duration",
    "Double the restart delay after each failure, up to this", unset=0)
REBALANCE = Setting(SERVICE, "shoal.rebalance", choice("off", "auto"), "off", "--rebalance string",
    "Move tasks to nodes that run fewer (off, auto)")
DEPENDS_ON = Setting(SERVICE, "shoal.depends-on", values.dependencies, "none", "--depends-on list",
    "Services to wait for (db,migrate:completed)", unset=())
PREVIEW = Setting(SERVICE, "shoal.preview", switch, "false", "--preview",
    "Its failures are only risks, and alarm nobody", unset=False)
ONE_OFF = Setting(SERVICE, "shoal.one-off", choice("attached", "detached"), "no", "",
    "Set by `service run`: remove the service once its client is gone, or its task has ended", unset="")

# access to the host
PRIVILEGED = Setting(SERVICE, "shoal.privileged", switch, "false", "--privileged",
    "Give the containers full access to their node", replaces_tasks=True)
DEVICES = Setting(SERVICE, "shoal.devices", values.devices, "none", "--devices list",
    "Devices of the node (/dev/fuse,/dev/sdb:/dev/disk:r)", unset=((), ()), replaces_tasks=True)
SHM_SIZE = Setting(SERVICE, "shoal.shm-size", parse_bytes, "64m", "--shm-size bytes", "Size of /dev/shm",
    replaces_tasks=True)
PID_MODE = Setting(SERVICE, "shoal.pid-mode", choice("private", "host"), "private", "--pid-mode string",
    "PID namespace (private, host)", replaces_tasks=True)
IPC_MODE = Setting(SERVICE, "shoal.ipc-mode", choice("private", "host"), "private", "--ipc-mode string",
    "IPC namespace (private, host)", replaces_tasks=True)

# volumes; a lease of less than 5s would run out during every election
STATEFUL: Setting[bool | None] = Setting(SERVICE, "shoal.stateful", switch, "auto", "--stateful",
    "Wait for the node that has a task's data", unset=None)
ON_DRAIN = Setting(SERVICE, "shoal.stateful.on-drain", choice("move", "wait"), "move", "--on-drain string",
    "What a stateful task does on a drained node (move, wait)")
FAILOVER = Setting(SERVICE, "shoal.stateful.failover", duration_ns("5s"), "never", "--failover duration",
    "On shared storage: replace a lost task after this time", unset=0, stores_default=True,
    replaces_tasks=True)
# beside `FAILOVER`, with the same value, if nobody has asked for the lease (core/data/volumes/shared/)
DEFAULT_LEASE_LABEL = "io.shoal.default-lease"
# the service has `STATEFUL` whenever its spec says nothing else, because it writes to a file server
DEFAULT_WAIT_LABEL = "io.shoal.default-wait"
KIND = Setting(SERVICE, "shoal.kind", choice("server", "once"), "auto", "--kind string",
    "Whether it is a server, or runs once (auto: judge by its settings and its past)", unset="")
SHARED_DATA = Setting(SERVICE, "shoal.shared-data", switch, "false", "--shared-data",
    "Let a similar service write to the same volumes")
REPLACEABLE = Setting(SERVICE, "shoal.replaceable", values.mounts, "none", "",
    "Mounts that may be emptied or replaced at any time (all, or /cache,/spool)", unset=(),
    replaces_tasks=True)
VOLUME_KIND = Setting(SERVICE, "shoal.volume-kind", values.volume_kinds, "none", "",
    "What its mounts hold: files, database or other, for all or for each (uploads=files,/data=other)", unset=())
HOME = Setting(SERVICE, "shoal.home", str, "none", "--home string",
    "Id or host name of the node that has the service's data", unset="")
OWN_FOLDERS = Setting(SERVICE, "shoal.own-folders", values.mounts, "none", "",
    "Folders that no program of the host uses, so that Shoal may copy and move them (all, or /uploads)", unset=())

# members
QUORUM = Setting(SERVICE, "shoal.quorum", switch, "false", "--quorum",
    "The replicas form a quorum: keep them on different nodes, and never stop their majority")
REPLACE_AFTER = Setting(SERVICE, "shoal.quorum.replace-after", duration_ns("1s"), "never", "--replace-after duration",
    "Rebuild a member on a spare node once its own has been down this long", unset=0, needs=QUORUM)
READY = Setting(SERVICE, "shoal.ready", values.command, "none", "--ready-cmd string",
    "A task gets traffic only while this command succeeds in it", unset="", replaces_tasks=True)
PRIMARY = Setting(SERVICE, "shoal.primary", values.command, "none", "--primary-cmd string",
    "The service's name leads to the one task in which this command succeeds", unset="", replaces_tasks=True)

# backups
BACKUP_REPOSITORY = Setting(SERVICE, "shoal.backup.repository", str, "none", "--backup-repository string",
    "Secret that describes where backups go", unset="")
BACKUP_SCHEDULE = Setting(SERVICE, "shoal.backup.schedule", str, "none", "--backup-schedule string",
    'Back up at these times ("0 3 * * *", @daily)', unset="")
BACKUP_KEEP = Setting(SERVICE, "shoal.backup.keep", values.retention, "7d,4w,6m", "--backup-keep list",
    "Backups to keep (7d,4w,6m)")
BACKUP_COMMAND = Setting(SERVICE, "shoal.backup.command", values.command, "none", "--backup-command command",
    "Back up this command's output instead of the files", unset="")
BACKUP_CONSISTENCY = Setting(SERVICE, "shoal.backup.consistency", choice("stop", "pause", "live"), "auto",
    "--backup-consistency string", "How files are kept still (stop, pause, live; auto: by their kind)", unset="")
BACKUP_LOAD = Setting(SERVICE, "shoal.backup.load", values.command, "none", "--backup-load command",
    "Load a dump from standard input into an empty database", unset="", stores_default=True, needs=BACKUP_COMMAND)
BACKUP_CHECK = Setting(SERVICE, "shoal.backup.check", values.command, "health", "--backup-check command",
    "What a rehearsal checks (health, files, or a command)")
BACKUP_REHEARSE = Setting(SERVICE, "shoal.backup.rehearse", str, "auto", "--backup-rehearse string",
    "When to rehearse restores (auto, never, @daily)")
BACKUP_EXTERNAL = Setting(SERVICE, "shoal.backup.external", values.command, "none", "--backup-external string",
    "It saves and restores its own data; this command prints up to when", unset="", replaces_tasks=True)
BACKUP_SKIP = Setting(SERVICE, "shoal.backup.skip", values.words, "none", "--backup-skip list",
    "Mounts that need no backup (all, or /cache,/tmp/work)", unset=())

# schedules
SCHEDULE = Setting(SERVICE, "shoal.schedule", str.strip, "none", "--schedule string",
    'Run the command once at each of these times ("0 2 * * *", @daily)', unset="")
# these four are those of swarm-cronjob
CRON_ENABLE = Setting(SERVICE, "swarm.cronjob.enable", values.go_switch, "false", "",
    "Run on a schedule; set by --cron-schedule", lazy=True)
CRON_SCHEDULE = Setting(SERVICE, "swarm.cronjob.schedule", str.strip, "none", "--cron-schedule string",
    'Run at these times ("0 2 * * *", @daily)', unset="", stores_default=True)
CRON_SKIP_RUNNING = Setting(SERVICE, "swarm.cronjob.skip-running", values.go_switch, "false", "--cron-skip-running",
    "Skip a run while another is in progress", lazy=True)
CRON_REPLICAS = Setting(SERVICE, "swarm.cronjob.replicas", number(r"\d{1,18}", "a number"), "1", "--cron-replicas uint",
    "Number of tasks per run of a replicated service", lazy=True)
TIME_ZONE = Setting(SERVICE, "shoal.cron.timezone", str, "UTC", "--cron-timezone string", "Time zone of the schedule")
MISSED = Setting(SERVICE, "shoal.cron.missed", choice("skip", "once"), "skip", "--cron-missed string",
    "What to do about missed runs (skip, once)", lazy=True)
HISTORY: Setting[int | None] = Setting(SERVICE, "shoal.cron.history",
    number(r"100|0?\d?\d", "a number of runs from 0 to 100"), "none", "--cron-history uint",
    "Number of earlier runs whose tasks and logs to keep", unset=None)

# scaling
AUTOSCALE = Setting(SERVICE, "shoal.autoscale", str, "none", "--autoscale range",
    "Choose the replicas by load (2-10); from 0, sleep when idle", unset="")
AUTOSCALE_CPU = Setting(SERVICE, "shoal.autoscale.cpu", str, "none", "--autoscale-cpu string",
    "Target for each task: cores or a share (0.5, 70%)", unset="", needs=AUTOSCALE)
AUTOSCALE_MEMORY = Setting(SERVICE, "shoal.autoscale.memory", str, "none", "--autoscale-memory string",
    "Target for each task (400m, 70%)", unset="", needs=AUTOSCALE)
AUTOSCALE_REQUESTS = Setting(SERVICE, "shoal.autoscale.requests", str, "none", "--autoscale-requests number",
    "Target of simultaneous requests for each task", unset="", needs=AUTOSCALE)
AUTOSCALE_DOWN_AFTER = Setting(SERVICE, "shoal.autoscale.down-after", duration_ns("10s", "168h"), "5m",
    "--autoscale-down-after duration", "How long the load must be lower to shrink", needs=AUTOSCALE)
AUTOSCALE_IGNORE = Setting(SERVICE, "shoal.autoscale.ignore", values.paths, "none", "--autoscale-ignore list",
    "Paths that neither count nor wake it (/health)", unset=(), needs=AUTOSCALE)

# routes
HTTPS = Setting(SERVICE, "shoal.https", _addresses, "none", "--https list",
    "Host names, with or without a path, to answer for (example.com/api)",
    replaces_tasks="for the first route and the last")
HTTPS_PORT = Setting(SERVICE, "shoal.https.port", values.items_of, "auto", "--https-port list",
    "Port of the tasks (8000, or 8000,admin.example.com=9000)", unset=[])
HTTPS_CERTIFICATE = Setting(SERVICE, "shoal.https.certificate",
    matching(f"auto|acme|acme-dns|internal|{_REFERENCE}", "{} is invalid: use acme, acme-dns, internal or secret:NAME"),
    "auto", "--https-certificate string", "Source of the certificates (acme, acme-dns, internal, secret:NAME)",
    lazy=True)
HTTPS_WAIT = Setting(SERVICE, "shoal.https.wait", duration_ns("0s", "10m"), "30s", "--https-wait duration",
    "How long a request waits for a task", lazy=True)
HTTPS_CANARY_WEIGHT: Setting[int | None] = Setting(SERVICE, "shoal.https.canary-weight",
    number(r"(100|\d?\d)%?", "a percentage from 0% to 100%"), "auto", "--https-canary-weight number",
    "Share of requests for canaries (5%)", unset=None, lazy=True)
HTTPS_ALLOW: Setting[tuple[str, ...] | None] = Setting(SERVICE, "shoal.https.allow", values.subnets, "all",
    "--https-allow list", "Subnets of the only clients that the routes let in", unset=None, lazy=True)
HTTPS_AUTH = Setting(SERVICE, "shoal.https.auth",
    matching(_REFERENCE, "it is invalid: use secret:NAME, with lines of USER:PASSWORD in it"), "none",
    "--https-auth string", "Ask for a password from a secret's lines (secret:NAME)", unset="", lazy=True)
HTTPS_LOG = Setting(SERVICE, "shoal.https.log", switch, "false", "--https-log",
    "Write the routes' requests to each node's access log", lazy=True)
ERROR_SHARE = Setting(SERVICE, "shoal.https.error-share",
    number(r"(50|[1-4]\d|[1-9])%?", "a percentage from 1% to 50%"),
    "5%", "--https-error-share number", "Share of failed requests that is a failure if it lasts")
HTTPS_TRAEFIK: Setting[bool | None] = Setting(SERVICE, "shoal.https.traefik", switch, "auto", "--https-traefik",
    "Make routes of its labels for Traefik", unset=None)
HTTPS_PROTOCOL = Setting(SERVICE, "shoal.https.protocol", choice("http", "h2c", "https"), "http",
    "--https-protocol string", "What the tasks speak (http, h2c for gRPC, https)", unset="http")
HTTPS_REDIRECT = Setting(SERVICE, "shoal.https.redirect", values.items_of, "none", "--https-redirect list",
    "Names or paths that redirect to others (www.example.com=example.com)", unset=[])
HTTPS_STRIP_PREFIX = Setting(SERVICE, "shoal.https.strip-prefix", switch, "false", "--https-strip-prefix",
    "Remove the route's path from requests", unset=False)
HTTPS_REQUEST_HEADER = Setting(SERVICE, "shoal.https.request-header.NAME", str, "", "--https-request-header list",
    "Set a header of requests (NAME=VALUE), remove it (NAME=), or leave it alone again (NAME)")
HTTPS_RESPONSE_HEADER = Setting(SERVICE, "shoal.https.response-header.NAME", str, "", "--https-response-header list",
    "Set a header of responses (NAME=VALUE), remove it (NAME=), or leave it alone again (NAME)")
HTTPS_HSTS = Setting(SERVICE, "shoal.https.hsts", values.hsts, "false", "--https-hsts string",
    "Tell browsers to use only HTTPS (true for a year, or 30d,subdomains,preload)", unset="")
HTTPS_COMPRESS = Setting(SERVICE, "shoal.https.compress", switch, "false", "--https-compress",
    "Compress text responses with gzip", unset=False)
HTTPS_STICKY = Setting(SERVICE, "shoal.https.sticky", switch, "false", "--https-sticky",
    "Keep each browser with one task, by a cookie", unset=False)
HTTPS_FORWARD_AUTH = Setting(SERVICE, "shoal.https.forward-auth", str, "none", "--https-forward-auth string",
    "Service that must approve each request (SERVICE:PORT/PATH)", unset="")
HTTPS_IDENTITY_HEADERS = Setting(SERVICE, "shoal.https.forward-auth.headers", values.words, "auto",
    "--https-forward-auth-headers list", "Headers of its approval that tasks get (auto: the usual identity headers)",
    unset=(), needs=HTTPS_FORWARD_AUTH)
HTTPS_RATE_LIMIT: Setting[tuple[int, int] | None] = Setting(SERVICE, "shoal.https.rate-limit", values.rate, "none",
    "--https-rate-limit string", "Requests that one client may send to each node (100/10s)", unset=None)
HTTPS_MAX_BODY = Setting(SERVICE, "shoal.https.max-body", parse_bytes, "none", "--https-max-body bytes",
    "Largest body of a request (10m)", unset=0)
HTTPS_CHECK = Setting(SERVICE, "shoal.https.check",
    matching(r"false|/[\w.~%!$&'()*+,;=:@/?-]{0,500}", "{} is invalid: use a path such as /up, or false"), "true",
    "--https-check string", "Path that a deployment requests before its verdict (true: the route's own; false)",
    unset="")
HTTPS_MAINTENANCE = Setting(SERVICE, "shoal.https.maintenance",
    matching(r"true|config:[A-Za-z0-9][\w.-]{0,63}", "{} is invalid: use true, false or config:NAME"), "false",
    "--https-maintenance string", "Answer with a maintenance page (true, false, config:NAME)", unset="")
# fmt: on

BACKUP_SETTINGS = [
    each for label, each in SERVICE.items() if ".backup." in label and each not in (BACKUP_SKIP, BACKUP_EXTERNAL)
]


def is_routed(labels: Labels) -> bool:
    if not labels or not (HTTPS.is_set(labels) or HTTPS_TRAEFIK.is_set(labels)):
        return False
    return bool(HTTPS.of(labels) if HTTPS.is_set(labels) else HTTPS_TRAEFIK.of(labels))


def drain_time_ns(labels: Labels) -> int:
    """Return how long a stopping task may take to finish its connections. Requests to routes may take long."""
    given_ns = DRAIN.of(labels)
    return (30 if is_routed(labels) else 2) * SECOND_NS if given_ns is None else given_ns


def has_default_lease(labels: Labels) -> bool:
    return FAILOVER.is_set(labels) and labels.get(DEFAULT_LEASE_LABEL) == FAILOVER.text(labels)


def waits_for_host(labels: Labels) -> bool:
    """Whether the labels keep a task on shared storage from failing over. A lease goes before that."""
    return STATEFUL.of(labels) is True and not FAILOVER.of(labels)


def has_shared_folders(labels: Labels) -> bool:
    """Whoever asks for a lease says that the service's folders and volumes with options are on shared storage."""
    return bool(FAILOVER.of(labels)) and not has_default_lease(labels)


def check_labels(labels: Labels) -> None:
    """Check the labels that a user submits; stored ones may be of a later version. Raises InvalidArgument."""
    for label in sorted(labels):
        if label.startswith(PREFIX) and SERVICE.find(label) is None:
            from difflib import get_close_matches

            near = get_close_matches(label, SERVICE, n=1, cutoff=0.8)
            reserved = f'labels starting with "{PREFIX}" are reserved for Shoal\'s own settings; rename or remove it'
            raise InvalidArgument(
                f'unknown service label "{label}": {f"did you mean {near[0]}?" if near else reserved}'
            )
    SERVICE.check(labels)
    if STRATEGY.of(labels) == BLUE_GREEN and CANARY.of(labels) not in (None, values.Canary(percent=100)):
        raise CANARY.refusal(
            f'"{CANARY.text(labels)}": {STRATEGY}={BLUE_GREEN} switches all traffic at once: '
            "use 100% to wait for promotion before that"
        )


def has_schedule(labels: Labels) -> bool:
    """Whether a service has one, even if it is switched off."""
    return SCHEDULE.is_set(labels) or (CRON_ENABLE.is_set(labels) and CRON_SCHEDULE.is_set(labels))
