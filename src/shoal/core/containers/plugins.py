"""Rules for installed plugins: names, kinds, privileges and settings. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeVar

from shoal.errors import InvalidArgument, Unimplemented
from shoal.language.image_reference import parse_reference
from shoal.model.base import replace
from shoal.model.containers.plugin import InstalledPlugin, PluginConfig, Privilege, Setting

S = TypeVar("S", bound=Setting)

VOLUME_DRIVER, LOG_DRIVER, NETWORK_DRIVER, IPAM_DRIVER = "volumedriver", "logdriver", "networkdriver", "ipamdriver"
# kinds of plugins that Docker calls and Shoal doesn't, each with an alternative
_UNSUPPORTED = {
    "authz": "restrict access to the API with --group or --tlsverify",
    "csicontroller": "use a volume plugin",
    "csinode": "use a volume plugin",
    "graphdriver": "images are always stored for the overlay filesystem",
    "metricscollector": "read GET /metrics",
    "secretprovider": "use docker secret create",
}


def plugin_name(text: str) -> str:
    """Return the name under which a plugin is installed. Raises InvalidArgument."""
    return replace(parse_reference(text), digest="").with_default_tag().familiar


def kinds_of(config: PluginConfig) -> frozenset[str]:
    """Return what a plugin implements: `volumedriver` for the type `docker.volumedriver/1.0`."""
    return frozenset(text.partition("/")[0].rpartition(".")[2].lower() for text in config.interface.types)


def check_runnable(plugin: InstalledPlugin) -> None:
    """Refuse to enable a plugin that can't start, or would never be called. Raises InvalidArgument, Unimplemented."""
    config = configured(plugin)
    kinds = kinds_of(config)
    if not kinds & {VOLUME_DRIVER, LOG_DRIVER, NETWORK_DRIVER, IPAM_DRIVER} and (
        others := sorted(kinds & _UNSUPPORTED.keys())
    ):
        raise Unimplemented(f"plugins of type {others[0]} are not supported: {_UNSUPPORTED[others[0]]}")
    if not config.interface.socket or "/" in config.interface.socket:
        raise InvalidArgument(f"plugin {plugin.name}: Interface.Socket in its config must be the name of a file")
    if not (*config.entrypoint, *config.args.value):
        raise InvalidArgument(f"plugin {plugin.name}: its config has no Entrypoint")


def privileges_of(config: PluginConfig) -> tuple[Privilege, ...]:
    """Return what a plugin asks for. Clients show the names, which are Docker's."""
    linux, network = config.linux, config.network.type
    rows = [
        ("network", "the network that it uses", [network] if network not in ("", "null", "bridge") else []),
        ("host ipc namespace", "shares memory with the host's processes", ["true"] if config.ipc_host else []),
        ("host pid namespace", "sees the host's processes", ["true"] if config.pid_host else []),
        *(("mount", "a path of the host", [each.source]) for each in config.mounts if each.source is not None),
        *(("device", "a device of the host", [each.path]) for each in linux.devices if each.path is not None),
        ("allow-all-devices", "uses any device of the host", ["true"] if linux.allow_all_devices else []),
        ("capabilities", "in addition to those of containers", list(linux.capabilities)),
    ]
    return tuple(Privilege(name=name, description=text, value=tuple(value)) for name, text, value in rows if value)


def check_granted(config: PluginConfig, granted: Iterable[Privilege]) -> None:
    """Raise InvalidArgument if a plugin asks for more than the user has granted."""
    allowed = {(privilege.name, value) for privilege in granted for value in privilege.value}
    for privilege in privileges_of(config):
        for value in privilege.value:
            if (privilege.name, value) not in allowed:
                raise InvalidArgument(f"incorrect privileges: grant the plugin {privilege.name}: {value}")


def with_settings(plugin: InstalledPlugin, texts: Iterable[str]) -> InstalledPlugin:
    """Apply `NAME=VALUE` or `NAME.FIELD=VALUE`. Raises InvalidArgument."""
    config = plugin.config
    known: dict[str, tuple[Setting, str]] = {
        config.args.name: (config.args, "value"),
        **{each.name: (each, "path") for each in config.linux.devices},
        **{each.name: (each, "source") for each in config.mounts},
        **{each.name: (each, "value") for each in config.env},
    }
    settable = [name for name, (setting, field) in known.items() if name and field in setting.settable]
    settings = dict(plugin.settings)
    for text in texts:
        key, _, value = text.partition("=")
        name, _, field = key.rpartition(".") if "." in key and key not in known else (key, "", "")
        choice = f"it has {', '.join(sorted(settable)) or 'no settings'}"
        if name not in known:
            raise InvalidArgument(f'setting "{name}" not found in the plugin configuration: {choice}')
        if name not in settable or field not in ("", known[name][1]):
            raise InvalidArgument(f'"{key}" is not settable in this plugin: {choice}')
        settings[name] = value
    return replace(plugin, settings=settings)


def configured(plugin: InstalledPlugin) -> PluginConfig:
    """Return a plugin's config with the user's settings. Those that an upgrade has removed are ignored."""
    config, settings = plugin.config, plugin.settings

    def applied(items: tuple[S, ...], field: str) -> tuple[S, ...]:
        return tuple(
            replace(item, **{field: settings[item.name]}) if item.name in settings and field in item.settable else item
            for item in items
        )

    arguments = config.args
    if arguments.name in settings and "value" in arguments.settable:
        arguments = replace(arguments, value=tuple(settings[arguments.name].split()))
    linux = replace(config.linux, devices=applied(config.linux.devices, "path"))
    mounts = applied(config.mounts, "source")
    return replace(config, env=applied(config.env, "value"), mounts=mounts, linux=linux, args=arguments)


def variables_of(config: PluginConfig) -> tuple[str, ...]:
    """Return a plugin's environment as `NAME=VALUE`."""
    return tuple(f"{each.name}={each.value}" for each in config.env if each.value is not None)
