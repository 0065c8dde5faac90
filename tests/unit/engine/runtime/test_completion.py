"""What is decided when a container is created: by its image, the node and the daemon's settings."""

from __future__ import annotations

from pathlib import Path

import pytest

from shoal.engine.runtime.completion import complete
from shoal.engine.runtime.host import Host
from shoal.engine.runtime.oci import MASKED_PATHS, with_init
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.errors import InvalidArgument, NotFound, ShoalError
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig, ContainerDefaults, ImageRecord
from shoal.model.containers.spec import BindOptions, Mount
from shoal.model.containers.standalone import StandaloneConfig

HOST = Host(
    machine="x86_64", capabilities=frozenset(), hard_limits={}, oom_score_adj=0, cgroup_v2=False, cgroup_mounts=(),
    cpu_count=2, memory_bytes=1 << 30,
)  # fmt: skip
CONFIG = ContainerConfig(name="box", image="busybox", standalone_config=StandaloneConfig())


def find_image(name: str) -> ImageRecord:
    if name != "tools":
        raise NotFound(f"No such image: {name}:latest")
    return ImageRecord(id="sha256:7")


def completed(config: ContainerConfig, defaults: ContainerDefaults | None = None, host: Host = HOST) -> ContainerConfig:
    layout = ContainerLayout(Path("/var/lib/shoal"), Path("/run/x"), Path("/l"), "d", host, defaults=defaults)
    return complete(config, ImageRecord(id="sha256:0"), find_image, layout, lambda: "name")


def test_the_daemons_settings_are_for_those_who_have_none() -> None:
    defaults = ContainerDefaults(ipc_mode="shareable", cgroup_namespace="private", shm_bytes=1 << 20)
    found = completed(CONFIG, defaults)
    assert (found.ipc_mode, found.cgroup_namespace, found.shm_bytes) == ("shareable", "private", 1 << 20)
    own = replace(CONFIG, ipc_mode="none", cgroup_namespace="host", shm_bytes=5)
    found = completed(own, defaults)
    assert (found.ipc_mode, found.cgroup_namespace, found.shm_bytes) == ("none", "host", 5)
    assert completed(replace(CONFIG, host_namespaces=("ipc",)), defaults).ipc_mode == ""
    assert (
        completed(replace(CONFIG, standalone_config=StandaloneConfig(ipc_mode="container:x")), defaults).ipc_mode == ""
    )


def test_host_gateway_can_be_set() -> None:
    config = replace(CONFIG, hosts=("host-gateway up", "10.0.0.1 other"))
    assert completed(config, ContainerDefaults(host_gateways=("6.7.8.9",))).hosts == ("6.7.8.9 up", "10.0.0.1 other")
    assert completed(config).hosts == config.hosts, "known when it starts"


def test_privileged_containers_see_the_cgroups_of_the_host_with_cgroup_v1() -> None:
    defaults, privileged = ContainerDefaults(cgroup_namespace="private"), replace(CONFIG, privileged=True)
    assert completed(privileged, defaults).cgroup_namespace == "host"
    assert completed(privileged, defaults, replace(HOST, cgroup_v2=True)).cgroup_namespace == "private"


@pytest.mark.parametrize(
    ("daemon", "own", "expected"),
    [(True, None, True), (True, False, False), (True, True, True), (False, None, False), (False, True, True)],
)
def test_an_init_process_for_all_who_do_not_refuse_it(daemon: bool, own: bool | None, expected: bool) -> None:
    config = replace(CONFIG, init=bool(own), requested_init=own)
    host = replace(HOST, init_program="/bin/tini")
    assert with_init(config, ContainerDefaults(init=daemon), host).init == expected


def test_a_node_without_an_init_program_says_so() -> None:
    with pytest.raises(ShoalError, match="install tini-static"):
        with_init(CONFIG, ContainerDefaults(init=True), HOST)


def test_counters_of_hot_processors_are_masked() -> None:
    host = replace(HOST, thermal_paths=("/sys/hot",))
    assert completed(CONFIG, host=host).masked_paths == (*MASKED_PATHS, "/sys/hot")
    for config in (replace(CONFIG, privileged=True), replace(CONFIG, unmasked=True)):
        assert completed(config, host=host).masked_paths is None
    assert completed(replace(CONFIG, masked_paths=()), host=host).masked_paths == ()


@pytest.mark.parametrize("source", ["/", "/var/lib", "/var/lib/shoal", "/var/lib/shoal/containers"])
def test_a_bind_that_overlaps_with_the_data_root_follows_its_mounts(source: str) -> None:
    mount = Mount(type="bind", source=source, target="/t")

    def propagation(asked: str, config: ContainerConfig = CONFIG) -> str:
        asking = replace(mount, bind_options=BindOptions(propagation=asked))
        options = completed(replace(config, mounts=(asking,))).mounts[0].bind_options
        return options.propagation if options is not None else ""

    assert [propagation(asked) for asked in ("", "rslave", "rshared")] == ["rslave", "rslave", "rshared"]
    with pytest.raises(InvalidArgument, match=f'bind mount source: "{source}", propagation: "private"'):
        propagation("private")
    # services that were accepted before go on
    assert propagation("private", replace(CONFIG, standalone_config=None)) == "private"


def test_other_binds_stay_as_they_are() -> None:
    for source in ("/var/lib/shoal2", "/data"):
        mounts = (Mount(type="bind", source=source, target="/t", bind_options=BindOptions(propagation="private")),)
        assert completed(replace(CONFIG, mounts=mounts)).mounts == mounts


def test_a_mounted_image_is_chosen_at_creation() -> None:
    mount = Mount(type="image", source="tools", target="/tools")
    assert completed(replace(CONFIG, mounts=(mount,))).mounted_images == {"/tools": "sha256:7"}
    with pytest.raises(InvalidArgument, match="No such image: nosuch:latest: pull it first"):
        completed(replace(CONFIG, mounts=(replace(mount, source="nosuch"),)))
