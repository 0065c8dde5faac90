"""The endpoints of a registry: mirrors, HTTPS or plain HTTP, and proxies. Pure functions."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from typing import NamedTuple
from urllib.parse import urlsplit

from yarl import URL

from shoal.errors import InvalidArgument
from shoal.language.image_reference import DEFAULT_REGISTRY
from shoal.lib.safe_text import url_without_password
from shoal.model.base import Struct

HUB_HOST = "registry-1.docker.io"
# has Docker Hub's search
INDEX_HOST = "index.docker.io"


class RegistryEndpoint(Struct):
    """A base URL without a trailing slash. `verifies` is False if any certificate is accepted on the way."""

    url: str
    is_mirror: bool = False
    verifies: bool = True


class Origin(NamedTuple):
    """What makes a server, with the port even if it is the scheme's default."""

    scheme: str
    host: str
    port: int | None


class TransferLimits(Struct):
    """How many layers of an image are transferred at a time, and how often a request is tried. Docker's defaults."""

    downloads_at_once: int = 3
    uploads_at_once: int = 5
    attempts: int = 5


class RegistrySettings(Struct):
    """The daemon's settings for registries, checked by `parse_settings`."""

    insecure_names: frozenset[str] = frozenset()
    insecure_networks: tuple[str, ...] = ()
    mirrors: tuple[str, ...] = ()
    limits: TransferLimits = TransferLimits()


def parse_settings(
    insecure_registries: tuple[str, ...], mirrors: tuple[str, ...], limits: TransferLimits | None = None
) -> RegistrySettings:
    """Check the settings `insecure-registries` and `registry-mirrors`. Raises InvalidArgument."""
    names, networks = [], []
    for entry in insecure_registries:
        name = entry.removeprefix("http://").removeprefix("https://").rstrip("/")
        if "/" in name:
            try:
                networks.append(str(ipaddress.ip_network(name, strict=False)))
            except ValueError:
                raise InvalidArgument(
                    f"insecure-registries: {entry!r} is not a HOST, HOST:PORT or network such as 10.0.0.0/8"
                ) from None
        else:
            names.append(name)
    for mirror in mirrors:
        parts, shown = urlsplit(mirror), url_without_password(mirror)
        if parts.scheme not in {"http", "https"} or not parts.hostname:
            raise InvalidArgument(f"registry-mirrors: invalid mirror {shown!r}: use https://HOST or http://HOST")
        if parts.query or parts.fragment or parts.username is not None:
            raise InvalidArgument(f"registry-mirrors: invalid mirror {shown!r}: omit user, query and fragment")
    return RegistrySettings(
        insecure_names=frozenset(names),
        insecure_networks=tuple(networks),
        mirrors=tuple(mirror.rstrip("/") for mirror in mirrors),
        limits=limits or TransferLimits(),
    )


def host_of(registry: str) -> str:
    """Return the host in `host:port`, without the brackets of an IPv6 address."""
    return urlsplit(f"//{registry}").hostname or registry


def is_insecure(registry: str, settings: RegistrySettings, addresses: tuple[str, ...]) -> bool:
    """Whether a registry may use plain HTTP or an untrusted certificate. Those on loopback always may.

    `addresses` are the addresses of its host.
    """
    host = host_of(registry)
    if host == "localhost" or not settings.insecure_names.isdisjoint({registry, host}):
        return True
    networks = [ipaddress.ip_network(network) for network in settings.insecure_networks]
    found = [ipaddress.ip_address(address.partition("%")[0]) for address in addresses]
    return any(address.is_loopback or any(address in network for network in networks) for address in found)


def endpoints_of(registry: str, settings: RegistrySettings, insecure: frozenset[str]) -> tuple[RegistryEndpoint, ...]:
    """Return the endpoints for a registry's images in the order to try them.

    Args:
        registry: the registry in the image's name.
        settings: the daemon's settings.
        insecure: this registry and mirrors (as `host:port`) for which `is_insecure` is True.
    """
    if registry == DEFAULT_REGISTRY:
        mirrors = tuple(
            RegistryEndpoint(url=url, is_mirror=True, verifies=urlsplit(url).netloc not in insecure)
            for url in settings.mirrors
        )
        return (*mirrors, RegistryEndpoint(url=f"https://{HUB_HOST}"))
    if registry in insecure:
        return tuple(RegistryEndpoint(url=f"{scheme}://{registry}", verifies=False) for scheme in ("https", "http"))
    return (RegistryEndpoint(url=f"https://{registry}"),)


