"""Runs an installed plugin in a container of its own, which outlives the daemon like those that use it. Blocking."""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import time
from pathlib import Path
from typing import Any

from shoal.core.containers.plugins import configured, variables_of
from shoal.engine.keeper.processes import read_pid, runc_error
from shoal.engine.plugins.client import PluginClient
from shoal.engine.plugins.packages import ROOT
from shoal.engine.runtime.devices import find_devices
from shoal.engine.runtime.oci import ContainerPaths, make_spec
from shoal.engine.runtime.root.rootfs import ContainerLayout, remove_processes
from shoal.engine.runtime.root.socket_mounts import renew_socket_mounts
from shoal.engine.runtime.users import ProcessUser
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import remove_tree
from shoal.lib.mounts import mounts_below, read_mountinfo
from shoal.lib.system_calls import pidfd_open, pidfd_send_signal
from shoal.lib.unix_sockets import is_answered
from shoal.model.containers.container import HOST_NETWORK, ContainerConfig, Device, ImageRecord
from shoal.model.containers.plugin import InstalledPlugin
from shoal.model.containers.runtimes import Runtime
from shoal.model.containers.spec import BindOptions, Mount

START_SECONDS = 30.0
STOP_SECONDS = 10.0
MAX_LOG_BYTES = 10 << 20
# directories inside a plugin
SOCKETS, LOG_PIPES = "/run/docker/plugins", "/run/docker/logging"
_POLL_SECONDS = 0.02
_SHOWN_LOG_BYTES = 500


