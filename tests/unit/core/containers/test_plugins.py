"""Installed plugins: their names, what they ask for, and their settings."""

import pytest

from shoal.core.containers.plugins import (
    check_granted,
    check_runnable,
    configured,
    kinds_of,
    plugin_name,
    privileges_of,
    variables_of,
    with_settings,
)
from shoal.errors import InvalidArgument, Unimplemented
from shoal.model.base import replace
from shoal.model.containers.plugin import (
    InstalledPlugin,
    PluginArguments,
    PluginConfig,
    PluginDevice,
    PluginInterface,
    PluginLinux,
    PluginMount,
    PluginNetwork,
    PluginVariable,
)

CONFIG = PluginConfig(
    interface=PluginInterface(socket="sshfs.sock", types=("docker.volumedriver/1.0",)),
    entrypoint=("/sshfs",),
    network=PluginNetwork(type="host"),
    linux=PluginLinux(
        capabilities=("CAP_SYS_ADMIN",), devices=(PluginDevice(name="fuse", path="/dev/fuse", settable=("path",)),)
    ),
    mounts=(PluginMount(name="state", source="/var/lib/state", settable=("source",)), PluginMount(type="tmpfs")),
    env=(
        PluginVariable(name="log.level", value="info", settable=("value",)),
        PluginVariable(name="FIXED", value="1"),
        PluginVariable(name="TOKEN", settable=("value",)),
    ),
    args=PluginArguments(name="args", settable=("value",)),
)


def installed(**changes) -> InstalledPlugin:
    return InstalledPlugin(id="id", name="sshfs:latest", config=replace(CONFIG, **changes))


def serving(*kinds: str) -> InstalledPlugin:
    return installed(interface=PluginInterface(socket="s", types=tuple(f"docker.{kind}/1.0" for kind in kinds)))


def test_a_name_has_a_tag_and_no_digest() -> None:
    assert plugin_name("docker.io/vieux/sshfs") == "vieux/sshfs:latest"
    assert plugin_name(f"example.com/a:1@sha256:{'0' * 64}") == "example.com/a:1"


def test_a_plugin_runs_if_one_of_its_kinds_is_supported() -> None:
    both = serving("authz", "LogDriver")
    assert kinds_of(both.config) == {"authz", "logdriver"}
    check_runnable(both)
    with pytest.raises(Unimplemented, match="type authz are not supported: restrict access"):
        check_runnable(serving("authz"))


@pytest.mark.parametrize("socket", ["", "../docker.sock"])
def test_its_socket_is_in_its_own_directory(socket) -> None:
    with pytest.raises(InvalidArgument, match="must be the name of a file"):
        check_runnable(installed(interface=replace(CONFIG.interface, socket=socket)))


def test_its_program_may_come_from_a_setting() -> None:
    bare = installed(entrypoint=())
    with pytest.raises(InvalidArgument, match="no Entrypoint"):
        check_runnable(bare)
    check_runnable(with_settings(bare, ["args=/sshfs"]))


def test_everything_that_reaches_the_host_must_be_granted() -> None:
    asked = privileges_of(CONFIG)
    assert [(each.name, *each.value) for each in asked] == [
        ("network", "host"),
        ("mount", "/var/lib/state"),
        ("device", "/dev/fuse"),
        ("capabilities", "CAP_SYS_ADMIN"),
    ]
    check_granted(CONFIG, reversed(asked))
    for withheld in asked:
        with pytest.raises(InvalidArgument, match=f"grant the plugin {withheld.name}: {withheld.value[0]}"):
            check_granted(CONFIG, [each for each in asked if each != withheld])
    assert privileges_of(PluginConfig()) == ()


def test_settings_change_the_config_that_runs() -> None:
    assert variables_of(configured(installed())) == ("log.level=info", "FIXED=1")
    texts = ["log.level=debug", "TOKEN.value=a=b", "state.source=/srv", "fuse=/dev/other", "args=-v --fast"]
    config = configured(with_settings(installed(), texts))
    assert variables_of(config) == ("log.level=debug", "FIXED=1", "TOKEN=a=b")
    assert (config.mounts[0].source, config.linux.devices[0].path) == ("/srv", "/dev/other")
    assert config.args.value == ("-v", "--fast")


def test_a_setting_that_an_upgrade_has_fixed_no_longer_applies() -> None:
    upgraded = replace(installed(), settings={"FIXED": "2", "gone": "1"})
    assert configured(upgraded) == CONFIG


@pytest.mark.parametrize(
    ("text", "reason"), [("OTHER=1", "not found"), ("FIXED=2", "not settable"), ("state.type=bind", "not settable")]
)
def test_a_refused_setting_lists_the_others(text, reason) -> None:
    with pytest.raises(InvalidArgument, match=f"{reason}.*it has TOKEN, args, fuse, log.level, state"):
        with_settings(installed(), [text])
