"""A container's parts on the host: overlay, files in /etc, secrets, volumes, cgroups. Blocking.

`release` removes what a run needed, and `discard` everything else.
"""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import structlog

from shoal.core.networks.endpoint_options import turns_ipv6_off
from shoal.engine.runtime.host import Host
from shoal.engine.runtime.oci import SHM_BYTES, FileBind
from shoal.engine.runtime.process_table import pids_of
from shoal.engine.runtime.root.resolv_conf import read_host_files, resolv_conf_of
from shoal.errors import ShoalError
from shoal.language.file_archive import Entry, unpack
from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import remove_tree, walk_path
from shoal.lib.disk_space import make_spares
from shoal.lib.files import write_atomically
from shoal.lib.rootless import mapped_owner, overlay_options
from shoal.model.containers.container import HOST_NETWORK, Container, ContainerConfig, ContainerDefaults
from shoal.model.containers.spec import DNSConfig

_log = structlog.get_logger(__name__)

# each wait is twice as long as the one before: about a second in all
_CGROUP_TRIES = 10
_CGROUP_FIRST_WAIT_SECONDS = 0.001
# an upper bound, not what is used: one copy of each secret and config per container
SECRETS_BYTES = 256 << 20
# of the programs for builds and backups, beside those of the containers
BACKGROUND_CGROUP = "background"
# BuildKit runs the steps of builds below this name, and not in its own cgroup
BACKGROUND_CGROUPS = (BACKGROUND_CGROUP, "buildkit")
# The lowest layer of every container, below its image's layers (numbered from 1), provides mount points. If an image
# lacked them, runc would create them in the container's own layer: a copy of /etc and four files per start.
MOUNTPOINTS = "0"
MOUNTPOINT_DIRECTORIES = ("dev", "etc", "proc", "sys")
# the last content we wrote to a container's resolv.conf; if the file differs, the container has changed it
WRITTEN_RESOLV_CONF = "resolv.conf.written"
# directory in the bundle where a shareable /dev/shm is mounted
SHARED_MEMORY = "shm"
# directory in the bundle where images, and parts of images and volumes, are mounted
MOUNT_SOURCES = "sources"
HOST_HOSTS = Path("/etc/hosts")
MOUNTPOINT_FILES = ("etc/hosts", "etc/hostname", "etc/resolv.conf")
# also in that layer, as in every container of Docker: many programs tell by this file that they run in one
MARKER_FILE = ".dockerenv"


class ContainerLayout:
    """Paths of containers on the host, and what they share.

    `cgroup_parent` contains the daemon's id, since several daemons may share a machine. `names` are the daemon's
    settings for name servers, `defaults` others for containers. `cdi_directories` describe devices that containers can
    request by name.
    """

    def __init__(
        self,
        data_root: Path,
        exec_root: Path,
        layer_root: Path,
        daemon_id: str,
        host: Host,
        names: DNSConfig | None = None,
        cdi_directories: tuple[str, ...] = (),
        defaults: ContainerDefaults | None = None,
    ) -> None:
        self.cdi_directories = cdi_directories
        self.defaults = defaults or ContainerDefaults()
        self.data_root = data_root
        self.containers = data_root / "containers"
        self.volumes = data_root / "volumes"
        self.exec_root = exec_root
        self.bundles = exec_root / "bundles"
        self.secrets = exec_root / "secrets"
        self.runc_root = exec_root / "runc"
        self.consoles = exec_root / "tty"
        self.layer_root = layer_root
        self.mountpoints = layer_root / MOUNTPOINTS
        self.cgroup_parent = f"/shoal-{daemon_id}"
        self.keeper_cgroup = f"shoal-keeper-{daemon_id}"
        # of containers that have another one, by their ids
        self.cgroup_parents: dict[str, str] = {}
        self.host = host
        self.names = names or DNSConfig()

    def make(self) -> None:
        """Create the directories. Raises ShoalError if secrets would be stored on a disk."""
        for path in (self.containers, self.volumes, self.bundles, self.runc_root, self.consoles, self.secrets):
            path.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.containers.parent.chmod(0o711)
        for root in (self.data_root, self.exec_root):
            make_spares(str(root))
        for name in ("", *MOUNTPOINT_DIRECTORIES):
            (self.mountpoints / name).mkdir(parents=True, exist_ok=True, mode=0o755)
        for name in MOUNTPOINT_FILES:
            (self.mountpoints / name).touch(mode=0o644)
        (self.mountpoints / MARKER_FILE).touch(mode=0o755)
        with contextlib.suppress(FileExistsError):
            (self.mountpoints / "etc/mtab").symlink_to("/proc/mounts")
        if not syscalls.is_tmpfs(self.secrets):
            flags = syscalls.MS_NOSUID | syscalls.MS_NODEV | syscalls.MS_NOEXEC
            try:
                syscalls.mount("tmpfs", self.secrets, "tmpfs", flags, f"mode=0700,size={SECRETS_BYTES}")
            except OSError as error:
                raise ShoalError(f"{self.secrets} is not a tmpfs and none can be mounted there: {error}") from None

    def unmake(self) -> None:
        """Undo the mounts of `make`, and remove the cgroups."""
        syscalls.unmount(self.secrets)
        self.remove_cgroups()

    def remove_cgroups(self) -> None:
        """Remove the daemon's empty cgroups."""
        for mount in self.host.cgroup_mounts:
            # a builder that had to be killed may still be in it
            for name in BACKGROUND_CGROUPS:
                _remove_cgroup(Path(f"{mount}{self.cgroup_parent}/{name}"))
            for name in (self.cgroup_parent, f"/{self.keeper_cgroup}"):
                with contextlib.suppress(OSError):
                    Path(mount + name).rmdir()

    def directory(self, container_id: str) -> Path:
        """Return a container's directory, which exists as long as the container."""
        return self.containers / container_id

    def bundle(self, container_id: str) -> Path:
        """Return the directory of a container's current run."""
        return self.bundles / container_id

    def cgroup(self, container_id: str) -> str:
        """Return a container's path in every cgroup hierarchy."""
        return f"{self.cgroup_parents.get(container_id, self.cgroup_parent).rstrip('/')}/{container_id}"

    def note_cgroup(self, container: Container) -> None:
        """Remember the parent of a container's cgroup if it has its own."""
        if container.config.cgroup_parent:
            self.cgroup_parents[container.id] = container.config.cgroup_parent

    def memory_cgroup(self, container_id: str) -> str:
        """Return the directory of a container's memory cgroup."""
        memory = [mount for mount in self.host.cgroup_mounts if mount.endswith("/memory")]
        return (memory or ["/sys/fs/cgroup"])[0] + self.cgroup(container_id)


