"""The OCI runtime spec of a container: a pure function of its config, its image and the host.

It gives containers what dockerd gives them: default capabilities, seccomp profile, masked paths, mounts, devices,
limits.
"""

from __future__ import annotations

import base64
from pathlib import PurePosixPath
from typing import Any

from shoal.core.containers.oom_score import oom_score_of
from shoal.core.containers.tmpfs import check_tmpfs_options
from shoal.engine.runtime.apparmor import profile_of
from shoal.engine.runtime.devices import DeviceNode, device_entries, device_rules, parse_device_rule
from shoal.engine.runtime.host import CAPABILITIES, Host
from shoal.engine.runtime.limits import check_limits, limits_of
from shoal.engine.runtime.rootless import without_root
from shoal.engine.runtime.seccomp import custom_profile, default_profile
from shoal.engine.runtime.users import ProcessUser
from shoal.errors import InvalidArgument, ShoalError, Unimplemented
from shoal.language.host_paths import mount_point
from shoal.lib.rootless import id_count, is_rootless
from shoal.model.base import Struct, replace
from shoal.model.containers.container import (
    DEFAULT_CAPABILITIES,
    HOST_NETWORK,
    ContainerConfig,
    ContainerDefaults,
    ImageRecord,
)
from shoal.model.containers.spec import BindOptions, Mount, Ulimit

DEFAULT_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# without `thermal_paths` of the host
MASKED_PATHS = (
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
)
READONLY_PATHS = (
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
)
SHM_BYTES = 64 << 20
INIT_PATH = "/sbin/docker-init"
NO_INIT_PROGRAM = "Init: no init program on this node that runs in any container; install tini-static (or catatonit)"
_PROPAGATIONS = frozenset({"private", "rprivate", "shared", "rshared", "slave", "rslave"})
_DEFAULT_SYSCTLS = {"net.ipv4.ip_unprivileged_port_start": "0", "net.ipv4.ping_group_range": "0 2147483647"}
_DEVICES = (  # type, major, minor that a container may use; None is any
    ("c", None, None, "m"),
    ("b", None, None, "m"),
    ("c", 1, 3, "rwm"),
    ("c", 1, 5, "rwm"),
    ("c", 1, 7, "rwm"),
    ("c", 1, 8, "rwm"),
    ("c", 1, 9, "rwm"),
    ("c", 5, 0, "rwm"),
    ("c", 5, 1, "rwm"),
    ("c", 5, 2, "rwm"),
    ("c", 136, None, "rwm"),
)


class FileBind(Struct):
    """A file or directory of the host, mounted into a container."""

    source: str
    target: str
    read_only: bool = False


class ContainerPaths(Struct):
    """Paths of one container's parts on the host.

    `volumes` maps the targets of mounted volumes and images to directories. `data_root` is the daemon's.
    """

    root: str
    cgroup: str
    binds: tuple[FileBind, ...] = ()
    volumes: dict[str, str] = {}
    devices: tuple[DeviceNode, ...] = ()
    data_root: str = ""
    # the host's directory for /dev/shm, if other containers share it
    shared_memory: str = ""


def default_cgroup_namespace(host: Host) -> str:
    """Return the cgroup namespace that Docker gives containers by default."""
    return "private" if host.cgroup_v2 else "host"


def arguments_of(config: ContainerConfig, image: ImageRecord) -> tuple[str, ...]:
    """Return the command line. An entrypoint in the config also discards the image's command.

    Raises InvalidArgument if there is no command.
    """
    entrypoint, command = config.entrypoint, config.command
    if entrypoint is None:
        entrypoint = image.entrypoint or ()
        if command is None or (not command and not entrypoint):
            command = image.command
    elif not entrypoint and config.standalone_config is None:
        # a service without an entrypoint keeps the image's command, as in Compose
        command = command or image.command
    arguments = tuple(entrypoint) + tuple(command or ())
    if not arguments:
        raise InvalidArgument("no command specified")
    return arguments


def environment_of(config: ContainerConfig, image: ImageRecord, container_id: str) -> list[str]:
    """Return the environment: PATH, HOSTNAME and TERM, overridden by the image's, overridden by the config's.

    An entry in the config without `=` removes the variable.
    """
    merged: dict[str, str] = {}
    defaults = [DEFAULT_PATH, f"HOSTNAME={config.hostname or container_id[:12]}"] + (
        ["TERM=xterm"] if config.tty else []
    )
    for entry in (*defaults, *image.env, *config.link_env, *config.env):
        name, equals, _ = entry.partition("=")
        if equals:
            merged[name] = entry
        else:
            merged.pop(name, None)
    return list(merged.values())