def name_of(endpoint: RegistryEndpoint, registry: str) -> str:
    """Return the name by which settings and certs.d know an endpoint of a registry."""
    return urlsplit(endpoint.url).netloc if endpoint.is_mirror else registry


def origin_of(url: URL) -> Origin:
    """Return the server of a URL."""
    return Origin(url.scheme.lower(), (url.raw_host or "").lower(), url.port)


def is_same_server(endpoint: RegistryEndpoint, url: URL) -> bool:
    """Whether a URL leads to an endpoint's own server: it has its origin, or adds TLS to it."""
    own, other = origin_of(URL(endpoint.url)), origin_of(url)
    return other in (own, Origin("https", own.host, 443 if own.port == 80 and own.scheme == "http" else own.port))


def resolve_location(base: URL | None, location: str) -> URL:
    """Return the URL that a response leads to, byte for byte, as it may be signed. Raises InvalidArgument."""
    try:
        url = URL(location.replace(" ", "%20"), encoded=True)
        url = url if base is None else base.join(url)
        is_usable = url.scheme in {"http", "https"} and bool(url.host) and url.port is not None
    except ValueError:
        is_usable = False
    if not is_usable:
        shown = url_without_password(location.partition("?")[0])
        raise InvalidArgument(f"cannot follow the registry to {shown!r}: it is not a valid http or https URL")
    return url


def certificate_names(endpoint: RegistryEndpoint, registry: str, url: URL) -> tuple[str, ...]:
    """Return the directories in certs.d that count for a request, the most specific last.

    Those of the endpoint count for its token service and its storage, too. The default port may be written or not.
    """
    names = [urlsplit(endpoint.url).netloc, name_of(endpoint, registry)]
    if not is_same_server(endpoint, url):
        names.append(url.host_port_subcomponent or "")
    spellings = []
    for name in names:
        short = name.removesuffix(":443")
        spellings += [short if short != name else f"{name}:443", name]
    return tuple(reversed(dict.fromkeys(reversed(spellings))))


def proxy_for(url: str, environment: Mapping[str, str]) -> str | None:
    """Return the proxy for a URL from HTTP_PROXY, HTTPS_PROXY and NO_PROXY, interpreted like Go programs do."""
    parts = urlsplit(url)
    host = parts.hostname or ""
    name = f"{parts.scheme}_proxy"
    proxy = environment.get(name.upper()) or environment.get(name)
    if not proxy or host == "localhost":
        return None
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        address = None
    if address is not None and address.is_loopback:
        return None
    port = parts.port or (443 if parts.scheme == "https" else 80)
    exceptions = environment.get("NO_PROXY") or environment.get("no_proxy") or ""
    for entry in exceptions.lower().split(","):
        if _is_excepted(host, address, port, entry.strip()):
            return None
    return proxy if "://" in proxy else f"http://{proxy}"


def proxies_in_use(environment: Mapping[str, str]) -> tuple[str, str, str]:
    """Return HTTP_PROXY, HTTPS_PROXY and NO_PROXY for display, without users and passwords."""
    names = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
    http, https, exceptions = (environment.get(name) or environment.get(name.lower()) or "" for name in names)
    return url_without_password(http), url_without_password(https), exceptions


def _is_excepted(
    host: str, address: ipaddress.IPv4Address | ipaddress.IPv6Address | None, port: int, entry: str
) -> bool:
    if not entry:
        return False
    if entry == "*":
        return True
    if address is not None and "/" in entry:
        try:
            return address in ipaddress.ip_network(entry, strict=False)
        except ValueError:
            return False
    name, colon, its_port = entry.rpartition(":")
    if colon and its_port.isdecimal() and (":" not in name or name.startswith("[")):
        if int(its_port) != port:
            return False
        entry = name
    entry = entry.strip("[]").removeprefix("*")
    return host == entry.removeprefix(".") if address is not None else _is_below(host, entry)


def _is_below(host: str, domain: str) -> bool:
    return host.endswith(domain) if domain.startswith(".") else host == domain or host.endswith(f".{domain}")
