"""Rules for volumes: names, options, and which containers use them. Pure."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from shoal.core.databases.servers import SERVERS, server_of_image
from shoal.errors import InvalidArgument, Unimplemented
from shoal.language.host_paths import is_data_folder, mount_point
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig, ImageRecord
from shoal.model.containers.spec import Driver, Mount, VolumeOptions
from shoal.model.containers.volume import VolumeRequest

# limit of a directory name, minus a prefix used during removal
MAX_NAME_BYTES = 240
LOCAL_DRIVER = "local"
# marks anonymous volumes
ANONYMOUS = "com.docker.volume.anonymous"
# marks one that has become a service's data, and no longer goes with its container
KEPT = "shoal.kept-volume"
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")
# the options that another option of the local driver requires, as in Docker
_NEEDED = {"type": ("device",), "device": ("type",), "o": ("device", "type")}
# filesystems for which the kernel doesn't resolve the server's name
_WITH_ADDRESS = ("nfs", "nfs4", "cifs")
_SECRET_KEY = re.compile("pass|secret|token|key", re.IGNORECASE)
# among mount options, where a comma in a password is doubled
_PASSWORD = re.compile(r"\b((?:pass|password2?|secret)=)(?:,,|[^,])*")
_HIDDEN = "********"


def check_volume(name: str, options: Mapping[str, str]) -> None:
    """Reject what the local driver does not support, with Docker's own messages."""
    if not _NAME.fullmatch(name):
        raise InvalidArgument(
            f'create {name}: "{name}" includes invalid characters for a local volume name, '
            'only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, use absolute path'
        )
    if len(name) > MAX_NAME_BYTES:
        raise InvalidArgument(f"create {name[:40]}…: volume name is too long, at most {MAX_NAME_BYTES} characters")
    if len(name) == 1:
        raise InvalidArgument(
            f"create {name}: volume name is too short, names should be at least two alphanumeric characters"
        )
    for option in options:
        if option == "size":
            raise Unimplemented(f'create {name}: option "size" needs project quotas, which Shoal does not support')
        if option not in _NEEDED:
            raise InvalidArgument(f'create {name}: invalid option: "{option}"')
        for needed in _NEEDED[option]:
            if not options.get(needed):
                raise InvalidArgument(f'create {name}: missing required option: "{needed}"')


def server_of(options: Mapping[str, str]) -> str:
    """Return the server of a network filesystem (`addr=` in its options), empty for other filesystems."""
    if options.get("type") not in _WITH_ADDRESS:
        return ""
    words = options.get("o", "").split(",")
    return next((word.removeprefix("addr=") for word in words if word.startswith("addr=")), "")


def mount_command(options: Mapping[str, str], target: str, address: str = "") -> list[str]:
    """Return the command that mounts a volume.

    Args:
        options: options of the local driver; `o` is passed on unchanged.
        target: the mount point.
        address: the resolved address of the server in `o`, if there is one.
    """
    words = [word for word in options.get("o", "").split(",") if word]
    if address:
        words = [f"addr={address}" if word.startswith("addr=") else word for word in words]
    # -i: like Docker, use only what the kernel supports itself, no helper programs
    command = ["mount", "-i", "-t", options["type"], options["device"], target]
    if options["type"] == "none" or "bind" in words or "rbind" in words:
        command = ["mount", options["device"], target]
    return [*command, "-o", ",".join(words)] if words else command


def is_anonymous(mount: Mount) -> bool:
    return mount.type == "volume" and mount.volume_options is not None and ANONYMOUS in mount.volume_options.labels


def uncovered(targets: Iterable[str], mounts: Iterable[Mount]) -> list[str]:
    """Return the targets of declared volumes at which there is no mount. Each gets an anonymous volume."""
    covered = {mount_point(mount.target) for mount in mounts}
    return [target for target in targets if mount_point(target) not in covered]


