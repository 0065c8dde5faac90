"""Says for every field of a spec whether a `deploy` token may set it. A test fails for a field that is missing here."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import cache
from itertools import compress
from typing import Any

import msgspec

# By type: the fields that any token may set, or that `admission.py` examines; and those that need `--allow field:NAME`.
FIELDS = {
    "ServiceSpec": ("name labels task_template mode update_config rollback_config networks endpoint_spec", ""),
    "ServiceMode": ("replicated global_ replicated_job global_job", ""),
    "ReplicatedService": ("replicas", ""),
    "ReplicatedJob": ("max_concurrent total_completions", ""),
    "UpdateConfig": ("parallelism delay failure_action monitor max_failure_ratio order", ""),
    "EndpointSpec": ("mode ports", ""),
    "PortConfig": ("name protocol target_port published_port publish_mode", ""),
    "TaskSpec": (
        "container_spec resources restart_policy placement networks force_update",
        "plugin_spec network_attachment_spec log_driver runtime",
    ),
    "ResourceRequirements": ("limits reservations swap_bytes memory_swappiness", ""),
    "Limit": ("nano_cpus memory_bytes pids", ""),
    "Resources": ("nano_cpus memory_bytes", "generic_resources"),
    "RestartPolicy": ("condition delay max_attempts window", ""),
    "Placement": ("constraints preferences max_replicas platforms", ""),
    "PlacementPreference": ("spread", ""),
    "SpreadOver": ("spread_descriptor", ""),
    "Platform": ("architecture os", ""),
    "NetworkAttachmentConfig": ("target aliases", "driver_opts"),
    "ContainerSpec": (
        (
            "image labels command args hostname env dir user groups privileges init stop_signal tty open_stdin "
            "read_only mounts stop_grace_period healthcheck hosts dns_config secrets configs isolation capability_add "
            "capability_drop pull_options"
        ),
        "sysctls ulimits oom_score_adj",
    ),
    "Privileges": ("no_new_privileges", "credential_spec selinux_context seccomp app_armor"),
    "Mount": (
        "type source target read_only consistency bind_options volume_options tmpfs_options image_options kept",
        "cluster_options",
    ),
    # the leader drops what a client sends here
    "Keeping": ("is_declared is_named options slot former_name", ""),
    "BindOptions": ("non_recursive create_mountpoint read_only_non_recursive read_only_force_recursive", "propagation"),
    "VolumeOptions": ("no_copy labels subpath", "driver_config"),
    "TmpfsOptions": ("size_bytes mode options", ""),
    "ImageOptions": ("subpath", ""),
    "HealthConfig": ("test interval timeout start_period start_interval retries", ""),
    "DNSConfig": ("nameservers search options", ""),
    "SecretReference": ("file secret_id secret_name version", ""),
    "ConfigReference": ("file config_id config_name version", "runtime"),
    "ReferenceFileTarget": ("name uid gid mode", ""),
    "PullOptions": ("registry_auth images pins is_built", ""),
    "PlatformImage": ("platform digest", ""),
    "ImagePin": ("machine id digest", ""),
    "NetworkSpec": (
        "name labels driver scope internal attachable enable_ipv4 enable_ipv6",
        "ingress ipam options config_only config_from",
    ),
    "SecretSpec": ("name labels data templating", "driver"),
    "ConfigSpec": ("name labels data templating", ""),
    "Driver": ("name options", ""),
}
# values of the latter fields that need no grant
_IS_HARMLESS: dict[str, Callable[[Any], bool]] = {
    # other drivers connect from the host, and read its files
    "log_driver": lambda driver: (
        driver.name in ("json-file", "local", "none")
        or (not driver.name and all(key.startswith("max-") for key in driver.options or ()))
    ),
    "runtime": lambda name: name == "container",
    "sysctls": lambda names: all(re.fullmatch(r"net(\.[\w-]+)+", name) for name in names),
    "oom_score_adj": lambda score: score > 0,
    "seccomp": lambda options: options.mode == "default",
    "app_armor": lambda options: options.mode == "default",
    "propagation": lambda mode: mode in ("private", "rprivate"),
    "driver_config": lambda driver: driver.name in ("", "local") and not driver.options,
    "ipam": lambda ipam: ipam.driver in ("", "default") and not ipam.config and not ipam.options,
    "options": lambda options: options.keys() == {"encrypted"},
}
# The same two classes for core/settings/service.py, without `shoal.`; the grant is `--allow label:NAME`.
SETTINGS = (
    (
        "kind lb ingress.policy port-addresses drain update.progress-deadline update.strategy update.canary "
        "update.canary.promote-after update.auto restart.backoff rebalance depends-on shm-size one-off stateful "
        "stateful.on-drain stateful.failover shared-data home quorum quorum.replace-after ready primary "
        "preview replaceable schedule volume-kind own-folders "
        "backup.repository backup.schedule backup.keep backup.command backup.consistency backup.load backup.check "
        "backup.external "
        "backup.rehearse backup.skip swarm.cronjob.enable swarm.cronjob.schedule swarm.cronjob.skip-running "
        "swarm.cronjob.replicas cron.timezone cron.missed cron.history autoscale autoscale.cpu autoscale.memory "
        "autoscale.requests autoscale.down-after autoscale.ignore https https.port https.certificate https.wait "
        "https.canary-weight https.allow https.auth https.log https.traefik https.protocol https.redirect "
        "https.error-share https.check "
        "https.strip-prefix https.request-header.NAME https.response-header.NAME https.hsts https.compress "
        "https.sticky https.forward-auth https.forward-auth.headers https.rate-limit https.max-body https.maintenance"
    ),
    "privileged devices pid-mode ipc-mode",
)


def restricted_fields(value: object, path: str = "") -> Iterator[str]:
    """Yield the paths, in the API's spelling, of the fields in a spec that need a grant."""
    if isinstance(value, tuple):
        for item in value:
            yield from restricted_fields(item, path)
    elif isinstance(value, msgspec.Struct):
        fields = zip(_fields_of(type(value)), parts := msgspec.structs.astuple(value), strict=True)
        for (name, spelled, is_allowed), part in compress(fields, parts):
            if is_allowed:
                yield from restricted_fields(part, f"{path}{spelled}.")
            elif _is_set(part) and not (name in _IS_HARMLESS and _IS_HARMLESS[name](part)):
                yield path + spelled


@cache
def _fields_of(kind: type[msgspec.Struct]) -> list[tuple[str, str, bool]]:
    allowed = FIELDS.get(kind.__name__, ("", ""))[0].split()
    return [(each.name, each.encode_name, each.name in allowed) for each in msgspec.structs.fields(kind)]


def _is_set(value: object) -> bool:
    return any(map(_is_set, msgspec.structs.astuple(value))) if isinstance(value, msgspec.Struct) else bool(value)
