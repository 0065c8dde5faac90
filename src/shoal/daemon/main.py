"""`shoald`: parses flags, checks the machine, and runs a node until a signal stops it."""

from __future__ import annotations

import asyncio
import errno
import gc
import os
import re
import signal
import sys
from collections.abc import Callable
from pathlib import Path

import click

from shoal import __version__
from shoal.core.containers.runtimes import parse_runtimes
from shoal.daemon import lean_imports  # noqa: F401
from shoal.daemon.host.prerequisites import find_missing
from shoal.daemon.settings.check import check_with_file
from shoal.daemon.settings.containers import container_flags, pop_container_flags
from shoal.daemon.settings.ignored import SWITCH, fixed_flags, pop_fixed_flags
from shoal.daemon.settings.image_collection import collection_flags
from shoal.daemon.settings.networks import network_flags, pop_network_flags
from shoal.daemon.settings.values import (
    DEFAULT_CONFIG_FILE,
    DEFAULT_DATA_ROOT,
    DEFAULT_EXEC_ROOT,
    LOG_FORMATS,
    LOG_LEVELS,
    Settings,
    parse_features,
    read_file,
)
from shoal.errors import ShoalError
from shoal.lib.host_privileges import REMEDY, missing_privileges
from shoal.model.base import replace

EXIT_FAILED = 1
PROXY_VARIABLES = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
# high thresholds, because frozen objects contain no garbage and should not trigger collections
COLLECTION_THRESHOLDS = (50_000, 20, 50)


class _Command(click.Command):
    """A command whose short flags may have `=` before their value, as with dockerd: `-H=unix:///path`.

    The switch `-D` takes an optional value, but other flags can still be joined to it: `-Dl warn`.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments."""
        joined = (re.fullmatch(r"-D(?!true$|false$)([A-Za-z].*)", word) for word in args)
        apart = [
            (word,) if match is None else ("-D=true", f"-{match[1]}") for word, match in zip(args, joined, strict=True)
        ]
        return super().parse_args(ctx, [re.sub(r"^(-[A-Za-z])=", r"\1", word) for words in apart for word in words])