def mount_root(layout: ContainerLayout, container_id: str, lower: tuple[str, ...], starts_again: bool) -> Path:
    """Mount a container's root filesystem and return the path.

    Args:
        layout: paths of containers.
        container_id: the container.
        lower: short names of its image's layers, topmost first.
        starts_again: whether a later start needs what this one writes. Otherwise the mount is "volatile": it never
            syncs
        to disk, and after a crash of the machine its files may be incomplete.

    Raises:
        ShoalError: overlayfs refuses the mount.
    """
    directory = layout.directory(container_id)
    root = layout.bundle(container_id) / "rootfs"
    root.mkdir(parents=True, exist_ok=True)
    upper, work = directory / "upper", directory / "work"
    for path in (upper, work):
        path.mkdir(exist_ok=True, mode=0o755)
    # every volatile mount leaves this directory behind, and overlayfs refuses a work directory that has it
    volatile = work / "work" / "incompat" / "volatile"
    if volatile.exists():
        remove_tree(volatile)
    with layer_paths(layout, (*lower, MOUNTPOINTS)) as names:
        options = f"lowerdir={':'.join(names)},upperdir={_escape(upper)},workdir={_escape(work)}"
        for extra in ("",) if starts_again else (",volatile", ""):
            try:
                syscalls.mount("overlay", root, "overlay", 0, overlay_options(options + extra))
            except OSError as error:
                if extra and error.errno == errno.EINVAL:
                    continue
                raise ShoalError(f"cannot mount the root filesystem of container {container_id}: {error}") from None
            return root
    raise AssertionError("unreachable")


