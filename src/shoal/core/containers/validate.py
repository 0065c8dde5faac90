"""Validation of a service's ContainerSpec.

`normalise_container` corresponds to the conversion in Docker's daemon, and `validate_container` to the checks its
manager makes afterwards. A spec with two errors is therefore rejected for the one that Docker reports first.
"""

from __future__ import annotations

import posixpath
from collections.abc import Sequence

from shoal.core.containers.tmpfs import check_tmpfs_options
from shoal.errors import InvalidArgument, Unimplemented
from shoal.language.host_paths import mount_point
from shoal.language.image_reference import is_image_reference
from shoal.model.base import replace
from shoal.model.containers.spec import (
    ConfigReference,
    ContainerSpec,
    HealthConfig,
    Mount,
    Privileges,
    SecretReference,
)

MOUNT_TYPES = ("bind", "volume", "tmpfs", "npipe", "cluster")
PROPAGATIONS = ("", "rprivate", "private", "rshared", "shared", "rslave", "slave")
SECCOMP_MODES = ("", "default", "unconfined", "custom")
HEALTH_KINDS = ("", "NONE", "CMD", "CMD-SHELL")
APP_ARMOR_MODES = ("", "default", "disabled")
NANOSECONDS_PER_MILLISECOND = 1_000_000

# MAX_ARG_STRLEN with pages of 4 KiB, without the closing zero
MAX_TEXT_BYTES = 32 * 4096 - 1


def normalise_container(spec: ContainerSpec) -> ContainerSpec:
    """Return `spec` in canonical form: types in lower case, isolation stated.

    Raises:
        InvalidArgument: an invalid keyword, or a setting for Windows.
    """
    if spec.isolation.lower() not in ("", "default"):
        raise InvalidArgument(f'unsupported isolation: "{spec.isolation}": Linux nodes support "default" only')
    for config in spec.configs:
        _check_config_target(config)
    if spec.privileges is not None:
        _check_privileges(spec.privileges)
    return replace(spec, isolation="default", mounts=tuple(normalise_mount(mount) for mount in spec.mounts))


def _check_config_target(config: ConfigReference) -> None:
    if config.file is None and config.runtime is None:
        raise InvalidArgument("invalid Config: either File or Runtime should be set")
    if config.file is not None and config.runtime is not None:
        raise InvalidArgument("invalid Config: cannot specify both File and Runtime")


def _check_privileges(privileges: Privileges) -> None:
    credential = privileges.credential_spec
    if credential is not None and (credential.config or credential.file or credential.registry):
        raise InvalidArgument("--credential-spec is for Windows containers, and this swarm runs Linux nodes")
    if privileges.seccomp is not None:
        seccomp = privileges.seccomp
        if seccomp.mode not in SECCOMP_MODES:
            raise InvalidArgument(f'invalid Seccomp mode: "{seccomp.mode}": use default, unconfined or custom')
        if seccomp.profile and seccomp.mode != "custom":
            raise InvalidArgument("invalid Seccomp options: a Profile needs Mode custom")
        if seccomp.mode == "custom" and not seccomp.profile:
            raise InvalidArgument("invalid Seccomp options: Mode custom needs a Profile")
    if privileges.app_armor is not None and privileges.app_armor.mode not in APP_ARMOR_MODES:
        raise InvalidArgument(f'invalid AppArmor mode: "{privileges.app_armor.mode}": use default or disabled')


def normalise_mount(mount: Mount) -> Mount:
    """Return a mount with its type in lower case. Raises InvalidArgument for an invalid type or propagation."""
    kind = mount.type.lower()
    if kind not in MOUNT_TYPES:
        raise InvalidArgument(f'invalid MountType: "{mount.type}" (--mount type)')
    if kind in ("npipe", "cluster"):
        raise InvalidArgument(
            f'invalid mount "{mount.target}": type {kind} is not supported: use bind, volume or tmpfs'
        )
    if mount.bind_options is not None and mount.bind_options.propagation.lower() not in PROPAGATIONS:
        raise InvalidArgument(
            f'invalid MountBindPropagation: "{mount.bind_options.propagation}" (--mount bind-propagation)'
        )
    return replace(mount, type=kind)


def validate_references(spec: ContainerSpec) -> None:
    """Check that secrets and configs are well-formed, and that no two have the same target. Raises InvalidArgument."""
    _check_targets("secret", spec.secrets)
    _check_targets("config", spec.configs)