@click.command(cls=_Command, context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--config-file",
    type=click.Path(path_type=Path),
    help=f"JSON file with settings; flags take precedence [{DEFAULT_CONFIG_FILE}].",
)
@click.option(
    "--data-root", type=click.Path(path_type=Path), help=f"Directory for persistent data [{DEFAULT_DATA_ROOT}]."
)
@click.option(
    "--exec-root", type=click.Path(path_type=Path), help=f"Directory for sockets and mounts [{DEFAULT_EXEC_ROOT}]."
)
@click.option(
    "--image-root", type=click.Path(path_type=Path), help="Directory for images; daemons can share it [DATA/images]."
)
@click.option("-H", "--host", "hosts", multiple=True, help="Where to serve the API: unix:///path, tcp://ip:port.")
@click.option("-p", "--pidfile", type=click.Path(path_type=Path), help="File for the process id.")
@click.option("--label", "labels", multiple=True, help="Label of this engine, as KEY=VALUE.")
@click.option(
    "--node-generic-resource", "generic_resources", multiple=True, help="Generic resource, as KIND=N or KIND=NAME."
)
@click.option("--insecure-registry", "insecure_registries", multiple=True, help="Registry to contact over plain HTTP.")
@click.option("--registry-mirror", "registry_mirrors", multiple=True, help="URL of a mirror to try before Docker Hub.")
@click.option("--max-concurrent-downloads", type=int, help="Layers of an image to pull at a time [3].")
@click.option("--max-concurrent-uploads", type=int, help="Layers of an image to push at a time [5].")
@click.option("--max-download-attempts", type=int, help="How often to try a download without progress [5].")
@click.option("--http-proxy", help="Proxy for registries with http:// URLs [HTTP_PROXY].")
@click.option("--https-proxy", help="Proxy for registries with https:// URLs [HTTPS_PROXY].")
@click.option("--no-proxy", help="Hosts and networks to contact without a proxy [NO_PROXY].")
@click.option("--iptables", **SWITCH, help="Open the host's firewall for containers [true].")
@click.option("--dns", multiple=True, help="Default name server for containers.")
@click.option("--dns-search", multiple=True, help="Default search domain for containers.")
@click.option("--dns-opt", "dns_options", multiple=True, help="Default resolv.conf option for containers.")
@click.option("--add-runtime", "runtimes", multiple=True, help="Additional OCI runtime, as NAME=PATH.")
@click.option("--default-runtime", help="Runtime of containers that name none [crun if it works, else runc].")
@click.option("--cdi-spec-dir", "cdi_directories", multiple=True, help="Directory with descriptions of devices.")
@click.option("--feature", "features", multiple=True, help="Switch a feature of dockerd: NAME or NAME=false.")
@click.option("--default-ipc-mode", help="IPC mode of containers that name none: shareable or private [private].")
@click.option("--default-cgroupns-mode", help="Cgroup namespace of containers: private or host [private on cgroup v2].")
@click.option("--default-shm-size", help="Size of /dev/shm in containers that name none [64m].")
@click.option(
    "--host-gateway-ip",
    "host_gateway_ips",
    multiple=True,
    help="Address that host-gateway in --add-host stands for [the bridge's gateway].",
)
@click.option("-G", "--group", help="Group that owns the Unix socket [docker, if there is one].")
@click.option(
    "--wireguard-port",
    type=click.IntRange(1, 65_535),
    help="UDP port for encrypted networks [51820]; may differ per node.",
)
@click.option("--swarm-default-advertise-addr", help="Address or interface to advertise if swarm init names none.")
@click.option(
    "--swarm-tls-curve", help="Key exchange to offer managers: prime256v1 or secp384r1 [as the host's OpenSSL]."
)
@click.option("--tls", **SWITCH, help="Use TLS for tcp:// hosts; implied by --tlsverify.")
@click.option("--tlsverify", "tls_verify", **SWITCH, help="Use TLS and require client certificates.")
@click.option(
    "--tlscacert", "tls_ca_certificate", type=click.Path(path_type=Path), help="CA of the client certificates, PEM."
)
@click.option("--tlscert", "tls_certificate", type=click.Path(path_type=Path), help="The daemon's certificate, PEM.")
@click.option("--tlskey", "tls_key", type=click.Path(path_type=Path), help="The daemon's private key, PEM.")
@click.option("--store", help="Keep the swarm's state in an etcd: etcd://HOST:2379,HOST:2379[/PREFIX].")
@click.option("--store-cacert", "store_ca_certificate", type=click.Path(path_type=Path), help="CA of etcd, PEM.")
@click.option("--store-cert", "store_certificate", type=click.Path(path_type=Path), help="Certificate for etcd, PEM.")
@click.option("--store-key", type=click.Path(path_type=Path), help="Private key of that certificate, PEM.")
@click.option("--store-user", help="User of etcd.")
@click.option("--store-password-file", type=click.Path(path_type=Path), help="File with the password of that user.")
@click.option("--buildkit-host", help="Socket of the BuildKit or Docker Engine that builds images: unix:///path.")
@click.option("--buildkit-image", help="BuildKit to run in a container otherwise [moby/buildkit:buildx-stable-1].")
@collection_flags
@container_flags
@network_flags
@fixed_flags
@click.option("--metrics-addr", help="Also serve GET /metrics, and nothing else, at this IP:PORT, without TLS.")
@click.option("-l", "--log-level", type=click.Choice(LOG_LEVELS), help="Minimum level of log messages [info].")
@click.option("--log-format", type=click.Choice(LOG_FORMATS), help="Format of log messages [text].")
@click.option("-D", "--debug", **SWITCH, help="Same as --log-level debug.")
@click.option("--validate", **SWITCH, help="Check the settings, and start nothing.")
@click.version_option(__version__, "-v", "--version", prog_name="shoald")
def main(
    config_file: Path | None,
    debug: bool | None,
    validate: bool | None,
    runtimes: tuple[str, ...],
    features: tuple[str, ...],
    **flags: object,
) -> None:
    """Run a node of a swarm: Docker's API, real containers, one daemon."""

    def read() -> Settings:
        path = DEFAULT_CONFIG_FILE if config_file is None and DEFAULT_CONFIG_FILE.exists() else config_file
        settings = from_file = read_file(path, Settings()) if path else Settings()
        added = parse_runtimes(runtimes)
        others = dict(flags)
        notices = pop_fixed_flags(others)
        networks = replace(settings.networks, **pop_network_flags(others))
        container_fields = pop_container_flags(others, settings)
        given = {name: value for name, value in others.items() if value not in (None, ())} | {"networks": networks}
        # added to those in the file: each has a name of its own
        given["runtimes"] = settings.runtimes | added
        given["features"] = settings.features | parse_features(features)
        given["notices"] = (*settings.notices, *notices)
        given |= container_fields
        settings = replace(settings, **given)
        check_with_file(settings, from_file, path)
        return replace(settings, log_level="debug") if debug else settings

    try:
        settings = read()
        if validate:
            click.echo("configuration OK")
            return
        missing = find_missing()
        if missing:
            raise ShoalError(missing)
        sys.exit(_run(settings, read, config_file, flags["data_root"]))
    except ShoalError as error:
        click.echo(f"shoald: {error.message}", err=True)
        sys.exit(EXIT_FAILED)
    except OSError as error:
        # seccomp, AppArmor and user namespaces refuse what the capabilities seem to allow
        if error.errno not in (errno.EPERM, errno.EACCES, errno.EROFS):
            raise
        click.echo(f"shoald: {error}; if it runs in a container, {REMEDY}", err=True)
        sys.exit(EXIT_FAILED)