def capabilities_of(config: ContainerConfig, host: Host) -> frozenset[str]:
    """Return a container's capabilities, limited to those of the daemon.

    Raises InvalidArgument for an unknown name, or for a requested capability that the daemon lacks.
    """
    added, dropped = _capability_names(config.capability_add), _capability_names(config.capability_drop)
    missing = sorted(added - host.capabilities - {"ALL"})
    if missing:
        raise InvalidArgument(f"--cap-add: the daemon itself lacks {missing[0]}; run it with that capability")
    has_all = "ALL" in added or config.privileged
    chosen = host.capabilities if has_all else (frozenset() if "ALL" in dropped else DEFAULT_CAPABILITIES)
    return ((chosen - dropped) | (added - {"ALL"})) & host.capabilities


def _capability_names(names: tuple[str, ...]) -> frozenset[str]:
    result = set()
    for name in names:
        short = name.upper().removeprefix("CAP_")
        if short != "ALL" and short not in CAPABILITIES:
            raise InvalidArgument(f'invalid capability: "{name}": use a name from capabilities(7), such as NET_ADMIN')
        result.add("ALL" if short == "ALL" else f"CAP_{short}")
    return frozenset(result)


def check_config(config: ContainerConfig, host: Host) -> None:
    """Reject what this host can't do before anything is created. Raises InvalidArgument or Unimplemented."""
    _seccomp(config, capabilities_of(config, host), host)
    for ulimit in config.ulimits:
        _check_ulimit(ulimit, host)
    may_lower = "CAP_SYS_RESOURCE" in host.capabilities
    if not -1000 <= config.oom_score_adj <= 1000:
        raise InvalidArgument(f"Invalid value {config.oom_score_adj}, range for oom score adj is [-1000, 1000]")
    if config.oom_score_adj < host.oom_score_adj and config.oom_score_adj != 0 and not may_lower:
        raise InvalidArgument(
            f"--oom-score-adj {config.oom_score_adj}: below {host.oom_score_adj} needs CAP_SYS_RESOURCE, "
            "which the daemon lacks"
        )
    check_limits(config, host)
    if config.init and not host.init_program:
        raise InvalidArgument(NO_INIT_PROGRAM)
    for mount in config.mounts:
        _check_mount(mount, host)
    for name in config.sysctls:
        _check_sysctl(name, config)
    for path in (config.working_dir, *(file.path for file in config.files)):
        if path and not path.startswith("/"):
            raise InvalidArgument(f"the working directory or file '{path}' is invalid, it needs to be an absolute path")


def _check_sysctl(name: str, config: ContainerConfig) -> None:
    if not name.startswith(("net.", "kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue.")):
        raise InvalidArgument(f"sysctl '{name}' is not allowed: it does not belong to a namespace of the container")
    if name.startswith("net.") and config.network_namespace == HOST_NETWORK:
        raise InvalidArgument(
            f"sysctl '{name}' is not allowed with the host's network: it would change the host's setting"
        )
    if not name.startswith("net.") and "ipc" in config.host_namespaces:
        raise InvalidArgument(
            f"sysctl '{name}' is not allowed with the host's IPC namespace: it would change the host's setting"
        )


def _check_ulimit(ulimit: Ulimit, host: Host) -> None:
    if ulimit.name not in host.hard_limits:
        raise InvalidArgument(f"invalid ulimit type: {ulimit.name}")
    soft, hard = _unsigned(ulimit.soft), _unsigned(ulimit.hard)
    if soft > hard:
        raise InvalidArgument(
            f"ulimit {ulimit.name}: soft limit must be less than or equal to hard limit: {ulimit.soft} > {ulimit.hard}"
        )
    if hard > _unsigned(host.hard_limits[ulimit.name]) and "CAP_SYS_RESOURCE" not in host.capabilities:
        raise InvalidArgument(
            f"ulimit {ulimit.name}: {ulimit.hard} is above this node's hard limit {host.hard_limits[ulimit.name]}, "
            "and the daemon lacks CAP_SYS_RESOURCE to raise it; request a lower value"
        )


def _unsigned(limit: int) -> int:
    return limit if limit >= 0 else (1 << 64) - 1