@contextlib.contextmanager
def layer_paths(layout: ContainerLayout, layers: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    """Provide short paths of layers for the options of an overlay mount, whose length is limited."""
    descriptor = os.open(layout.layer_root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        # An image can have the same layer twice, which overlayfs refuses. The upper one alone has the same effect.
        yield tuple(f"/proc/self/fd/{descriptor}/{name}" for name in dict.fromkeys(layers))
    finally:
        os.close(descriptor)


def _escape(path: Path) -> str:
    return str(path).replace("\\", "\\\\").replace(":", "\\:").replace(",", "\\,")


def mount_shared_memory(layout: ContainerLayout, container_id: str, config: ContainerConfig) -> str:
    """Mount a /dev/shm on the host that other containers can join, and return its path; empty if it isn't shareable."""
    if config.ipc_mode != "shareable":
        return config.shared_memory
    path = layout.bundle(container_id) / SHARED_MEMORY
    path.mkdir(exist_ok=True)
    flags = syscalls.MS_NOSUID | syscalls.MS_NODEV | syscalls.MS_NOEXEC
    syscalls.mount("shm", path, "tmpfs", flags, f"mode=1777,size={config.shm_bytes or SHM_BYTES}")
    return str(path)


def write_etc_files(layout: ContainerLayout, container_id: str, config: ContainerConfig) -> tuple[FileBind, ...]:
    """Write /etc/hosts, /etc/hostname and /etc/resolv.conf of a container; return the mounts for them.

    They are stored in the directory of the run, which is in memory.
    """
    directory = layout.bundle(container_id)
    hostname = config.hostname or container_id[:12]
    resolv_conf = resolv_conf_of(config, read_host_files(), layout.names)
    texts = {"hosts": hosts_text(config, hostname), "hostname": f"{hostname}\n", "resolv.conf": resolv_conf}
    write_atomically(directory / WRITTEN_RESOLV_CONF, resolv_conf.encode(), sync=False)
    targets = {mount.target for mount in config.mounts}
    binds = []
    for name, text in texts.items():
        write_atomically(directory / name, text.encode(), mode=0o644, sync=False)
        if f"/etc/{name}" not in targets:
            source = _named_as_by_docker(directory / name, container_id)
            binds.append(FileBind(source=str(source), target=f"/etc/{name}", read_only=config.read_only))
    return tuple(binds)


def _named_as_by_docker(file: Path, container_id: str) -> Path:
    """Return a second name for a file that ends like Docker's.

    With cgroup v2, programs such as OpenTelemetry and Jenkins find the id of their own container by looking for this
    ending in /proc/self/mountinfo.
    """
    second = file.parent / "docker" / "containers" / container_id / file.name
    second.parent.mkdir(parents=True, exist_ok=True)
    second.unlink(missing_ok=True)
    second.hardlink_to(file)
    return second


def rewrite_etc_files(layout: ContainerLayout, container_id: str, config: ContainerConfig) -> None:
    """Update /etc/hosts and /etc/resolv.conf of a running container in place, since the files are bind-mounted."""
    path = layout.bundle(container_id) / "hosts"
    text = hosts_text(config, config.hostname or container_id[:12])
    with contextlib.suppress(FileNotFoundError):
        if path.read_text() != text:
            path.write_text(text)
    rewrite_resolv_conf(layout, container_id, config)


def rewrite_resolv_conf(layout: ContainerLayout, container_id: str, config: ContainerConfig) -> bool:
    """Update /etc/resolv.conf of a running container, unless the container has changed it itself.

    Returns:
        Whether it was changed.
    """
    path = layout.bundle(container_id) / "resolv.conf"
    written = path.with_name(WRITTEN_RESOLV_CONF)
    text = resolv_conf_of(config, read_host_files(), layout.names)
    try:
        current = path.read_text("utf-8", "replace")
        # containers started by an earlier version have no such record
        if current == text or (written.exists() and written.read_text() != current):
            return False
    except FileNotFoundError:
        return False
    write_atomically(written, text.encode(), sync=False)
    path.write_text(text)
    return True


def hosts_text(config: ContainerConfig, hostname: str) -> str:
    """Return /etc/hosts: loopback, configured entries, and the container's own addresses.

    A container on the host's network gets the host's file and configured entries.
    """
    if config.network_namespace == HOST_NETWORK:
        with contextlib.suppress(OSError):
            text = HOST_HOSTS.read_text("utf-8", "replace")
            lines = ["\t".join(line.split(None, 1)) for line in config.hosts]
            return "\n".join((text.rstrip("\n"), *lines)) + "\n" if lines else text
    lines = ["127.0.0.1\tlocalhost"]
    if not turns_ipv6_off(config.sysctls):
        lines += [
            "::1\tlocalhost ip6-localhost ip6-loopback",
            "fe00::\tip6-localnet",
            "ff00::\tip6-mcastprefix",
            "ff02::1\tip6-allnodes",
            "ff02::2\tip6-allrouters",
        ]
    lines += ["\t".join(line.split(None, 1)) for line in (*config.hosts, *config.link_hosts)]
    full = f"{hostname}.{config.domainname}" if config.domainname else hostname
    short = full.partition(".")[0]
    full = f"{full} {short}" if short != full else full
    lines += [f"{address.partition('/')[0]}\t{full}" for address in config.addresses]
    return "\n".join(lines) + "\n"


def put_files(layout: ContainerLayout, container_id: str, config: ContainerConfig) -> None:
    """Write secrets and configs to memory for the life of the container."""
    directory = layout.secrets / container_id
    for number, file in enumerate(config.files):
        directory.mkdir(exist_ok=True, mode=0o711)
        for entry in unpack(file.content) if file.is_archive else [Entry("", file.mode, file.content)]:
            path = directory / str(number) / entry.path
            if entry.content is None:
                path.mkdir()
            else:
                path.write_bytes(entry.content)
            os.chown(path, *mapped_owner(*((0, 0) if file.is_archive else (file.uid, file.gid))))
            path.chmod(entry.mode & 0o7777)


def hand_over_private_files(
    layout: ContainerLayout, container_id: str, config: ContainerConfig, user: tuple[int, int]
) -> None:
    """Give the project's private files to the task's user, or else to their owner in the checkout."""
    dropped, added = (
        {name.upper().removeprefix("CAP_") for name in each} for each in (config.capability_drop, config.capability_add)
    )
    root_reads_all = dropped.isdisjoint({"ALL", "DAC_OVERRIDE"}) or "DAC_OVERRIDE" in added
    for number, file in enumerate(config.files):
        top = layout.secrets / container_id / str(number)
        if file.is_archive and top.exists():
            owner = (file.uid, file.uid) if not user[0] and root_reads_all else user
            for path in (top, *top.rglob("*")):
                needed = 0o005 if path.stat().st_mode & 0o100 else 0o004
                if path.stat().st_mode & needed != needed:
                    os.chown(path, *mapped_owner(*owner))


def file_binds(layout: ContainerLayout, container_id: str, config: ContainerConfig) -> tuple[FileBind, ...]:
    """Return the mounts of a container's files. Raises ShoalError if they are gone after a reboot."""
    binds = []
    for number, file in enumerate(config.files):
        path = layout.secrets / container_id / str(number)
        if not path.exists():
            raise ShoalError(f"the content of {file.path} was lost with the machine's memory; recreate the container")
        binds.append(FileBind(source=str(path), target=file.path, read_only=True))
    return tuple(binds)


def release(layout: ContainerLayout, container_id: str) -> None:
    """Remove what a finished run needed: mounts, runc's state, cgroups, FIFOs.

    The bundle is created before and removed after everything else: without it, there is nothing to do.
    """
    bundle = layout.bundle(container_id)
    if not bundle.exists():
        return
    syscalls.unmount(bundle / "rootfs")
    syscalls.unmount(bundle / SHARED_MEMORY)
    _unmount_sources(bundle / MOUNT_SOURCES)
    remove_processes(layout, container_id)
    (layout.consoles / container_id[:12]).unlink(missing_ok=True)
    remove_tree(bundle)


def remove_processes(layout: ContainerLayout, container_id: str) -> None:
    """Remove the runtime's state of a container, and its cgroups with whatever is left in them."""
    remove_tree(layout.runc_root / container_id)
    # a container in the host's pid namespace leaves its child processes behind; they are killed here
    for pid in pids_of(layout.host, layout.cgroup(container_id)):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    for mount in layout.host.cgroup_mounts:
        _remove_cgroup(Path(mount + layout.cgroup(container_id)))


def _unmount_sources(directory: Path) -> None:
    if directory.is_dir():
        # parts of a mount before the mount itself
        for path in sorted(directory.iterdir(), key=lambda path: -int(path.name)):
            syscalls.unmount(path / "file")
            syscalls.unmount(path)


def _remove_cgroup(path: Path) -> None:
    for attempt in range(_CGROUP_TRIES):
        try:
            path.rmdir()
        except FileNotFoundError:
            return
        except OSError:
            if _remove_cgroups_below(path):
                continue
            # the kernel is still tearing down the last process, and gives no notification when it is done
            time.sleep(_CGROUP_FIRST_WAIT_SECONDS * 2**attempt)
        else:
            return
    _log.warning("cannot remove a cgroup, it still contains a process", path=str(path))


def _remove_cgroups_below(path: Path) -> bool:
    """Remove the cgroups that a container has made in its own; return whether there were any and all are gone."""
    has_removed = False
    try:
        with walk_path(path) as entries:
            for entry in (each for each in entries if each.is_left):
                os.rmdir(entry.name, dir_fd=entry.parent)
                has_removed = True
    except OSError:
        return False
    return has_removed


def discard(layout: ContainerLayout, container_id: str) -> None:
    """Delete everything of a container. Its record goes first, so that remains after a crash are recognisable."""
    directory = layout.directory(container_id)
    (directory / "container.json").unlink(missing_ok=True)
    release(layout, container_id)
    remove_tree(layout.secrets / container_id)
    remove_tree(directory)
    layout.cgroup_parents.pop(container_id, None)
