"""The settings of shoald, from flags with dockerd's names or the same keys in a JSON file."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any
from urllib.parse import urlsplit

import msgspec

from shoal.daemon.settings import networks as network_settings
from shoal.daemon.settings.config_file import ConfigFile, with_remedy
from shoal.daemon.settings.ignored import FIXED, check_fixed
from shoal.daemon.settings.networks import LocalNetworkSettings
from shoal.errors import InvalidArgument, ShoalError, Unimplemented
from shoal.etcd.settings import EtcdAccess, parse_store
from shoal.language.image_reference import is_image_reference
from shoal.model.base import Struct, replace
from shoal.model.containers.runtimes import Runtime
from shoal.model.containers.spec import Ulimit
from shoal.model.netstate import WIREGUARD_PORT

DEFAULT_DATA_ROOT = Path("/var/lib/shoal")
DEFAULT_EXEC_ROOT = Path("/run/shoal")
DEFAULT_CERTIFICATES = Path("/etc/shoal")
DEFAULT_CONFIG_FILE = Path("/etc/shoal/daemon.json")
Port = Annotated[int, msgspec.Meta(ge=1, le=65_535)]
NotNegative = Annotated[int, msgspec.Meta(ge=0)]
DEFAULT_TLS_HOST = "tcp://localhost:2376"
# not X25519, which the Python of Debian 12 can't choose
TLS_CURVES = ("prime256v1", "secp384r1")
LOG_FORMATS = ("text", "json")
LOG_LEVELS = ("debug", "info", "warn", "error", "fatal")


class StoreSettings(Struct):
    """Where managers keep the swarm's state: in the etcd at `url`, or themselves if it is empty.

    The other fields are the paths of files, and the name of a user. A node remembers them with its membership, so that
    it can fetch the state from an etcd that its settings no longer name.
    """

    url: str = ""
    ca_certificate: str = ""
    certificate: str = ""
    key: str = ""
    user: str = ""
    password_file: str = ""

    def check(self) -> None:
        """Raise InvalidArgument, naming the flag, if the settings don't fit together or a file can't be read."""
        files = {
            "--store-cacert": self.ca_certificate,
            "--store-cert": self.certificate,
            "--store-key": self.key,
            "--store-password-file": self.password_file,
        }
        if not self.url:
            given = [flag for flag, path in files.items() if path] + ["--store-user"] * bool(self.user)
            if given:
                raise InvalidArgument(f"{given[0]}: has no effect without --store")
            return
        parse_store(self.url)
        if bool(self.certificate) != bool(self.key):
            raise InvalidArgument("--store-cert, --store-key: a certificate and its key must be given together")
        if bool(self.user) != bool(self.password_file):
            raise InvalidArgument("--store-user, --store-password-file: must be given together")
        for flag, path in files.items():
            if path:
                try:
                    Path(path).open("rb").close()
                except OSError as error:
                    raise InvalidArgument(f"{flag} {path}: {error.strerror}") from error

    def access(self) -> EtcdAccess:
        """Return endpoints and credentials of the etcd. Raises InvalidArgument."""
        endpoints, prefix = parse_store(self.url)
        return EtcdAccess(
            endpoints=endpoints,
            prefix=prefix,
            ca_certificate=_path(self.ca_certificate),
            certificate=_path(self.certificate),
            key=_path(self.key),
            user=self.user,
            password_file=_path(self.password_file),
        )


def _path(text: str) -> Path | None:
    return Path(text) if text else None


class Settings(Struct):
    """Settings of a daemon; if `hosts` is empty, it listens on `EXEC/shoal.sock`.

    Attributes:
        registry_mirrors: URLs of mirrors to try before Docker Hub.
        iptables: open the host's firewall for containers, as dockerd does.
        buildkit_host: socket of the BuildKit or Docker Engine that builds images, as `unix:///path`.
        buildkit_image: the BuildKit to run in a container if the host has none.
        dns: default name servers for containers, like `dns_search` and `dns_options`.
        runtimes: OCI runtimes besides runc and crun, by name.
        cdi_directories: contain descriptions of GPUs and other devices that containers can request by name.
        features: dockerd's switches; of these, only `cdi` has an effect.
        host_gateway_ips: what `host-gateway` among extra hosts stands for, instead of the bridge's gateway.
        init: give containers an init process unless they refuse it.
        log_driver, log_options: for containers that choose no driver; the options also if they choose the same one.
        default_runtime: the runtime of containers that name none; empty for crun where it works, otherwise runc.
        default_stop_timeout: seconds that containers have to stop if they don't say it themselves.
        seccomp_profile: path of the profile of containers that choose none, `unconfined`, or `builtin`.
        cgroup_parent: of containers that name none; empty: one of this daemon.
        init_path: the program for containers' init processes, instead of the first that is found.
        redirect_docker_paths: whether containers that mount Docker's socket or directories get this daemon's; None:
            only if the host has nothing at such a path.
        max_concurrent_downloads, max_concurrent_uploads: layers of an image at a time.
        image_gc: remove images that were pulled for tasks; the other `image_gc_…` say when.
        max_download_attempts: how often a download is tried without progress.
        http_proxy, https_proxy, no_proxy: for registries, instead of the variables with these names.
        metrics_addr: host and port where only `GET /metrics` is answered, without TLS; empty: none.
        log_format: of the daemon's own log, text or json.
        swarm_default_advertise_addr: address or interface if `swarm init` and `swarm join` say none.
        swarm_tls_curve: one of TLS_CURVES, for connections to managers; empty: the host's OpenSSL chooses.
        networks: dockerd's settings for networks.
        tls_verify: whether clients of tcp:// hosts need a certificate; None: see `verifies_clients`.
        store: URL of an etcd for the swarm's state; `store_…` are the credentials for it.
        notices: about given settings without effect, for the log.
    """

    data_root: Path = DEFAULT_DATA_ROOT
    exec_root: Path = DEFAULT_EXEC_ROOT
    image_root: Path | None = None
    hosts: tuple[str, ...] = ()
    pidfile: Path | None = None
    labels: tuple[str, ...] = ()
    generic_resources: tuple[str, ...] = ()
    insecure_registries: tuple[str, ...] = ()
    registry_mirrors: tuple[str, ...] = ()
    iptables: bool = True
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    dns_options: tuple[str, ...] = ()
    runtimes: dict[str, Runtime] = {}
    default_runtime: str = ""
    cdi_directories: tuple[str, ...] = ("/etc/cdi", "/var/run/cdi")
    features: dict[str, bool] = {}
    default_ipc_mode: str = "private"
    default_cgroupns_mode: str = ""
    default_shm_size: str = "64m"
    default_ulimits: tuple[Ulimit, ...] = ()
    init: bool = False
    host_gateway_ips: tuple[str, ...] = ()
    default_stop_timeout: int = 10
    task_log_max_age: str = "336h"
    task_log_max_size: str = "1g"
    seccomp_profile: str = "builtin"
    no_new_privileges: bool = False
    cgroup_parent: str = ""
    init_path: str = ""
    redirect_docker_paths: bool | None = None
    max_concurrent_downloads: int = 3
    max_concurrent_uploads: int = 5
    max_download_attempts: int = 5
    image_gc: bool = True
    image_gc_high: int = 85
    image_gc_low: int = 80
    image_gc_min_age: str = "2m"
    image_gc_max_age: str = ""
    http_proxy: str = ""
    https_proxy: str = ""
    no_proxy: str = ""
    metrics_addr: str = ""
    log_format: str = "text"
    swarm_default_advertise_addr: str = ""
    swarm_tls_curve: str = ""
    log_driver: str = "json-file"
    log_options: dict[str, str] = {}
    log_level: str = "info"
    group: str = ""
    wireguard_port: int = WIREGUARD_PORT
    tls: bool = False
    tls_verify: bool | None = None
    tls_ca_certificate: Path = DEFAULT_CERTIFICATES / "ca.pem"
    tls_certificate: Path = DEFAULT_CERTIFICATES / "cert.pem"
    tls_key: Path = DEFAULT_CERTIFICATES / "key.pem"
    store: str = ""
    store_ca_certificate: Path | None = None
    store_certificate: Path | None = None
    store_key: Path | None = None
    store_user: str = ""
    store_password_file: Path | None = None
    buildkit_host: str = ""
    buildkit_image: str = "moby/buildkit:buildx-stable-1"
    networks: LocalNetworkSettings = LocalNetworkSettings()
    notices: tuple[str, ...] = ()

    @property
    def images(self) -> Path:
        """The directory for images."""
        return self.image_root or self.data_root / "images"

    @property
    def device_directories(self) -> tuple[str, ...]:
        """The directories with descriptions of devices; none if the feature `cdi` is off."""
        return tuple(filter(None, self.cdi_directories)) if self.features.get("cdi", True) else ()

    @property
    def state_store(self) -> StoreSettings:
        """Where managers keep the swarm's state."""
        return StoreSettings(
            url=self.store,
            ca_certificate=str(self.store_ca_certificate or ""),
            certificate=str(self.store_certificate or ""),
            key=str(self.store_key or ""),
            user=self.store_user,
            password_file=str(self.store_password_file or ""),
        )

    @property
    def verifies_clients(self) -> bool:
        """Whether clients of tcp:// hosts need a certificate: if that, or a CA for them, was asked for."""
        names_ca = self.tls_ca_certificate != DEFAULT_CERTIFICATES / "ca.pem"
        return self.tls and names_ca if self.tls_verify is None else self.tls_verify

    @property
    def uses_tls(self) -> bool:
        """Whether tcp:// hosts are served with TLS. As with dockerd, `tlsverify` turns it on even if it is false."""
        return self.tls or self.tls_verify is not None

    @property
    def listen_on(self) -> tuple[str, ...]:
        """The hosts on which to serve the API."""
        hosts = self.hosts or (f"unix://{self.exec_root / 'shoal.sock'}",)
        if not self.hosts and self.verifies_clients:
            # where docker --tlsverify looks for it
            hosts += (DEFAULT_TLS_HOST,)
        # as with dockerd, `-H=0.0.0.0:2375` means tcp://0.0.0.0:2375
        words = (host.removeprefix("=") for host in hosts)
        return tuple(dict.fromkeys(host if "://" in host else f"tcp://{host}" for host in words))

    @property
    def unix_sockets(self) -> tuple[Path, ...]:
        """The paths of the Unix sockets among these hosts."""
        return tuple(dict.fromkeys(filter(None, map(unix_socket_of, self.listen_on))))