def _check_mount(mount: Mount, host: Host) -> None:
    if not mount.target.startswith("/") or mount_point(mount.target) == "/":
        raise InvalidArgument(f'invalid mount target "{mount.target}": must be an absolute path other than /')
    if mount.type in {"npipe", "cluster"}:
        raise Unimplemented(f"mounts of type {mount.type} are not supported by this node")
    if mount.type not in {"bind", "tmpfs", "volume", "image"}:
        raise InvalidArgument(f'mount type unknown: "{mount.type}"')
    # an earlier version has stored them unchecked
    check_tmpfs_options(mount)
    if mount.type == "bind":
        if not mount.source.startswith("/"):
            raise InvalidArgument(f'invalid mount config for type "bind": mount path must be absolute: {mount.source}')
        propagation = mount.bind_options.propagation if mount.bind_options else ""
        if propagation and propagation not in _PROPAGATIONS:
            raise InvalidArgument(f'invalid mount config for type "bind": invalid propagation mode: {propagation}')
        if mount.bind_options and mount.bind_options.read_only_force_recursive and not host.recursive_read_only:
            raise InvalidArgument(
                f"mount {mount.target}: mounts below it can't be made read-only on this node, which needs Linux 5.12 "
                "and runc 1.1; omit bind-recursive=readonly"
            )
    if mount.type == "tmpfs" and mount.source:
        raise InvalidArgument('invalid mount config for type "tmpfs": field Source must not be specified')


def make_spec(
    config: ContainerConfig,
    image: ImageRecord,
    container_id: str,
    arguments: tuple[str, ...],
    identity: ProcessUser,
    places: ContainerPaths,
    host: Host,
) -> dict[str, Any]:
    """Return the OCI spec (`config.json` of the bundle) of a container.

    Args:
        config: the configuration, checked by `check_config`.
        image: the image to run.
        container_id: full id.
        arguments: the command line from `arguments_of`.
        identity: user and groups, resolved in the image.
        places: paths of the container's parts on the host.
        host: what the machine allows.
    """
    capabilities = capabilities_of(config, host)
    if has_init(config):
        arguments = (INIT_PATH, "--", *arguments)
    held = sorted(capabilities)
    # other users than root get capabilities only from programs that carry them
    effective = held if identity.uid == 0 else []
    process: dict[str, Any] = {
        "terminal": config.tty,
        "user": {"uid": identity.uid, "gid": identity.gid, "additionalGids": list(identity.groups or (identity.gid,))},
        "args": list(arguments),
        "env": environment_of(config, image, container_id),
        "cwd": config.working_dir or image.working_dir or "/",
        "capabilities": {"bounding": held, "effective": effective, "permitted": effective},
        "noNewPrivileges": bool(config.no_new_privileges),
        "rlimits": [
            {"type": f"RLIMIT_{limit.name.upper()}", "soft": _unsigned(limit.soft), "hard": _unsigned(limit.hard)}
            for limit in config.ulimits
        ],
    }
    process |= _terminal_of(config)
    if profile := profile_of(config, host):
        process["apparmorProfile"] = profile
    # otherwise the container would inherit the daemon's own value
    if (score := oom_score_of(config)) != host.oom_score_adj:
        process["oomScoreAdj"] = score
    mounts = _mounts(config, places, host)
    spec: dict[str, Any] = {
        "ociVersion": "1.0.2",
        "process": process,
        "root": {"path": places.root, "readonly": config.read_only},
        "mounts": mounts,
        "linux": _linux(config, places, capabilities, host),
    }
    if config.annotations:
        spec["annotations"] = config.annotations
    if propagation := _root_propagation(mounts):
        spec["linux"]["rootfsPropagation"] = propagation
    if "uts" not in config.host_namespaces:
        spec["hostname"] = config.hostname or container_id[:12]
    return without_root(spec, id_count()) if is_rootless() else spec


def _terminal_of(config: ContainerConfig) -> dict[str, Any]:
    height, width = config.console_size or (24, 80)
    return {"consoleSize": {"height": height, "width": width}} if config.tty else {}


