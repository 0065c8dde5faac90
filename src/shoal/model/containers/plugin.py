"""Plugins that `docker plugin install` manages, and the `config.json` that describes each."""

from __future__ import annotations

from msgspec import field

from shoal.model.base import Spec, Struct


class Setting(Spec, omit_defaults=False):
    """A part of a plugin's config; `settable` names the fields that `docker plugin set` may change."""

    name: str = ""
    description: str = ""
    settable: tuple[str, ...] = ()


class PluginVariable(Setting):
    """An environment variable; None leaves it unset."""

    value: str | None = None


class PluginArguments(Setting):
    """What follows the entry point."""

    value: tuple[str, ...] = ()


class PluginMount(Setting):
    """A mount, in the terms of the OCI runtime."""

    source: str | None = None
    destination: str = ""
    type: str = ""
    options: tuple[str, ...] = ()


class PluginDevice(Setting):
    """A device of the host."""

    path: str | None = None


class PluginInterface(Spec, omit_defaults=False):
    """The name of a plugin's socket, and what it serves there, such as `docker.volumedriver/1.0`."""

    socket: str = ""
    types: tuple[str, ...] = ()


class PluginLinux(Spec, omit_defaults=False):
    """What a plugin gets beyond the defaults of containers."""

    capabilities: tuple[str, ...] = ()
    allow_all_devices: bool = False
    devices: tuple[PluginDevice, ...] = ()


class PluginNetwork(Spec, omit_defaults=False):
    """With `host`, the host's network; otherwise none."""

    type: str = ""


class PluginConfig(Spec, omit_defaults=False):
    """How a plugin runs. What it mounts below `propagated_mount` appears on the host."""

    description: str = ""
    documentation: str = ""
    interface: PluginInterface = PluginInterface()
    entrypoint: tuple[str, ...] = ()
    work_dir: str = ""
    network: PluginNetwork = PluginNetwork()
    linux: PluginLinux = PluginLinux()
    propagated_mount: str = ""
    ipc_host: bool = False
    pid_host: bool = field(default=False, name="PidHost")
    mounts: tuple[PluginMount, ...] = ()
    env: tuple[PluginVariable, ...] = ()
    args: PluginArguments = PluginArguments()


class Privilege(Spec, omit_defaults=False):
    """Something that a user must grant before a plugin is installed."""

    name: str = ""
    description: str = ""
    value: tuple[str, ...] = ()


class InstalledPlugin(Struct):
    """A plugin on this node.

    Attributes:
        name: always with a tag.
        reference: where it was pulled from.
        version: names the directory with its files, so that an upgrade takes effect with one write of this record.
        manifest: digest of its manifest.
        config: as published.
        settings: the user's changes to the config, by the name of the setting.
    """

    id: str
    name: str
    reference: str = ""
    version: str = ""
    manifest: str = ""
    config: PluginConfig = PluginConfig()
    settings: dict[str, str] = {}
    is_enabled: bool = False
