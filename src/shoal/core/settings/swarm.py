"""The settings of the swarm. An empty value removes one."""

from __future__ import annotations

import contextlib
import ipaddress
from collections.abc import Mapping

from shoal.core.settings import values
from shoal.core.settings.setting import Setting, Table
from shoal.core.settings.values import duration_ns, matching, switch

SWARM = Table("swarm", unset_texts=("",))
LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
_PEM = r"(\s*-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----)+\s*"
_NO_ADDRESS = "the address is a password: put it into a secret (shoal secret create NAME -), and give its name here"
_NO_FORMAT = "{} is invalid: use FORMAT:SECRET with one of json, slack, ntfy, apprise"


def _receiver(text: str) -> tuple[str, str]:
    matching("[^/]*", _NO_ADDRESS)(text)
    matching("((json|slack|ntfy|apprise):)?[^:]+", _NO_FORMAT)(text)
    format_, _, name = text.rpartition(":")
    return format_ or "json", name


def _host_address(text: str) -> str:
    with contextlib.suppress(ValueError):
        address = ipaddress.ip_address(text)
        is_special = address.is_loopback or address.is_multicast or address.is_unspecified or address.is_link_local
        if not is_special and not address.is_reserved and "%" not in text:
            return str(address)
    raise ValueError(f'"{text}" is not the address of a host: give one such as 192.0.2.10, without a prefix length')


def _port(text: str) -> int:
    if not (text.isascii() and text.isdecimal() and len(text) < 6 and 0 < int(text) < 1 << 16) or int(text) in (
        80,
        443,
    ):
        raise ValueError(f'"{text}" is no port for the API: give one such as 2376, or none to close it')
    return int(text)


# fmt: off
ALLOW = Setting(SWARM, "shoal.allow", values.words, "none", "--allow string",
    "Host access that services may have (privileged,devices,host-pid,host-ipc)", unset=())
ENCRYPT_NETWORKS = Setting(SWARM, "shoal.encrypt-networks", switch, "false", "--encrypt-networks",
    "Encrypt the routing mesh and every overlay network")
EXPECTED_NODES = Setting(SWARM, "shoal.expected-nodes", values.words, "none", "",
    "Ids that joining nodes may ask for; set by shoal migrate prepare", unset=())
STATEFUL_BY_DEFAULT: Setting[bool | None] = Setting(SWARM, "shoal.stateful", switch, "auto", "--stateful-by-default",
    "Let tasks that own a volume wait for its node (auto: true)", unset=None)
FAILOVER_DELAY: Setting[int | None] = Setting(SWARM, "shoal.failover-delay", duration_ns(), "auto",
    "--failover-delay duration", "How long tasks wait for a node that is down (auto: 20s with data, else 15s, "
    "but 0s if their service has no other task that serves and is no job)", unset=None)
ADDRESS = Setting(SWARM, "shoal.address", _host_address, "none", "--address ip",
    "Floating address, which one healthy node holds", unset="")
ADDRESS_JOB = Setting(SWARM, "shoal.address.job", str, "none", "--address-job string",
    "Job that tells a provider or DNS which node is the holder", unset="")
API_PORT = Setting(SWARM, "shoal.api-port", _port, "none", "--api-port port",
    "Port on which managers serve the API to tokens (usually 2376)", unset=0)
BACKUP_ALL = Setting(SWARM, "shoal.backup.all", switch, "auto", "--backup-all",
    "Let the swarm's repository cover all data that doesn't opt out (auto: true)", unset=True, lazy=True)
SWARM_REPOSITORY = Setting(SWARM, "shoal.backup.repository", str, "none", "--backup-repository string",
    "Secret that describes where backups of the swarm's state and all data go", unset="")
SWARM_SCHEDULE = Setting(SWARM, "shoal.backup.schedule", str, "none", "--backup-schedule string",
    'Back up at these times instead of 03:00 UTC ("30 1 * * *", @hourly)', unset="")
SWARM_KEEP = Setting(SWARM, "shoal.backup.keep", values.retention, "7d,4w,6m", "--backup-keep list",
    "Backups to keep, unless a service says otherwise", lazy=True)
STANDBY: Setting[bool | None] = Setting(SWARM, "shoal.standby", switch, "auto", "--standby",
    "Keep a copy of all data on a second node, seconds old (auto: only with --standby-failover)", unset=None)
STANDBY_FAILOVER = Setting(SWARM, "shoal.standby.failover", duration_ns("10s", "1h"), "never",
    "--standby-failover duration", "Fail a lost node over to its standby copies after this time", unset=0)
NOTIFY = Setting(SWARM, "shoal.notify", _receiver, "none", "--notify string",
    "Where alerts go: json:, slack:, ntfy: or apprise:, and a secret with the URL", unset=("", ""))
NOTIFY_AFTER = Setting(SWARM, "shoal.notify.after", duration_ns("1s", "24h"), "1m", "--notify-after duration",
    "How long a node or tasks may be missing before a notification")
NOTIFY_LOGS = Setting(SWARM, "shoal.notify.logs", switch, "false", "--notify-logs",
    "Add the last lines of a failed task's log to notifications; they may hold secrets")
HEARTBEAT = Setting(SWARM, "shoal.notify.heartbeat", matching("[^/]*", _NO_ADDRESS), "none",
    "--notify-heartbeat string", "Secret with a URL to call regularly while the swarm works", unset="")
HEARTBEAT_INTERVAL = Setting(SWARM, "shoal.notify.heartbeat-interval", duration_ns("1s", "24h"), "1m",
    "--notify-heartbeat-interval duration", "Time between the calls of the heartbeat")
ACME_EMAIL = Setting(SWARM, "shoal.acme.email", matching(r"[\w.+=-]+@[A-Za-z0-9.-]+", "{} is not an email address"),
    "none", "--acme-email string", "Contact address of the swarm's account at the ACME server", unset="")
ACME_DIRECTORY = Setting(SWARM, "shoal.acme.directory",
    matching(r"https://[\w.:\[\]-]+(/[!-~]*)?", "{} is not a URL that begins with https://"), LETS_ENCRYPT,
    "--acme-directory url", "ACME server for the certificates of routes")
ACME_ROOTS = Setting(SWARM, "shoal.acme.ca",
    matching(_PEM, "it must have certificates in PEM format, and nothing else"), "none", "--acme-ca file",
    "Root certificate of a private ACME server, PEM", unset="")
ACME_DNS = Setting(SWARM, "shoal.acme.dns",
    matching(r"\w+:[A-Za-z0-9][\w.-]{0,63}", "it is invalid: use PROVIDER:SECRET, such as cloudflare:dns_token"),
    "none", "--acme-dns string", "DNS provider for wildcards and private hosts, and its secret (PROVIDER:SECRET)",
    unset="")
TRUSTED_PROXIES = Setting(SWARM, "shoal.trusted-proxies", values.subnets, "none", "--trusted-proxies list",
    "Subnets of proxies whose forwarded headers routes believe", unset=())
TRAEFIK_LABELS = Setting(SWARM, "shoal.traefik-labels", switch, "false", "--traefik-labels",
    "Make routes of the labels that services have for Traefik")
# fmt: on


def has_standby_copies(labels: Mapping[str, str]) -> bool:
    chosen = STANDBY.of(labels)
    return bool(STANDBY_FAILOVER.of(labels)) if chosen is None else chosen
