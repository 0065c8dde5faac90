"""The keys of a service that a swarm has no means for.

A key is refused if the service would run without a program, files or isolation that it asks for. A key that only tunes
or names something gets a warning, as with `docker stack deploy`.
"""

from __future__ import annotations

from shoal.compose.converting.conversion import Conversion, Fields
from shoal.compose.converting.gpus import gpu_names

# each with its remedy
REFUSED = {
    "post_start": "move its commands to pre_start, or into the entrypoint",
    "pre_stop": "let the program do that when it gets its stop_signal",
    "volumes_from": "list the volumes in both services",
    "volume_driver": "set driver for each volume, in the volumes section",
    "use_api_socket": "mount /var/run/docker.sock instead",
    "models": "run the model as a service, and name its address in environment",
    "provider": "only the type postgres is; describe this service by an image",
    "runtime": "tasks run with runc; remove it, and for a GPU write gpus: all",
    "uts": "remove it, and for the node's name write hostname: '{{.Node.Hostname}}'",
    "cgroup": "remove it; a mount of /sys/fs/cgroup shows the node's groups",
    "userns_mode": "tasks have the node's users; remove it, and set user",
    "umask": "begin the command or the entrypoint with it, as in sh -c 'umask 027 && exec PROGRAM'",
    "device_cgroup_rules": "name the devices, or their directory, in devices",
}
# what tasks get anyway
_USUAL_VALUES = {"runtime": "runc", "volume_driver": "local", "cgroup": "private", "userns_mode": "host"}
IGNORED = frozenset(
    {
        "cgroup_parent", "cgroupns_mode", "credential_spec", "domainname", "external_links", "mac_address",
        "storage_opt", "blkio_config", "cpu_count", "cpu_percent", "cpu_rt_period", "cpu_rt_runtime", "cpu_shares",
        "cpuset", "oom_kill_disable", "gw_priority",
    }
)  # fmt: skip


def report_unavailable(conversion: Conversion, fields: Fields) -> None:
    for key in sorted(IGNORED & fields.keys()):
        conversion.warn(fields[key], f"{key} is ignored: services don't support it")
    for key in sorted(REFUSED.keys() & fields.keys()):
        with conversion.problems.caught():
            if _has_effect(key, fields):
                raise fields[key].error(f"{key} isn't available for services: {REFUSED[key]}")


def _has_effect(key: str, fields: Fields) -> bool:
    value = fields[key].value
    if key == "use_api_socket":
        return fields[key].boolean()
    if key == "umask":
        # YAML reads 0022 as the number 18
        return value not in (None, "", 0o22, "22", "022", "0022")
    if key == "runtime" and value == "nvidia":
        return not gpu_names(fields)
    return bool(value) and value != _USUAL_VALUES.get(key)
