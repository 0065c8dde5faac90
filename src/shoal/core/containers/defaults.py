"""The daemon's defaults for log drivers and resource limits. Pure."""

from __future__ import annotations

from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig, ContainerDefaults


def with_log_and_limits(config: ContainerConfig, defaults: ContainerDefaults) -> ContainerConfig:
    """Return the configuration of a new container with what it leaves to the daemon."""
    driver = config.log_driver or defaults.log_driver
    # the options for the copy on disk apply to every driver
    is_default = driver == defaults.log_driver
    options = {name: value for name, value in defaults.log_options.items() if is_default or name.startswith("cache-")}
    own_limits = {limit.name for limit in config.ulimits}
    return replace(
        config,
        log_driver=driver,
        log_options={**options, **config.log_options},
        ulimits=(*config.ulimits, *(limit for limit in defaults.ulimits if limit.name not in own_limits)),
    )