def unix_socket_of(host: str) -> Path | None:
    """Return the path that a unix:// host names; None for other hosts."""
    url = urlsplit(host)
    return Path(url.netloc + url.path).absolute() if url.scheme == "unix" else None


def unencrypted_hosts(settings: Settings) -> tuple[str, ...]:
    """Return a warning for each host on which anyone may use the API over TCP."""
    if settings.verifies_clients:
        return ()
    addresses = (host.removeprefix("tcp://") for host in settings.listen_on if host.startswith("tcp://"))
    scheme, what = ("https", "TLS client verification") if settings.uses_tls else ("http", "encryption")
    return tuple(
        f"WARNING: API is accessible on {scheme}://{address} without {what}.\n         Access to the remote API is "
        "equivalent to root access on the host. Use --tlsverify, or a Unix socket only."
        for address in addresses
    )


# keys in the file, named as in dockerd's, and the corresponding fields
FILE_KEYS: dict[str, str] = {
    "data-root": "data_root",
    "exec-root": "exec_root",
    "image-root": "image_root",
    "hosts": "hosts",
    "pidfile": "pidfile",
    "labels": "labels",
    "node-generic-resources": "generic_resources",
    "insecure-registries": "insecure_registries",
    "registry-mirrors": "registry_mirrors",
    "iptables": "iptables",
    "dns": "dns",
    "dns-search": "dns_search",
    "dns-opts": "dns_options",
    "runtimes": "runtimes",
    "default-runtime": "default_runtime",
    "cdi-spec-dirs": "cdi_directories",
    "features": "features",
    "default-ipc-mode": "default_ipc_mode",
    "default-cgroupns-mode": "default_cgroupns_mode",
    "default-shm-size": "default_shm_size",
    "default-ulimits": "default_ulimits",
    "init": "init",
    "host-gateway-ips": "host_gateway_ips",
    "task-log-max-age": "task_log_max_age",
    "task-log-max-size": "task_log_max_size",
    "default-stop-timeout": "default_stop_timeout",
    "seccomp-profile": "seccomp_profile",
    "no-new-privileges": "no_new_privileges",
    "cgroup-parent": "cgroup_parent",
    "init-path": "init_path",
    "redirect-docker-paths": "redirect_docker_paths",
    "max-concurrent-downloads": "max_concurrent_downloads",
    "max-concurrent-uploads": "max_concurrent_uploads",
    "max-download-attempts": "max_download_attempts",
    "image-gc": "image_gc",
    "image-gc-high": "image_gc_high",
    "image-gc-low": "image_gc_low",
    "image-gc-min-age": "image_gc_min_age",
    "image-gc-max-age": "image_gc_max_age",
    "http-proxy": "http_proxy",
    "https-proxy": "https_proxy",
    "no-proxy": "no_proxy",
    "metrics-addr": "metrics_addr",
    "log-format": "log_format",
    "swarm-default-advertise-addr": "swarm_default_advertise_addr",
    "swarm-tls-curve": "swarm_tls_curve",
    "log-driver": "log_driver",
    "log-opts": "log_options",
    "log-level": "log_level",
    "group": "group",
    "wireguard-port": "wireguard_port",
    "tls": "tls",
    "tlsverify": "tls_verify",
    "tlscacert": "tls_ca_certificate",
    "tlscert": "tls_certificate",
    "tlskey": "tls_key",
    "store": "store",
    "store-cacert": "store_ca_certificate",
    "store-cert": "store_certificate",
    "store-key": "store_key",
    "store-user": "store_user",
    "store-password-file": "store_password_file",
    "buildkit-host": "buildkit_host",
    "buildkit-image": "buildkit_image",
}

