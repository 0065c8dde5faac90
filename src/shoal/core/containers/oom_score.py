"""The order in which the kernel kills containers when their host runs out of memory. Pure.

The kernel kills the process with the largest sum of its score and its share of the memory, in thousandths.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.language.host_paths import is_host_interface
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.spec import Mount

OWN_DATA_SCORE, SHARED_DATA_SCORE, STATELESS_SCORE = 0, 500, 900
# builds, backups and copies of volumes, which can be repeated
BACKGROUND_SCORE = 1000
# while memory is short: of the largest stateless container, if it has this share
HOG_SCORE, HOG_SHARE = 990, 0.2


def data_mounts(mounts: Iterable[Mount]) -> list[Mount]:
    """Return the volumes and folders that a container can write to."""
    writable = (mount for mount in mounts if not mount.read_only)
    return [
        mount
        for mount in writable
        if mount.type in ("volume", "cluster") or (mount.type in ("", "bind") and not is_host_interface(mount.source))
    ]


def oom_score_of(config: ContainerConfig) -> int:
    """Return a container's score: the user's, else that of its service, else the one that its mounts suggest."""
    if config.oom_score_adj:
        return config.oom_score_adj
    if config.default_oom_score is not None:
        return config.default_oom_score
    return OWN_DATA_SCORE if data_mounts(config.mounts) else STATELESS_SCORE


def expendable_uses(configs: Mapping[str, ContainerConfig], used_bytes: Mapping[str, int]) -> dict[str, int]:
    """Keep the uses of stateless containers, and of background work, which is what isn't in `configs`."""
    return {
        name: used
        for name, used in used_bytes.items()
        if name not in configs or oom_score_of(configs[name]) >= STATELESS_SCORE
    }


def choose_hog(configs: Mapping[str, ContainerConfig], used_bytes: Mapping[str, int], capacity_bytes: int) -> str:
    """Return the container that should be killed before the other stateless ones; empty if none should.

    The kernel compares processes, so one that leaks small workers would outlive all its neighbours. Background work
    stays first while it is larger.
    """
    largest = max(expendable_uses(configs, used_bytes), key=lambda name: used_bytes[name], default="")
    has_default_score = largest in configs and not configs[largest].oom_score_adj
    return largest if has_default_score and used_bytes[largest] >= capacity_bytes * HOG_SHARE else ""