def with_names(config: ContainerConfig, of_image: Iterable[str], make_name: Callable[[], str]) -> ContainerConfig:
    """Return a container's config with a name for each anonymous volume, including those its image declares.

    Args:
        config: the container.
        of_image: mount points of the image's volumes.
        make_name: returns a new name on each call.
    """
    requested = [Mount(type="volume", target=target) for target in uncovered(of_image, config.mounts)]
    return replace(config, mounts=tuple(_with_name(mount, make_name) for mount in (*config.mounts, *requested)))


def anonymous_volumes(config: ContainerConfig) -> dict[str, str]:
    """Return the names of a container's anonymous volumes on the node's own disk, by mount point."""
    plain = {
        name
        for name, each in volume_requests(config).items()
        if each.driver in ("", LOCAL_DRIVER) and not each.driver_opts
    }
    return {mount.target: mount.source for mount in config.mounts if is_anonymous(mount) and mount.source in plain}


def with_undeclared_volume(config: ContainerConfig, image: ImageRecord) -> ContainerConfig:
    """Return a task's config with an anonymous volume for a server that would otherwise save into its container."""
    program = posixpath.basename(next(iter(image.command or ()), ""))
    # an image that is built on such a server's has another name
    derived = (
        each for each in SERVERS if program in each.memory_servers and image.working_dir == each.undeclared_volume
    )
    server = server_of_image(config.image) or next(derived, None)
    if server is None or not server.undeclared_volume or not uncovered([server.undeclared_volume], config.mounts):
        return config
    return replace(config, mounts=(*config.mounts, Mount(type="volume", target=server.undeclared_volume)))


def with_inherited(config: ContainerConfig, inherited: Mapping[str, str]) -> ContainerConfig:
    """Return a new container's config with the `anonymous_volumes` of an earlier one."""
    own = {mount.target: mount for mount in config.mounts}
    for target, name in inherited.items():
        own[target] = _with_name(own.get(target, Mount(type="volume", target=target)), partial(str, name))
    return replace(config, mounts=tuple(own.values())) if inherited else config


def _with_name(mount: Mount, make_name: Callable[[], str]) -> Mount:
    if mount.type != "volume" or mount.source:
        return mount
    options = mount.volume_options or VolumeOptions()
    labels = {**options.labels, ANONYMOUS: ""}
    return replace(mount, source=make_name(), volume_options=replace(options, labels=labels))


def volumes_of(config: ContainerConfig) -> frozenset[str]:
    """Return the names of the volumes a container refers to."""
    return frozenset(mount.source for mount in config.mounts if mount.type == "volume" and mount.source)


def data_of(config: ContainerConfig, *, written: bool = False) -> frozenset[str]:
    """Return a container's volumes and its folders that may hold data, or only the `written` ones."""
    mounts = (mount for mount in config.mounts if mount.source and not (written and mount.read_only))
    return frozenset(mount.source for mount in mounts if mount.type == "volume" or is_data_folder(mount.source))


def volume_requests(config: ContainerConfig) -> dict[str, VolumeRequest]:
    """Return how each named volume of a container is created if it doesn't exist; its first mount decides."""
    found: dict[str, VolumeRequest] = {}
    for mount in config.mounts:
        if mount.type == "volume" and mount.source and mount.source not in found:
            options = mount.volume_options or VolumeOptions()
            driver = options.driver_config or Driver()
            found[mount.source] = VolumeRequest(
                name=mount.source, driver=driver.name, driver_opts=driver.options, labels=options.labels
            )
    return found


def options_text(options: Mapping[str, str]) -> str:
    """Describe a volume's options for messages and logs, without passwords."""
    pairs = (f"{key}={_HIDDEN if _SECRET_KEY.search(key) else value}" for key, value in sorted(options.items()))
    return " ".join(_PASSWORD.sub(rf"\1{_HIDDEN}", pair) for pair in pairs)


def users_of(name: str, containers: Iterable[tuple[str, ContainerConfig]]) -> tuple[str, ...]:
    """Return the ids of the containers (id, config) that refer to a volume."""
    return tuple(sorted(id_ for id_, config in containers if name in volumes_of(config)))
