"""What a builder needs to reach registries as the daemon does: mirrors, certificates and proxies."""

from __future__ import annotations

import os
import ssl
from pathlib import Path
from urllib.parse import urlsplit

from shoal.builder.launchers import SETTINGS_FILE
from shoal.core.build.registries import buildkit_settings, loopback_servers
from shoal.engine.images.registry.certificates import certificate_directories
from shoal.engine.images.registry.hosts import RegistrySettings, is_insecure
from shoal.errors import InvalidArgument
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import make_private_directory, write_atomically
from shoal.model.base import Struct

_AUTHORITIES_FILE = "authorities.pem"
_PROXY_VARIABLES = ("HTTP_PROXY", "HTTPS_PROXY")
_CERTIFICATE_SUFFIXES = (".crt", ".cert", ".key")


class RegistryAccess(Struct):
    """The settings for a builder.

    `files` are by their paths in its directory of settings. `variables` and `loopback_servers` are for one in a
    container, which has neither the daemon's environment nor its loopback.
    """

    files: dict[str, bytes]
    variables: tuple[str, ...]
    loopback_servers: tuple[tuple[str, int], ...]

    def write(self, directory: Path) -> None:
        """Replace a directory's content with the files. Blocking."""
        remove_tree(directory)
        make_private_directory(directory)
        for name, content in self.files.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            write_atomically(directory / name, content, mode=0o600, sync=False)


def read_registry_access(settings: RegistrySettings, seen_as: Path) -> RegistryAccess:
    """Return the present settings for a builder that will find its files in `seen_as`. Blocking.

    Raises:
        InvalidArgument: a certificate can't be read.
    """
    directories = certificate_directories()
    # copies, since links in certs.d would lead nowhere in a container
    files = {
        f"certs.d/{name}/{path.name}": _read(path)
        for name, directory in directories.items()
        for path in directory.iterdir()
        if path.suffix in _CERTIFICATE_SUFFIXES and path.is_file()
    }
    mirrors = [name for url in settings.mirrors if _is_insecure(name := urlsplit(url).netloc, settings)]
    certificates = {name: str(seen_as / "certs.d" / name) for name in directories}
    if text := buildkit_settings(settings.mirrors, (*settings.insecure_names, *mirrors), certificates):
        files[SETTINGS_FILE] = text.encode()
    values = {
        name: os.environ.get(name) or os.environ.get(name.lower(), "") for name in (*_PROXY_VARIABLES, "NO_PROXY")
    }
    if authorities := ssl.get_default_verify_paths().cafile:
        # the host may trust more than the builder's image does
        files[_AUTHORITIES_FILE] = _read(Path(authorities))
        values["SSL_CERT_FILE"] = str(seen_as / _AUTHORITIES_FILE)
    servers = (*(values[name] for name in _PROXY_VARIABLES), *settings.mirrors, *settings.insecure_names)
    return RegistryAccess(
        files=files,
        variables=tuple(f"{name}={value}" for name, value in values.items() if value),
        loopback_servers=loopback_servers(servers),
    )


def _is_insecure(name: str, settings: RegistrySettings) -> bool:
    return bool(loopback_servers((name,))) or is_insecure(name, settings, ())


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise InvalidArgument(f"{path}: unusable certificate: {error.strerror}") from None