def _check_targets(word: str, references: Sequence[SecretReference | ConfigReference]) -> None:
    owners: dict[str, str] = {}
    for reference in references:
        if isinstance(reference, SecretReference):
            identifier, name = reference.secret_id, reference.secret_name
        else:
            identifier, name = reference.config_id, reference.config_name
        if not identifier or not name:
            raise InvalidArgument(f"malformed {word} reference")
        if reference.file is None:
            if isinstance(reference, SecretReference):
                raise InvalidArgument(f"malformed {word} reference, no target provided")
            raise Unimplemented(
                f"config {name} as Runtime (a credential spec) is not supported: use it as a file (File)"
            )
        target = reference.file.name
        if target in ("", "."):
            raise InvalidArgument(f"malformed file {word} reference, invalid target file name provided")
        if target in owners:
            raise InvalidArgument(
                f"{word} references '{owners[target]}' and '{name}' have a conflicting target: '{target}'"
            )
        owners[target] = name


def validate_container(spec: ContainerSpec) -> None:
    """Check image, mounts, health check and variables. Raises InvalidArgument."""
    if not spec.image:
        raise InvalidArgument("ContainerSpec: image reference must be provided")
    if not is_image_reference(spec.image):
        raise InvalidArgument(f'ContainerSpec: "{spec.image}" is not a valid repository/tag')
    targets: set[str] = set()
    for mount in spec.mounts:
        if mount.target in targets:
            raise InvalidArgument(f"ContainerSpec: duplicate mount point: {mount.target} (--mount)")
        targets.add(mount.target)
    for mount in spec.mounts:
        check_mount(mount)
    if spec.healthcheck is not None:
        check_health(spec.healthcheck, "ContainerSpec: ", "HealthConfig")
    if spec.stop_grace_period is not None and spec.stop_grace_period < 0:
        raise InvalidArgument("--stop-grace-period cannot be negative")
    check_process_texts(spec.env, (*spec.command, *spec.args))


def check_process_texts(variables: Sequence[str], words: Sequence[str]) -> None:
    """Refuse what Linux wouldn't start a process with. Raises InvalidArgument."""
    named = [
        (f"the variable {each.partition('=')[0][:64]}", each) for each in variables if len(each) * 4 > MAX_TEXT_BYTES
    ]
    for what, text in (*named, *(("a word of the command", each) for each in words)):
        if (size_bytes := len(text.encode(errors="replace"))) > MAX_TEXT_BYTES:
            raise InvalidArgument(
                f"{what} has {size_bytes} bytes, and Linux gives a process at most {MAX_TEXT_BYTES}: "
                "put it into a secret or a config, which the task reads as a file"
            )


def check_mount(mount: Mount) -> None:
    """Reject mounts that every node would refuse when it creates the container. Raises InvalidArgument."""
    if not mount.target.startswith("/") or mount_point(mount.target) == "/":
        raise InvalidArgument(f'invalid mount target, must be an absolute path below the root: "{mount.target}"')
    if mount.type == "bind" and not mount.source.startswith("/"):
        raise InvalidArgument(f"invalid bind mount source, must be an absolute path: {mount.source}")
    if mount.type == "volume" and mount.source.startswith("/"):
        raise InvalidArgument(f"invalid volume mount source, must not be an absolute path: {mount.source}")
    if mount.type == "tmpfs" and mount.source:
        raise InvalidArgument("invalid tmpfs source, source must be empty")
    check_tmpfs_options(mount)
    if mount.type == "volume" and mount.volume_options is not None:
        check_subpath(mount.volume_options.subpath)


def check_subpath(subpath: str) -> None:
    """Reject a part of a volume or image that is outside of it, as written. Raises InvalidArgument."""
    if subpath.startswith("/") or posixpath.normpath(subpath).partition("/")[0] == "..":
        raise InvalidArgument(f"subpath must be a relative path within the volume: {subpath}")


def check_health(health: HealthConfig, prefix: str, field: str) -> None:
    """Validate a health check. Raises InvalidArgument with `prefix` and the name of the field."""
    durations = (
        ("Interval", "interval", health.interval),
        ("Timeout", "timeout", health.timeout),
        ("StartPeriod", "start-period", health.start_period),
        ("StartInterval", "start-interval", health.start_interval),
    )
    for name, flag, duration in durations:
        if duration != 0 and duration < NANOSECONDS_PER_MILLISECOND:
            raise InvalidArgument(f"{prefix}{name} in {field} cannot be less than 1ms (--health-{flag})")
    if health.test and health.test[0] not in HEALTH_KINDS:
        words = ", ".join(kind for kind in HEALTH_KINDS if kind)
        raise InvalidArgument(f"{prefix}Test in {field} starts with {health.test[0]!r}: use one of {words}")
    if health.retries < 0:
        raise InvalidArgument(f"{prefix}Retries in {field} cannot be negative (--health-retries)")
