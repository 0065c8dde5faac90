"""Tells a BuildKit that the daemon starts what the daemon knows about registries, in `buildkitd.toml`. Pure."""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Iterable, Mapping
from urllib.parse import urlsplit

from shoal.language.image_reference import DEFAULT_REGISTRY

_HUB_HOST = "registry-1.docker.io"
_DEFAULT_PORTS = {"http": 80, "https": 443, "socks5": 1080, "socks5h": 1080}


def buildkit_settings(mirrors: Iterable[str], insecure: Iterable[str], certificates: Mapping[str, str]) -> str:
    """Return the text of `buildkitd.toml`; empty if there is nothing to say.

    Args:
        mirrors: URLs of Docker Hub's mirrors.
        insecure: registries and mirrors, as `host[:port]`, that may use plain HTTP or any certificate.
        certificates: the directories of certs.d as the builder sees them, by their names.
    """
    hosts: dict[str, dict[str, bool | list[str]]] = {}
    listed = []
    for mirror in map(urlsplit, mirrors):
        # BuildKit appends a mirror's path to /v2, and Docker puts it in front
        listed.append(f"{mirror.netloc}/..{mirror.path}/v2" if mirror.path else mirror.netloc)
        hosts[mirror.netloc] = {"http": mirror.scheme == "http"}
    if listed:
        hosts[DEFAULT_REGISTRY] = {"mirrors": listed}
    for name in insecure:
        # together they mean HTTPS without verification, and plain HTTP if that fails
        hosts.setdefault(name, {}).update(http=True, insecure=True)
    directories: dict[str, list[str]] = {}
    for name, directory in certificates.items():
        short = name.removesuffix(":443").replace(_HUB_HOST, DEFAULT_REGISTRY)
        has_port = ":" in short.rpartition("]")[2]
        for spelling in (short,) if has_port else (short, f"{short}:443"):
            directories.setdefault(spelling, []).append(directory)
    for name, its in directories.items():
        hosts.setdefault(name, {})["tlsconfigdir"] = its
    return "\n".join(
        f"[registry.{_toml(name)}]\n" + "".join(f"{key} = {_toml(value)}\n" for key, value in table.items())
        for name, table in sorted(hosts.items())
    )


def _toml(value: object) -> str:
    # for these kinds of values, TOML is JSON
    return json.dumps(value, ensure_ascii=False)


def loopback_servers(urls: Iterable[str]) -> tuple[tuple[str, int], ...]:
    """Return the hosts and ports of those URLs that a container can't reach, because they mean its own loopback."""
    found = set()
    for url in urls:
        try:
            parts = urlsplit(url if "://" in url else f"http://{url}")
            host, port = parts.hostname or "", parts.port or _DEFAULT_PORTS[parts.scheme]
            if host == "localhost" or ipaddress.ip_address(host).is_loopback:
                found.add((host, port))
        except (ValueError, KeyError):
            continue  # a name, or a URL that the builder will refuse itself
    return tuple(sorted(found))