# equivalent to log-level debug, as in dockerd's file
DEBUG_KEY = "debug"
# dockerd's file has these keys in an object
PROXIES_KEY, PROXY_KEYS = "proxies", ("http-proxy", "https-proxy", "no-proxy")
# the former name of a key, for a single value
GATEWAY_KEY, GATEWAYS_KEY = "host-gateway-ip", "host-gateway-ips"

_PATHS = {"data_root", "exec_root", "image_root", "pidfile", "tls_ca_certificate", "tls_certificate", "tls_key"} | {
    "store_ca_certificate",
    "store_certificate",
    "store_key",
    "store_password_file",
}
_MIN_SIMILARITY = 0.75
_PORTS = {"wireguard_port"}
_NUMBERS = {
    "default_stop_timeout",
    "max_concurrent_downloads",
    "max_concurrent_uploads",
    "max_download_attempts",
    "image_gc_high",
    "image_gc_low",
}
_SWITCHES = {"tls", "tls_verify", "iptables", "init", "no_new_privileges", "redirect_docker_paths", "image_gc"}
_LISTS = {
    "hosts",
    "labels",
    "generic_resources",
    "insecure_registries",
    "registry_mirrors",
    "dns",
    "dns_search",
    "dns_options",
    "cdi_directories",
    "host_gateway_ips",
}


