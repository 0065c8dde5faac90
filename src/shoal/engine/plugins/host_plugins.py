"""Finds plugins that run on the host by themselves, by a socket or a file where Docker looks for them."""

from __future__ import annotations

import contextlib
import ssl
from pathlib import Path

from shoal.engine.plugins.client import SURVEY_SECONDS, PluginClient, PluginResponse
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.golang_json import decode_body
from shoal.lib.host_trust import verifying_context
from shoal.model.base import Spec

DIRECTORIES = {
    Path("/run/docker/plugins"): (".sock",),
    Path("/etc/docker/plugins"): (".spec", ".json"),
    Path("/usr/lib/docker/plugins"): (".spec", ".json"),
}


class _Tls(Spec):
    insecure_skip_verify: bool = False
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""


class _Description(Spec):
    addr: str = ""
    tls_config: _Tls | None = None


class _Activation(PluginResponse):
    implements: tuple[str, ...] = ()


def find_host_plugins() -> dict[str, Path]:
    """Return the file of each plugin by its name: NAME.sock or NAME/NAME.sock, and so on.

    The plugins that a Docker Engine manages have directories named by their ids, and so are left alone.
    """
    found: dict[str, Path] = {}
    for directory, suffixes in DIRECTORIES.items():
        with contextlib.suppress(OSError):
            for entry in sorted(directory.iterdir()):
                for path in (entry, *(entry / f"{entry.name}{suffix}" for suffix in suffixes)):
                    if path.suffix in suffixes and (path.is_socket() or path.is_file()):
                        found.setdefault(path.stem, path)
    return found


def client_of(path: Path) -> PluginClient:
    """Return a client for the plugin of a file. Raises ShoalError if the file is invalid."""
    if path.suffix == ".sock":
        return PluginClient(path.stem, f"unix://{path}")
    try:
        is_json = path.suffix == ".json"
        found = decode_body(path.read_bytes(), _Description) if is_json else _Description(addr=path.read_text().strip())
        tls = _context(found.tls_config) if found.tls_config else None
    except (OSError, ValueError, InvalidArgument) as error:
        raise ShoalError(f"cannot read {path}: {error}") from None
    scheme, _, place = found.addr.partition("://")
    if scheme not in ("unix", "tcp", "http", "https") or not place:
        raise ShoalError(f'{path}: invalid address "{found.addr}": use unix:///PATH, tcp://HOST:PORT or https://HOST')
    if scheme == "unix":
        return PluginClient(path.stem, found.addr)
    return PluginClient(path.stem, f"{'https' if scheme == 'https' else 'http'}://{place.partition('/')[0]}", tls=tls)


async def activate(client: PluginClient) -> frozenset[str]:
    """Greet a plugin, and return what it implements. Raises ShoalError."""
    response = await client.call("Plugin.Activate", {}, _Activation, SURVEY_SECONDS)
    return frozenset(kind.lower() for kind in response.implements)


def _context(tls: _Tls) -> ssl.SSLContext:
    context = verifying_context(cafile=tls.ca_file or None)
    if tls.cert_file:
        context.load_cert_chain(tls.cert_file, tls.key_file or None, password="")
    if tls.insecure_skip_verify:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
