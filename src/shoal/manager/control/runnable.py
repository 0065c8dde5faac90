"""Refuses services whose tasks every node would reject, by putting a made-up task through the nodes' own checks.

What depends on a node (its kernel, plugins, settings and files) is left to that node.
"""

from __future__ import annotations

from shoal.core.containers.volume import LOCAL_DRIVER, check_volume, volume_requests
from shoal.core.networks.kinds import PREDEFINED_BY_NAME
from shoal.core.services.data_sources import all_mounts
from shoal.core.services.defaults import is_job, restart_policy
from shoal.core.services.payload_versions import at_version
from shoal.core.settings.service import KIND
from shoal.core.tasks.container_config import trial_config
from shoal.core.tasks.payload_files import Payloads
from shoal.engine.runtime.host import CAPABILITIES, RLIMITS, Host
from shoal.engine.runtime.log_options import DRIVERS, forwards, log_settings, needs_plugin
from shoal.engine.runtime.log_receivers import receiver_settings
from shoal.engine.runtime.oci import check_config
from shoal.engine.signals import parse_signal
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.host_paths import mount_point
from shoal.manager.control.service_payloads import uses_of
from shoal.model.base import replace
from shoal.model.containers.container import HOST_NETWORK, ContainerConfig
from shoal.model.containers.spec import Mount
from shoal.model.containers.standalone import HOST
from shoal.model.objects import Config, Node, Secret
from shoal.model.specs import ServiceSpec
from shoal.store.view import View

# built into Docker, so nobody is about to install a plugin of that name
DOCKERS_OTHER_LOG_DRIVERS = ("awslogs", "etwlogs", "gcplogs", "logentries")
# a node's own log options may supply these, and they decide which others are valid
_RECEIVER_ADDRESSES = {
    "gelf": {"gelf-address"},
    "splunk": {"splunk-url", "splunk-token"},
    "syslog": {"syslog-address"},
}
_UNLIMITED_HOST = Host(
    machine="x86_64",
    capabilities=frozenset(f"CAP_{name}" for name in CAPABILITIES),
    hard_limits=dict.fromkeys(RLIMITS, -1),
    oom_score_adj=0,
    cgroup_v2=True,
    cgroup_mounts=(),
    cpu_count=1,
    memory_bytes=0,
    recursive_read_only=True,
    init_program="init",
)


def check_runnable(view: View, spec: ServiceSpec, stored: ServiceSpec | None = None) -> None:
    """Raise InvalidArgument if no task of a valid spec could start, unless the `stored` one has the same obstacle."""
    obstacle = _obstacle(view, spec)
    if obstacle and (stored is None or obstacle != _obstacle(view, stored)):
        raise InvalidArgument(obstacle)


def _obstacle(view: View, spec: ServiceSpec) -> str:
    try:
        _check_reservations(spec)
        _check_mount_points(spec)
        if (
            KIND.of(spec.labels) == "once"
            and restart_policy(spec.task_template).condition == "any"
            and not is_job(spec)
        ):
            raise KIND.refusal('it would be restarted for ever: add `restart: "no"`, or --restart-condition none')
        config = trial_config(spec, _payloads(view, spec))
        is_on_host = any(each.target == PREDEFINED_BY_NAME[HOST].id for each in spec.task_template.networks)
        # how many processors there are is up to the node
        config = replace(config, nano_cpus=0, network_namespace=HOST_NETWORK if is_on_host else None)
        check_config(config, _UNLIMITED_HOST)
        if config.stop_signal:
            parse_signal(config.stop_signal)
        for volume in volume_requests(config).values():
            if volume.driver in ("", LOCAL_DRIVER):
                check_volume(volume.name, volume.driver_opts)
        _check_log_driver(view, config)
    except ShoalError as error:
        return error.message
    return ""


def _check_mount_points(spec: ServiceSpec) -> None:
    """Of two mounts at `/data` and `/data/`, one would hide the other's files."""
    by_point: dict[str, Mount] = {}
    for mount in all_mounts(spec):
        point = mount_point(mount.target)
        if by_point.setdefault(point, mount) != replace(mount, target=by_point[point].target):
            raise InvalidArgument(f"duplicate mount point: {point}; one mount would hide the other, so remove one")


def _payloads(view: View, spec: ServiceSpec) -> Payloads:
    found = [at_version(use.payload, use.version) for use in uses_of(view, spec)]  # type: ignore[type-var]
    return Payloads(
        secrets={each.id: each for each in found if isinstance(each, Secret)},
        configs={each.id: each for each in found if isinstance(each, Config)},
    )


def _check_reservations(spec: ServiceSpec) -> None:
    resources = spec.task_template.resources
    for resource in resources.reservations.generic_resources if resources and resources.reservations else ():
        amount = (resource.discrete_resource_spec or {}).get("Value", 0)
        if resource.named_resource_spec or not isinstance(amount, int) or amount < 0:
            raise InvalidArgument("--generic-resource: reserve a number of a kind, such as gpu=1")


def _check_log_driver(view: View, config: ContainerConfig) -> None:
    driver, options = config.log_driver, config.log_options
    if driver in DOCKERS_OTHER_LOG_DRIVERS:
        installed = (each.name for node in view.find(Node) for each in node.description.plugins if each.type == "Log")
        if not any(name.partition(":")[0] == driver for name in installed):
            raise InvalidArgument(
                f'--log-driver: no node has the log driver "{driver}"; use one of {", ".join(DRIVERS)}, or a plugin'
            )
    # without a name it is the node's default driver
    if driver and not needs_plugin(config):
        log_settings(config, "")
        if forwards(config) and _RECEIVER_ADDRESSES.get(driver, set()) <= options.keys():
            receiver_settings(driver, options)