class _RuntimeInFile(msgspec.Struct, forbid_unknown_fields=True):
    path: str
    runtime_arguments: tuple[str, ...] = msgspec.field(default=(), name="runtimeArgs")


def _convert(field: str, value: object) -> object:
    if field in _LISTS:
        return msgspec.convert(value, tuple[str, ...])
    if field in _SWITCHES:
        return msgspec.convert(value, bool)
    if field in _PORTS:
        return msgspec.convert(value, Port)
    if field in _NUMBERS:
        return msgspec.convert(value, NotNegative)
    if field == "log_options":
        return msgspec.convert(value, dict[str, str])
    if field == "default_ulimits":
        limits = msgspec.convert(value, dict[str, Ulimit])
        return tuple(replace(limit, name=name) for name, limit in limits.items())
    if field == "features":
        return msgspec.convert(value, dict[str, bool])
    if field == "runtimes":
        return {
            name.lower(): Runtime(path=each.path, arguments=each.runtime_arguments)
            for name, each in msgspec.convert(value, dict[str, _RuntimeInFile]).items()
        }
    text = msgspec.convert(value, str)
    return Path(text) if field in _PATHS else text


def read_file(path: Path, settings: Settings) -> Settings:
    """Return `settings` updated from a JSON file, which may be empty.

    Raises:
        InvalidArgument: the file can't be read or is no JSON object, or it has an unknown key or an invalid value.
        Unimplemented: a setting of dockerd that can't be ignored.
    """
    file = ConfigFile(path)
    try:
        content = _flattened(file.content)
    except InvalidArgument as error:
        raise file.locate(error) from error
    changes: dict[str, object] = {}
    networks: dict[str, object] = {}
    notices = []
    errors: list[ShoalError] = []
    for key, value in content.items():
        try:
            if key in FIXED:
                notices.append(check_fixed(key, value))
            elif key in network_settings.KEYS:
                networks[network_settings.KEYS[key]] = network_settings.convert(network_settings.KEYS[key], value)
            elif key == DEBUG_KEY:
                if msgspec.convert(value, bool):
                    changes["log_level"] = "debug"
            elif key not in FILE_KEYS:
                raise InvalidArgument(_unknown_key(key))
            elif key != "log-level" or "log_level" not in changes:
                changes[FILE_KEYS[key]] = _convert(FILE_KEYS[key], value)
        except msgspec.ValidationError as error:
            errors.append(InvalidArgument(file.describe(key, f"{key}: {with_remedy(str(error))}")))
        except (InvalidArgument, Unimplemented) as error:
            errors.append(type(error)(file.describe(key, error.message)))
    level = changes.get("log_level", settings.log_level)
    if level not in LOG_LEVELS:
        errors.append(file.locate(InvalidArgument(f"log-level: {level!r}; known are {', '.join(LOG_LEVELS)}")))
    if errors:
        raise type(errors[0])("\n".join(error.message for error in errors))
    changes["notices"] = (*settings.notices, *filter(None, notices))
    return replace(settings, networks=replace(settings.networks, **networks), **changes)


