"""Docker's ContainerSpec and its parts, from which the containers of tasks are created."""

from __future__ import annotations

from typing import Any

from shoal.model.base import Spec


class BindOptions(Spec):
    """Options of a bind mount."""

    propagation: str = ""
    non_recursive: bool = False
    create_mountpoint: bool = False
    read_only_non_recursive: bool = False
    read_only_force_recursive: bool = False


class Driver(Spec):
    """A driver's name and options."""

    name: str = ""
    options: dict[str, str] = {}


class VolumeOptions(Spec):
    """Options of a volume mount."""

    no_copy: bool = False
    labels: dict[str, str] = {}
    driver_config: Driver | None = None
    subpath: str = ""


class TmpfsOptions(Spec):
    """Options of a tmpfs: size in bytes and mode bits."""

    size_bytes: int = 0
    mode: int = 0
    options: tuple[tuple[str, ...], ...] = ()


class ImageOptions(Spec):
    """Options of an image mount: the directory or file of the image to mount, empty for the whole image."""

    subpath: str = ""


class Mount(Spec):
    """A mount in a container; `type` is bind, volume, tmpfs, image, npipe or cluster."""

    type: str = ""
    source: str = ""
    target: str = ""
    read_only: bool = False
    consistency: str = ""
    bind_options: BindOptions | None = None
    volume_options: VolumeOptions | None = None
    tmpfs_options: TmpfsOptions | None = None
    cluster_options: dict[str, Any] | None = None
    image_options: ImageOptions | None = None
    kept: Keeping | None = None


class Keeping(Spec):
    """Marks the mount of an anonymous volume that has become a service's data. Only the leader sets it.

    Attributes:
        is_declared: the client has sent a mount for this path, so it isn't just a volume of the image.
        is_named: that mount has a name. `options`: those that it has without one.
        slot: the one that has the volume while there are several.
        former_name: of the volume whose files this one takes over.
    """

    is_declared: bool = False
    is_named: bool = False
    options: VolumeOptions | None = None
    slot: int = 0
    former_name: str = ""


class HealthConfig(Spec):
    """A health check; durations are in nanoseconds, zero means the image's or Docker's default."""

    test: tuple[str, ...] = ()
    interval: int = 0
    timeout: int = 0
    start_period: int = 0
    start_interval: int = 0
    retries: int = 0


class CredentialSpec(Spec):
    """Windows credentials, which Linux nodes refuse."""

    config: str = ""
    file: str = ""
    registry: str = ""


class SELinuxContext(Spec):
    """SELinux labels of the process."""

    disable: bool = False
    user: str = ""
    role: str = ""
    type: str = ""
    level: str = ""


class SeccompOpts(Spec):
    """Seccomp mode (default, unconfined, custom) and, for custom, the profile in base64."""

    mode: str = ""
    profile: str = ""


class AppArmorOpts(Spec):
    """AppArmor mode (default, disabled)."""

    mode: str = ""


class Privileges(Spec):
    """Security options of the container."""

    credential_spec: CredentialSpec | None = None
    selinux_context: SELinuxContext | None = None
    seccomp: SeccompOpts | None = None
    app_armor: AppArmorOpts | None = None
    no_new_privileges: bool = False


class DNSConfig(Spec):
    """DNS settings of the container."""

    nameservers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


class ReferenceFileTarget(Spec):
    """The file for a secret or config; `mode` contains permission bits."""

    name: str = ""
    uid: str = ""
    gid: str = ""
    mode: int = 0


class SecretReference(Spec):
    """A secret that a container uses as a file. Managers set `version`, that of its data."""

    file: ReferenceFileTarget | None = None
    secret_id: str = ""
    secret_name: str = ""
    version: int = 0


class ConfigReference(Spec):
    """A config that a container uses as a file or at run time. Managers set `version`, that of its data."""

    file: ReferenceFileTarget | None = None
    runtime: dict[str, Any] | None = None
    config_id: str = ""
    config_name: str = ""
    version: int = 0


class Ulimit(Spec):
    """One resource limit."""

    name: str = ""
    hard: int = 0
    soft: int = 0


class PlatformImage(Spec):
    """An image of the swarm's own: the digest of its manifest, and its platform, such as `linux/arm64/v8`."""

    platform: str = ""
    digest: str = ""


class ImagePin(Spec):
    """The image that a tag meant on a kind of machine, such as `x86_64`: its id, and its registry's digest if any."""

    machine: str = ""
    id: str = ""
    digest: str = ""


class PullOptions(Spec):
    """Where to get the image; the API never returns this.

    `images`: chosen by the manager when the spec was submitted, if the image exists on nodes but in no registry.
    `pins`: after a rollback, the images with which the spec ran before.
    """

    registry_auth: str = ""
    images: tuple[PlatformImage, ...] = ()
    pins: tuple[ImagePin, ...] = ()
    # its deployment has built `images`, so they go before those of a registry in its name. Only this comes from clients
    is_built: bool = False


class ContainerSpec(Spec):
    """The container of a service's tasks. `command` replaces the image's entrypoint, `args` its command."""

    image: str = ""
    labels: dict[str, str] = {}
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    hostname: str = ""
    env: tuple[str, ...] = ()
    dir: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    privileges: Privileges | None = None
    init: bool | None = None
    stop_signal: str = ""
    tty: bool = False
    open_stdin: bool = False
    read_only: bool = False
    mounts: tuple[Mount, ...] = ()
    stop_grace_period: int | None = None
    healthcheck: HealthConfig | None = None
    hosts: tuple[str, ...] = ()
    dns_config: DNSConfig | None = None
    secrets: tuple[SecretReference, ...] = ()
    configs: tuple[ConfigReference, ...] = ()
    isolation: str = ""
    sysctls: dict[str, str] = {}
    capability_add: tuple[str, ...] = ()
    capability_drop: tuple[str, ...] = ()
    ulimits: tuple[Ulimit, ...] = ()
    oom_score_adj: int = 0
    pull_options: PullOptions | None = None
