"""/etc/resolv.conf of containers: the configured name servers, or those that Docker would use.

A host's file often lists only a resolver on the host itself: systemd-resolved listens on 127.0.0.53, which no container
can reach. Its upstream servers are in another file. If containers can reach none of them, Docker's defaults apply.
"""

from __future__ import annotations

import ipaddress
from pathlib import Path

from shoal.model.base import Struct
from shoal.model.containers.container import HOST_NETWORK, ContainerConfig
from shoal.model.containers.spec import DNSConfig

HOST_FILE = Path("/etc/resolv.conf")
SYSTEMD_RESOLVED_FILE = Path("/run/systemd/resolve/resolv.conf")
PUBLIC_SERVERS = ("8.8.8.8", "8.8.4.4")


class HostFiles(Struct):
    """Contents of the host's resolv.conf, and of the file with the upstream servers of systemd-resolved."""

    own: str = ""
    uplink: str = ""


def read_host_files() -> HostFiles:
    """Read both files; a missing one counts as empty."""
    return HostFiles(own=_read(HOST_FILE), uplink=_read(SYSTEMD_RESOLVED_FILE))


def resolv_conf_of(config: ContainerConfig, host: HostFiles, defaults: DNSConfig | None = None) -> str:
    """Return a container's /etc/resolv.conf.

    A container with a resolver in its own namespace asks that one; `ndots:0` makes it try a name as given before adding
    search domains. A container on the host's network can reach the host's servers and gets the host's file.

    Args:
        config: the container.
        host: the host's files.
        defaults: the daemon's settings, for containers without settings of their own.
    """
    defaults = defaults or DNSConfig()
    on_host = config.network_namespace == HOST_NETWORK
    known = _parse(host.own)
    if not on_host and host.uplink and not any(map(_is_reachable, known.nameservers)):
        known = _parse(host.uplink)
    asked_servers = config.dns_nameservers or defaults.nameservers
    if config.resolver_address:
        servers: tuple[str, ...] = (config.resolver_address,)
    elif asked_servers:
        servers = asked_servers
    elif on_host:
        servers = known.nameservers
    else:
        servers = tuple(filter(_is_reachable, known.nameservers)) or PUBLIC_SERVERS
    search = config.dns_search or defaults.search or known.search
    options = config.dns_options or defaults.options
    options = options or known.options
    if config.resolver_address and not any(option.startswith("ndots:") for option in options):
        options = (*options, "ndots:0")
    lines = [f"nameserver {server}" for server in servers]
    lines += [f"search {' '.join(search)}"] if search and search != (".",) else []
    lines += [f"options {' '.join(options)}"] if options else []
    return "\n".join(lines) + "\n"


def _parse(text: str) -> DNSConfig:
    """Parse resolv.conf like the C library: the last search line wins, and options accumulate."""
    servers: list[str] = []
    options: list[str] = []
    search: tuple[str, ...] = ()
    for line in text.splitlines():
        keyword, *values = line.split() or [""]
        if keyword == "nameserver" and values:
            servers.append(values[0])
        elif keyword in ("search", "domain"):
            search = tuple(values)
        elif keyword == "options":
            options += values
    return DNSConfig(nameservers=tuple(servers), search=search, options=tuple(options))


def _is_reachable(server: str) -> bool:
    """Whether a container can reach a server: it has IPv4 only, and its loopback isn't the host's."""
    try:
        address = ipaddress.ip_address(server)
    except ValueError:
        return False
    return address.version == 4 and not address.is_loopback


def _read(path: Path) -> str:
    try:
        return path.read_text("utf-8", "replace")
    except OSError:
        return ""