def _linux(config: ContainerConfig, places: ContainerPaths, capabilities: frozenset[str], host: Host) -> dict[str, Any]:
    kinds = (kind for kind in ("mount", "uts", "ipc", "pid") if kind not in config.host_namespaces)
    namespaces: list[dict[str, str]] = [{"type": kind} for kind in kinds]
    joined = {"pid": config.pid_namespace, "ipc": config.ipc_namespace}
    namespaces = [each | {"path": joined[each["type"]]} if joined.get(each["type"]) else each for each in namespaces]
    if (config.cgroup_namespace or default_cgroup_namespace(host)) == "private":
        namespaces.append({"type": "cgroup"})
    if config.network_namespace != HOST_NETWORK:
        network = {"type": "network"}
        if config.network_namespace is not None:
            network["path"] = config.network_namespace
        namespaces.append(network)
    linux: dict[str, Any] = {
        "cgroupsPath": places.cgroup,
        "namespaces": namespaces,
        "resources": _resources(config, places.devices, host),
        # with the host's network, these settings would be the host's own
        "sysctl": {**({} if config.network_namespace == HOST_NETWORK else _DEFAULT_SYSCTLS), **config.sysctls},
        "maskedPaths": hidden_paths(config, config.masked_paths, MASKED_PATHS),
        "readonlyPaths": hidden_paths(config, config.readonly_paths, READONLY_PATHS),
    }
    if places.devices:
        linux["devices"] = device_entries(places.devices)
    if config.domainname and "uts" not in config.host_namespaces:
        linux["sysctl"]["kernel.domainname"] = config.domainname
    profile = _seccomp(config, capabilities, host)
    if profile is not None:
        linux["seccomp"] = profile
    return linux


def hidden_paths(config: ContainerConfig, requested: tuple[str, ...] | None, default: tuple[str, ...]) -> list[str]:
    """Return the masked or read-only paths of a container: the requested ones, otherwise none if it is privileged."""
    if requested is not None:
        return list(requested)
    return [] if config.privileged or config.unmasked else list(default)


def has_init(config: ContainerConfig) -> bool:
    """Whether a container gets an init process. In another pid namespace than its own, there is one already."""
    return bool(config.init) and "pid" not in config.host_namespaces and not config.pid_namespace


def with_init(config: ContainerConfig, defaults: ContainerDefaults, host: Host) -> ContainerConfig:
    """Return the configuration with an init process if the daemon gives containers one and this one has no opinion.

    Raises ShoalError if the node has no program for that.
    """
    if config.init or config.requested_init is not None or not defaults.init:
        return config
    if not host.init_program:
        raise ShoalError(NO_INIT_PROGRAM)
    return replace(config, init=True)


def with_security(config: ContainerConfig, defaults: ContainerDefaults) -> ContainerConfig:
    """Return the configuration with the daemon's settings for security where it says nothing."""
    if config.no_new_privileges is None:
        config = replace(config, no_new_privileges=defaults.no_new_privileges)
    # privileged containers have no profile unless they ask for one
    if config.seccomp_mode or config.privileged:
        return config
    return replace(config, seccomp_mode=defaults.seccomp_mode, seccomp_profile=defaults.seccomp_profile)


def _seccomp(config: ContainerConfig, capabilities: frozenset[str], host: Host) -> dict[str, Any] | None:
    # a privileged container has no default profile, but keeps one that was requested
    if config.seccomp_mode == "unconfined" or (config.privileged and config.seccomp_mode != "custom"):
        return None
    if config.seccomp_mode in {"", "default"}:
        return default_profile(capabilities, host.machine, host.foreign_abis)
    if config.seccomp_mode != "custom":
        raise InvalidArgument(f"Seccomp mode {config.seccomp_mode!r}: use default, unconfined or custom")
    try:
        text = base64.b64decode(config.seccomp_profile, validate=True).decode()
    except ValueError:
        text = config.seccomp_profile
    return custom_profile(text, capabilities, host.machine)


def _resources(config: ContainerConfig, devices: tuple[DeviceNode, ...], host: Host) -> dict[str, Any]:
    rules: list[dict[str, Any]] = [{"allow": False, "access": "rwm"}]
    for kind, major, minor, access in _DEVICES:
        rule: dict[str, Any] = {"allow": True, "type": kind, "access": access}
        if major is not None:
            rule["major"] = major
        if minor is not None:
            rule["minor"] = minor
        rules.append(rule)
    if config.privileged:
        rules.append({"allow": True, "access": "rwm"})
    else:
        rules += [*device_rules(devices), *map(parse_device_rule, config.device_rules)]
    return {"devices": rules, **limits_of(config, host)}


