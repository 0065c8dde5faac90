"""Converts installed plugins to Docker's JSON."""

from __future__ import annotations

from shoal.core.containers.plugins import configured, variables_of
from shoal.lib.json_types import Json
from shoal.model.containers.plugin import InstalledPlugin


def plugin_view(plugin: InstalledPlugin) -> Json:
    """Return a plugin as shown by `GET /plugins/NAME/json`."""
    current = configured(plugin)
    return {
        "Config": plugin.config,
        "Enabled": plugin.is_enabled,
        "Id": plugin.id,
        "Name": plugin.name,
        "PluginReference": plugin.reference,
        "Settings": {
            "Args": current.args.value,
            "Devices": current.linux.devices,
            "Env": variables_of(current),
            "Mounts": current.mounts,
        },
    }