def _run(settings: Settings, read: Callable[[], Settings], config_file: Path | None, data_root_flag: object) -> int:
    import structlog

    from shoal.daemon.event_loop import EventLoop
    from shoal.daemon.host.expected_data import check_data_is_there, place_of_copy, remember_id
    from shoal.daemon.host.layout import Layout
    from shoal.daemon.host.logs import configure_logging
    from shoal.daemon.server.listeners import check_listening
    from shoal.lib.disk_space import lacks_space
    from shoal.lib.ids import Ids

    # as dockerd does: the users of containers must be able to read what the daemon makes for them
    os.umask(0o022)
    check_listening(settings)
    configure_logging(settings.log_level, settings.log_format)
    log = structlog.get_logger(__name__)
    log.debug("starting", version=__version__, data_root=str(settings.data_root), exec_root=str(settings.exec_root))
    for notice in settings.notices:
        log.warning("a setting was ignored", reason=notice)
    if reason := missing_privileges():
        log.warning("containers will not start", reason=reason)
    for name in PROXY_VARIABLES:
        value = getattr(settings, name.lower())
        if value:
            os.environ[name] = value
    gc.set_threshold(*COLLECTION_THRESHOLDS)
    layout = Layout(settings.data_root.absolute(), settings.exec_root.absolute())
    copy_of_id = place_of_copy(config_file, data_root_flag)
    check_data_is_there(layout, copy_of_id)
    daemon_id = layout.open(Ids())
    remember_id(daemon_id, copy_of_id)
    pidfile = settings.pidfile
    if pidfile is not None:
        try:
            pidfile.write_text(f"{os.getpid()}\n")
        except OSError as error:
            if not lacks_space(error):
                raise
            click.echo(f"shoald: the process id could not be written to {pidfile}: {error.strerror}", err=True)
    try:
        with asyncio.Runner(loop_factory=EventLoop) as runner:
            return runner.run(_serve(settings, layout, daemon_id, read))
    finally:
        if pidfile is not None:
            pidfile.unlink(missing_ok=True)
        layout.close()


async def _serve(settings: Settings, layout: object, daemon_id: str, read: Callable[[], Settings]) -> int:
    """Run the node and its API until SIGTERM, SIGINT or a permanent failure of the manager.

    `read` reads the settings again when SIGHUP asks for it.
    """
    from shoal.api.application import make_application, make_metrics_application
    from shoal.daemon.host.layout import Layout
    from shoal.daemon.host.stop_deadline import set_stop_deadline
    from shoal.daemon.host.systemd import ServiceManager
    from shoal.daemon.node import SwarmNode
    from shoal.daemon.server.listeners import Server
    from shoal.daemon.settings.reloading import Reloader
    from shoal.lib.memory import release_garbage, release_garbage_on_growth
    from shoal.lib.supervise import supervise

    assert isinstance(layout, Layout), "the caller has opened the layout"
    in_use, settings = settings, replace(settings, data_root=layout.data_root, exec_root=layout.exec_root)
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    service_manager = ServiceManager()
    node = SwarmNode(settings, layout, daemon_id, service_manager)
    loop.add_signal_handler(signal.SIGHUP, Reloader(in_use, read, node.reload).reload)
    server = Server(make_application(node.context), settings, make_metrics_application(node.context))
    server.open_sockets()
    exit_code = EXIT_FAILED
    try:
        await node.start()
        await server.start()
        service_manager.notify_ready()
        await release_garbage()
        # objects that exist now live as long as the daemon: exempt them from garbage collection
        gc.freeze()
        releasing = asyncio.create_task(supervise("garbage", release_garbage_on_growth), name="garbage")
        ends = [asyncio.ensure_future(event.wait()) for event in (stop, node.swarm.failed)]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        for task in (*ends, releasing):
            task.cancel()
        exit_code = EXIT_FAILED if node.swarm.failed.is_set() else 0
    finally:
        service_manager.notify_stopping()
        await server.stop()
        await node.stop(lambda: set_stop_deadline(exit_code))
    return exit_code


if __name__ == "__main__":
    main()