def _mounts(config: ContainerConfig, places: ContainerPaths, host: Host) -> list[dict[str, Any]]:
    access = "rw" if config.privileged else "ro"
    writes_cgroups = config.privileged if config.has_writable_cgroups is None else config.has_writable_cgroups
    mounts = [
        _mount("/proc", "proc", "proc", "nosuid", "noexec", "nodev"),
        _mount("/dev", "tmpfs", "tmpfs", "nosuid", "strictatime", "mode=755", "size=65536k"),
        _mount(
            "/dev/pts", "devpts", "devpts", "nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"
        ),
        _mount("/sys", "sysfs", "sysfs", "nosuid", "noexec", "nodev", access),
        _mount("/sys/fs/cgroup", "cgroup", "cgroup", "rw" if writes_cgroups else "ro", "nosuid", "noexec", "nodev"),
        _mount("/dev/mqueue", "mqueue", "mqueue", "nosuid", "noexec", "nodev"),
        *_shared_memory(config, places.shared_memory),
    ]
    binds = [
        _mount(bind.target, "bind", bind.source, "rbind", "rprivate", "ro" if bind.read_only else "rw")
        for bind in places.binds
    ]
    if has_init(config):
        binds.append(_mount(INIT_PATH, "bind", host.init_program, "bind", "ro"))
    requested = [_requested_mount(mount, places, host) for mount in config.mounts]
    replaced = {mount["destination"] for mount in requested}
    mounts = [mount for mount in mounts if mount["destination"] not in replaced]
    binds = [bind for bind in binds if bind["destination"] not in replaced]
    # parents before children, so that no mount hides another: a tmpfs on /run must come before /run/secrets/…
    return mounts + sorted(requested + binds, key=lambda mount: str(mount["destination"]).count("/"))


def _shared_memory(config: ContainerConfig, shared: str) -> list[dict[str, Any]]:
    """Return the mount of /dev/shm; `shared` is its directory on the host if it is not the container's alone."""
    if config.ipc_mode == "none":
        return []
    path = "/dev/shm"  # noqa: S108
    if "ipc" in config.host_namespaces:
        shared = path
    if shared:
        return [_mount(path, "bind", shared, "rbind", "rprivate", "nosuid", "noexec", "nodev")]
    size = f"size={config.shm_bytes or SHM_BYTES}"
    return [_mount(path, "tmpfs", "shm", "nosuid", "noexec", "nodev", "mode=1777", size)]


def _requested_mount(mount: Mount, places: ContainerPaths, host: Host) -> dict[str, Any]:
    access = "ro" if mount.read_only or mount.type == "image" else "rw"
    target = mount_point(mount.target)
    if mount.type == "tmpfs":
        options = ["nosuid", "nodev", "noexec", access]
        if mount.tmpfs_options is not None:
            if mount.tmpfs_options.size_bytes:
                options.append(f"size={mount.tmpfs_options.size_bytes}")
            if mount.tmpfs_options.mode:
                options.append(f"mode={mount.tmpfs_options.mode:o}")
            for option in mount.tmpfs_options.options:
                # `exec` removes `noexec`, and so on
                options = [other for other in options if other != f"no{option[0]}"] + ["=".join(option)]
        return _mount(target, "tmpfs", "tmpfs", *options)
    bind = mount.bind_options or BindOptions()
    if mount.read_only and host.recursive_read_only and not bind.read_only_non_recursive:
        # `ro` alone leaves the mounts below writable
        access = "rro"
    if mount.type in {"volume", "image"}:
        return _mount(target, "bind", places.volumes[mount.target], "rbind", "rprivate", access)
    recursive = "bind" if bind.non_recursive else "rbind"
    propagation = bind.propagation or default_propagation(mount.source, places.data_root)
    return _mount(target, "bind", mount.source, recursive, propagation, access)


def default_propagation(source: str, data_root: str) -> str:
    """Return the propagation of a bind mount for which none was requested.

    A container that sees the daemon's data root would otherwise keep the filesystems of other containers mounted there.
    """
    return "rslave" if data_root and overlaps(source, data_root) else "rprivate"


def overlaps(source: str, data_root: str) -> bool:
    """Whether one of two paths contains the other."""
    first, second = PurePosixPath(source), PurePosixPath(data_root)
    return first.is_relative_to(second) or second.is_relative_to(first)


def _root_propagation(mounts: list[dict[str, Any]]) -> str:
    """Return the propagation of the container's root, which must allow for that of its mounts; empty for private."""
    requested = {option for mount in mounts if mount["type"] == "bind" for option in mount["options"]}
    if requested & {"shared", "rshared"}:
        return "shared"
    return "rslave" if requested & {"slave", "rslave"} else ""


def _mount(target: str, kind: str, source: str, *options: str) -> dict[str, Any]:
    return {"destination": target, "type": kind, "source": source, "options": list(options)}