def _unknown_key(key: str) -> str:
    from difflib import get_close_matches

    known = sorted({*FILE_KEYS, DEBUG_KEY, *network_settings.KEYS})
    near = get_close_matches(key.lower().replace("_", "-"), [*known, *FIXED], n=1, cutoff=_MIN_SIMILARITY)
    return f"unknown key {key!r}; " + (f"did you mean {near[0]!r}?" if near else f"known are {', '.join(known)}")


def _flattened(content: dict[str, Any]) -> dict[str, Any]:
    """Return the file's keys, named like those of other settings. Raises InvalidArgument."""
    # as with dockerd, null means that a setting isn't given
    found = {key: value for key, value in content.items() if value is not None}
    if PROXIES_KEY in found:
        try:
            proxies = msgspec.convert(found.pop(PROXIES_KEY), dict[str, str])
        except msgspec.ValidationError as error:
            raise InvalidArgument(f"{PROXIES_KEY}: {error}") from error
        unknown = sorted(set(proxies) - set(PROXY_KEYS))
        if unknown:
            known = ", ".join(PROXY_KEYS)
            raise InvalidArgument(f"{PROXIES_KEY}: unknown key {unknown[0]!r}; known are {known}")
        found |= proxies
    if GATEWAY_KEY in found:
        if GATEWAYS_KEY in found:
            raise InvalidArgument(f"{GATEWAY_KEY} and {GATEWAYS_KEY} must not both be specified")
        found[GATEWAYS_KEY] = [found.pop(GATEWAY_KEY)]
    return found


def parse_features(texts: tuple[str, ...]) -> dict[str, bool]:
    """Parse values of `--feature`: NAME, NAME=true or NAME=false. Raises InvalidArgument."""
    found = {}
    for text in texts:
        name, _, value = text.partition("=")
        if not name or value.lower() not in ("", "true", "false", "1", "0"):
            raise InvalidArgument(f'--feature "{text}": use NAME, NAME=true or NAME=false')
        found[name] = value.lower() not in ("false", "0")
    return found


def check_buildkit(settings: Settings) -> None:
    """Validate how images are built. Raises InvalidArgument."""
    host = settings.buildkit_host
    if host and not host.startswith("unix:///"):
        raise InvalidArgument(
            f'--buildkit-host "{host}": use unix:///path: images pass through a socket of the same machine'
        )
    if not is_image_reference(settings.buildkit_image):
        raise InvalidArgument(f'--buildkit-image "{settings.buildkit_image}": not the name of an image')
