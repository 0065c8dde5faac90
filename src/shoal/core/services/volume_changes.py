"""Finds changes to a service's volumes that have no effect, because a volume keeps what it was created with. Pure."""

from __future__ import annotations

from shoal.core.containers.volume import LOCAL_DRIVER, options_text
from shoal.model.containers.spec import Driver
from shoal.model.specs import ServiceSpec


def ignored_volume_options(before: ServiceSpec, after: ServiceSpec) -> list[str]:
    """Return a warning for each volume whose driver or options differ between two specs of a service."""
    was = _drivers(before)
    return [
        f"volume {name}: the new options ({_text(driver)}) have no effect on nodes that already have the volume, "
        f"where it keeps those it was created with (last given: {_text(was[name])}); "
        "give the volume another name, or remove it from those nodes"
        for name, driver in _drivers(after).items()
        if was.get(name, driver) != driver
    ]


def _drivers(spec: ServiceSpec) -> dict[str, Driver]:
    """Return the driver and options of each named volume; its first mount decides."""
    container = spec.task_template.container_spec
    found: dict[str, Driver] = {}
    for mount in container.mounts if container is not None else ():
        if mount.type == "volume" and mount.source:
            driver = (mount.volume_options.driver_config if mount.volume_options else None) or Driver()
            found.setdefault(mount.source, Driver(name=driver.name or LOCAL_DRIVER, options=driver.options))
    return found


def _text(driver: Driver) -> str:
    return f"driver {driver.name}, {options_text(driver.options) or 'no options'}"
