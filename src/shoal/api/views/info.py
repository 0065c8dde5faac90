"""Builds the responses for `docker info` and `docker version`."""

from __future__ import annotations

from shoal.api.context import HostFacts
from shoal.api.routing import API_VERSION, MIN_API_VERSION
from shoal.api.views.shared import time_text
from shoal.language.platform import architecture_of
from shoal.lib.json_types import Json
from shoal.model.containers.runtimes import RUNC, Runtime
from shoal.model.objects import NodeDescription

FIREWALL_SINCE = (1, 49)
BRIDGE_FILTERS_UNTIL, EXPECTED_COMMITS_UNTIL = (1, 50), (1, 49)
BUILD_TIME = "2026-11-23T00:00:00.000000000+00:00"


def version_view(version: str, shoal_version: str, host: HostFacts) -> Json:
    """Return `GET /version`: the Docker version this API reports, and Shoal's own as a component."""
    architecture = architecture_of(host.architecture)
    details = {
        "ApiVersion": API_VERSION,
        "Arch": architecture,
        "BuildTime": BUILD_TIME,
        "Experimental": "false",
        "GitCommit": "shoal",
        "GoVersion": "none",
        "KernelVersion": host.kernel_version,
        "MinAPIVersion": MIN_API_VERSION,
        "Os": "linux",
    }
    components: list[Json] = [
        {"Name": "Engine", "Version": version, "Details": details},
        {"Name": "Shoal", "Version": shoal_version, "Details": {"Language": "Python"}},
    ]
    if host.runtime_version:
        component = {"Name": host.runtimes.default, "Version": host.runtime_version, "Details": {"GitCommit": ""}}
        components.append(component)
    return {
        "Platform": {"Name": "Shoal"},
        "Components": components,
        "Version": version,
        "ApiVersion": API_VERSION,
        "MinAPIVersion": MIN_API_VERSION,
        "GitCommit": "shoal",
        "GoVersion": "none",
        "Os": "linux",
        "Arch": architecture,
        "KernelVersion": host.kernel_version,
        "BuildTime": BUILD_TIME,
    }


def info_view(
    host: HostFacts, description: NodeDescription, version: str, counts: Json, swarm: Json, now_ns: int
) -> Json:
    """Return `GET /info`.

    Args:
        host: facts about the machine and the daemon.
        description: the node's description in the swarm.
        version: the Docker version this API reports.
        counts: containers by state and images, as `Containers`, `ContainersRunning`, ….
        swarm: the section `Swarm`.
        now_ns: the time.
    """
    pools = [{"Base": base, "Size": size} for base, size in host.address_pools]
    warnings = [*host.warnings, *_missing_limits(host), *swarm.get("Warnings", ())]
    return {
        "ID": host.daemon_id,
        **counts,
        "Driver": host.storage_driver,
        "DriverStatus": [["Backing Filesystem", host.backing_filesystem], ["Supports d_type", "true"]],
        "Plugins": {
            "Volume": [plugin.name for plugin in description.plugins if plugin.type == "Volume"],
            "Network": [plugin.name for plugin in description.plugins if plugin.type == "Network"],
            "Authorization": None,
            "Log": [plugin.name for plugin in description.plugins if plugin.type == "Log"],
        },
        "MemoryLimit": host.limits_memory,
        "SwapLimit": host.limits_swap,
        "CpuCfsPeriod": True,
        "CpuCfsQuota": True,
        "CPUShares": True,
        "CPUSet": True,
        "PidsLimit": True,
        "IPv4Forwarding": host.forwards_ipv4,
        "Debug": host.debug,
        "NFd": host.open_files,
        "OomKillDisable": host.cgroup_version == "1",
        "NGoroutines": 0,
        "SystemTime": time_text(now_ns),
        "LoggingDriver": host.log_driver,
        "CgroupDriver": host.cgroup_driver,
        "CgroupVersion": host.cgroup_version,
        "NEventsListener": 0,
        "KernelVersion": host.kernel_version,
        "OperatingSystem": host.operating_system,
        "OSVersion": host.os_version,
        "OSType": "linux",
        "Architecture": host.architecture,
        "IndexServerAddress": "https://index.docker.io/v1/",
        "RegistryConfig": _registry_view(host),
        "NCPU": host.cpus,
        "MemTotal": host.memory_bytes,
        "GenericResources": _generic_resources(description),
        "DockerRootDir": host.data_root,
        "HttpProxy": host.proxies[0],
        "HttpsProxy": host.proxies[1],
        "NoProxy": host.proxies[2],
        "Name": host.hostname,
        "Labels": list(host.labels),
        "ExperimentalBuild": False,
        "ServerVersion": version,
        "Runtimes": {name: _runtime_view(runtime) for name, runtime in sorted(host.runtimes.by_name.items())},
        "DefaultRuntime": host.runtimes.default,
        "Swarm": swarm,
        "LiveRestoreEnabled": False,
        "Isolation": "",
        "InitBinary": "docker-init",
        "ContainerdCommit": {"ID": ""},
        "RuncCommit": {"ID": host.runtime_version if host.runtimes.default == RUNC else ""},
        "InitCommit": {"ID": ""},
        "SecurityOptions": list(host.security_options),
        "CDISpecDirs": list(host.cdi_directories),
        "Warnings": warnings or None,
        **({"DefaultAddressPools": pools} if pools else {}),
    }


def info_of_version(view: Json, version: tuple[int, int]) -> Json:
    """Add what only some versions of the API return."""
    if version >= FIREWALL_SINCE:
        view["FirewallBackend"] = {"Driver": "nftables"}
    if version < BRIDGE_FILTERS_UNTIL:
        view |= {"BridgeNfIptables": False, "BridgeNfIp6tables": False}
    if version < EXPECTED_COMMITS_UNTIL:
        for key in ("ContainerdCommit", "RuncCommit", "InitCommit"):
            view[key] = {**view[key], "Expected": view[key]["ID"]}
    return view


def _runtime_view(runtime: Runtime) -> Json:
    return {"path": runtime.path, **({"runtimeArgs": list(runtime.arguments)} if runtime.arguments else {})}


def _missing_limits(host: HostFacts) -> list[str]:
    if not host.limits_memory:
        return ["WARNING: No memory limit support"]
    return [] if host.limits_swap else ["WARNING: No swap limit support"]


def _registry_view(host: HostFacts) -> Json:
    networks = ["::1/128", *(registry for registry in host.insecure_registries if "/" in registry)]
    names = [registry for registry in host.insecure_registries if "/" not in registry]
    # as Docker shows them
    mirrors = [f"{mirror.rstrip('/')}/" for mirror in host.registry_mirrors]
    indexes: Json = {"docker.io": {"Name": "docker.io", "Mirrors": mirrors, "Secure": True, "Official": True}}
    for name in names:
        indexes[name] = {"Name": name, "Mirrors": [], "Secure": False, "Official": False}
    return {
        "AllowNondistributableArtifactsCIDRs": None,
        "AllowNondistributableArtifactsHostnames": None,
        "InsecureRegistryCIDRs": networks,
        "IndexConfigs": indexes,
        "Mirrors": mirrors or None,
    }


def _generic_resources(description: NodeDescription) -> list[Json] | None:
    resources = description.resources.generic_resources
    views: list[Json] = []
    for resource in resources:
        if resource.named_resource_spec is not None:
            views.append({"NamedResourceSpec": resource.named_resource_spec})
        if resource.discrete_resource_spec is not None:
            views.append({"DiscreteResourceSpec": resource.discrete_resource_spec})
    return views or None