class PluginProcess:
    """The process of a plugin, whether or not it runs. `directory` has the plugin's files."""

    def __init__(self, layout: ContainerLayout, plugin: InstalledPlugin, directory: Path) -> None:
        self._layout = layout
        self._plugin = plugin
        self._config = configured(plugin)
        self._root = directory / plugin.version / ROOT
        self._propagated = directory / "propagated-mount"
        self._log = directory / "plugin.log"
        # short, because the path of a socket is limited
        self._bundle = layout.exec_root / "plugins" / plugin.id[:12]
        self._socket = self._bundle / "run" / self._config.interface.socket

    def client(self) -> PluginClient:
        places = {LOG_PIPES: self._bundle / "logs", self._config.propagated_mount: self._propagated, "/": self._root}
        return PluginClient(self._plugin.name, f"unix://{self._socket}", places)

    def open_pidfd(self) -> int | None:
        """Return a pidfd of the process, or None if it doesn't run."""
        pid = read_pid(str(self._bundle / "pid"))
        with contextlib.suppress(OSError):
            if pid and self._plugin.id in Path(f"/proc/{pid}/cgroup").read_text():
                descriptor = pidfd_open(pid)
                if not _has_exited(descriptor, 0):
                    return descriptor
                os.close(descriptor)
        return None

    def start(self, runtime: Runtime) -> bool:
        """Start the plugin unless it runs, and wait until it listens; return whether it is new. Raises ShoalError."""
        descriptor = self.open_pidfd()
        is_new = descriptor is None
        try:
            if is_new:
                self._run(runtime)
                descriptor = self.open_pidfd()
            else:
                pid = read_pid(str(self._bundle / "pid"))
                renew_socket_mounts(self._bundle, pid, self._layout.defaults.api_sockets)
            deadline = time.monotonic() + START_SECONDS
            while not is_answered(self._socket):
                if descriptor is None or _has_exited(descriptor, _POLL_SECONDS):
                    raise self._failure("it exited")
                if time.monotonic() > deadline:
                    raise self._failure(f"it did not listen on {self._socket.name} within {START_SECONDS:g} s")
        except (OSError, subprocess.TimeoutExpired) as error:
            raise self._failure(str(error)) from None
        finally:
            if descriptor is not None:
                os.close(descriptor)
        return is_new

    def stop(self) -> None:
        """End the plugin, and unmount what it has mounted."""
        if (descriptor := self.open_pidfd()) is not None:
            with contextlib.suppress(ProcessLookupError):
                for number in (signal.SIGTERM, signal.SIGKILL):
                    pidfd_send_signal(descriptor, number)
                    _has_exited(descriptor, STOP_SECONDS)
            os.close(descriptor)
        self._clean()
        for place in mounts_below(self._propagated.parent, read_mountinfo()):
            syscalls.unmount(place)

    def limit_log(self) -> None:
        """Empty the plugin's log if it has become large."""
        with contextlib.suppress(OSError):
            if self._log.stat().st_size > MAX_LOG_BYTES:
                os.truncate(self._log, 0)

    def _clean(self) -> None:
        remove_processes(self._layout, self._plugin.id)
        remove_tree(self._bundle)

    def _run(self, runtime: Runtime) -> None:
        self._clean()
        self.limit_log()
        for name in ("run", "logs"):
            (self._bundle / name).mkdir(parents=True, mode=0o700)
        (self._bundle / "config.json").write_text(json.dumps(self._spec()))
        if self._config.propagated_mount:
            self._share_mounts()
        runc_log = str(self._bundle / "runc.log")
        command = [*runtime.command, "--root", str(self._layout.runc_root), "--log", runc_log, "--log-format", "json"]
        command += ["run", "--detach", "--bundle", str(self._bundle), "--pid-file", str(self._bundle / "pid")]
        with self._log.open("ab") as log:
            done = subprocess.run(
                [*command, self._plugin.id], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                check=False, timeout=START_SECONDS, start_new_session=True,
            )  # fmt: skip
        if done.returncode:
            raise self._failure(runc_error(runc_log))

    def _share_mounts(self) -> None:
        """Prepare the directory through which the plugin's mounts reach the host."""
        mountinfo = read_mountinfo()
        # they died with the plugin's last process, and would keep it from mounting there again
        for place in mounts_below(self._propagated, mountinfo, "fuse"):
            syscalls.unmount(place)
        if self._propagated not in mounts_below(self._propagated.parent, mountinfo):
            self._propagated.mkdir(exist_ok=True, mode=0o755)
            syscalls.mount(str(self._propagated), self._propagated, "", syscalls.MS_BIND, "")
            # so that no mount gets a twin in the directory underneath
            syscalls.mount("", self._propagated, "", syscalls.MS_PRIVATE, "")
        syscalls.mount("", self._propagated, "", syscalls.MS_SHARED, "")

    def _spec(self) -> dict[str, Any]:
        plugin, config = self._plugin, self._config
        container = ContainerConfig(
            name=plugin.name,
            image=plugin.name,
            hostname=socket.gethostname(),
            env=variables_of(config),
            working_dir=config.work_dir,
            capability_add=config.linux.capabilities,
            # as in Docker: the usual profiles forbid mounting
            seccomp_mode="unconfined",
            apparmor_profile="unconfined",
            network_namespace=HOST_NETWORK if config.network.type == "host" else None,
            host_namespaces=(*(("pid",) if config.pid_host else ()), *(("ipc",) if config.ipc_host else ())),
            devices=tuple(Device(source=each.path, target=each.path) for each in config.linux.devices if each.path),
            device_rules=("a *:* rwm",) if config.linux.allow_all_devices else (),
            mounts=self._own_mounts(),
            oom_score_adj=self._layout.host.oom_score_adj,
            default_oom_score=0,
        )
        cgroup, arguments = self._layout.cgroup(plugin.id), (*config.entrypoint, *config.args.value)
        places = ContainerPaths(root=str(self._root), cgroup=cgroup, devices=find_devices(container))
        image, root_user = ImageRecord(id=plugin.id), ProcessUser(uid=0, gid=0)
        spec = make_spec(container, image, plugin.id, arguments, root_user, places, self._layout.host)
        requested = self._requested_mounts()
        # the host's /dev or /sys brings everything below it along
        replaced = tuple(f"{each['destination']}/" for each in requested)
        own = [
            each
            for each in spec["mounts"]
            if each["type"] == "bind" or not f"{each['destination']}/".startswith(replaced)
        ]
        spec["mounts"] = sorted([*own, *requested], key=lambda each: each["destination"].count("/"))
        return spec

    def _own_mounts(self) -> tuple[Mount, ...]:
        mounts = [
            Mount(type="bind", source=str(self._bundle / "run"), target=SOCKETS),
            Mount(type="bind", source=str(self._bundle / "logs"), target=LOG_PIPES),
        ]
        if target := self._config.propagated_mount:
            shared = BindOptions(propagation="rshared")
            mounts.append(Mount(type="bind", source=str(self._propagated), target=target, bind_options=shared))
        for path in ("/etc/hosts", "/etc/resolv.conf") if self._config.network.type else ():
            if Path(path).exists():
                only_this = BindOptions(read_only_non_recursive=True)
                mounts.append(Mount(type="bind", source=path, target=path, read_only=True, bind_options=only_this))
        return tuple(mounts)

    def _requested_mounts(self) -> list[dict[str, Any]]:
        found = []
        for mount in self._config.mounts:
            source, is_bind = mount.source or "", {"bind", "rbind"} & {mount.type, *mount.options}
            if is_bind and not source and mount.source is not None:
                continue  # optional, and not set
            if is_bind and not (source and Path(source).exists()):
                name = self._plugin.name
                other = f", or choose another: docker plugin set {name} {mount.name}=PATH" if mount.settable else ""
                raise InvalidArgument(f'plugin {name} mounts "{source}", which does not exist: create it{other}')
            target = "/" + mount.destination.strip("/")
            found.append({"destination": target, "type": mount.type, "source": source, "options": mount.options})
        return found

    def _failure(self, reason: str) -> ShoalError:
        with contextlib.suppress(OSError):
            if last := self._log.read_bytes()[-_SHOWN_LOG_BYTES:].decode("utf-8", "replace").strip():
                reason += f"; {self._log} ends with: {last}"
        return ShoalError(f"plugin {self._plugin.name} did not start: {reason}")


def _has_exited(pidfd: int, timeout_seconds: float) -> bool:
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(timeout_seconds * 1000))
