"""From a task to its container; placeholders."""

from __future__ import annotations

import pytest

from shoal.core.containers.image_defaults import with_image_settings
from shoal.core.services.privileges import check_allowed, parse_privileges
from shoal.core.tasks.container_config import check_placeholders, container_config, task_name
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig, ContainerKind, ImageRecord, MoreLimits
from shoal.model.containers.spec import ContainerSpec, Driver, Mount, VolumeOptions
from shoal.model.containers.standalone import StandaloneConfig
from shoal.model.objects import NodeDescription, Revision, Task
from shoal.model.specs import GenericResource, Limit, Platform, ResourceRequirements, ServiceSpec, TaskSpec

DESCRIPTION = NodeDescription(hostname="h1", platform=Platform(architecture="x86_64", os="linux"))
TASK = Task(id="taskid", service_id="sid", spec_version=1, slot=3, node_id="nid")


def config(task: Task = TASK, resources: ResourceRequirements | None = None, **container: object):  # type: ignore[no-untyped-def]
    spec = ServiceSpec(
        name="web",
        labels={"tier": "front"},
        task_template=TaskSpec(container_spec=ContainerSpec(image="i", **container), resources=resources),  # type: ignore[arg-type]
    )
    revision = Revision(id="sid.1", service_id="sid", spec_version=1, spec=spec)
    return container_config(task, revision, "nid", DESCRIPTION)


def test_names() -> None:
    assert task_name("web", TASK) == "web.3.taskid"
    assert task_name("web", replace(TASK, slot=0)) == "web.nid.taskid"


def test_docker_labels_win_over_the_users() -> None:
    labels = config(labels={"mine": "1", "com.docker.swarm.task.id": "forged"}).labels
    assert labels == {
        "mine": "1",
        "com.docker.swarm.task": "",
        "com.docker.swarm.task.id": "taskid",
        "com.docker.swarm.task.name": "web.3.taskid",
        "com.docker.swarm.node.id": "nid",
        "com.docker.swarm.service.id": "sid",
        "com.docker.swarm.service.name": "web",
    }


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("{{.Service.ID}} {{ .Service.Name }}", "sid web"),
        ("{{.Service.Labels.tier}}", "front"),
        ('{{index .Service.Labels "tier"}}|{{index .Service.Labels "none"}}', "front|"),
        ("{{.Node.ID}}-{{.Node.Hostname}}", "nid-h1"),
        ("{{.Node.Platform.Architecture}}/{{.Node.Platform.OS}}", "x86_64/linux"),
        ("{{.Task.ID}} {{.Task.Name}} {{.Task.Slot}}", "taskid web.3.taskid 3"),
        ("{{- .Task.Slot -}}", "3"),
        ("plain } text {", "plain } text {"),
    ],
)
def test_placeholders(text: str, expected: str) -> None:
    assert config(env=(f"A={text}",)).env == (f"A={expected}",)
    assert config(hostname=text).hostname == expected


def test_placeholders_of_mounts() -> None:
    driver = Driver(name="local", options={"o": "{{.Node.ID}}"})
    options = VolumeOptions(labels={"l": "{{.Task.Slot}}"}, driver_config=driver)
    mount = Mount(type="volume", source="v{{.Task.Slot}}", target="/{{.Service.Name}}", volume_options=options)
    found = config(mounts=(mount,)).mounts[0]
    assert (found.source, found.target) == ("v3", "/web")
    assert found.volume_options is not None
    assert found.volume_options.labels == {"l": "3"}
    assert found.volume_options.driver_config == Driver(name="local", options={"o": "nid"})


def test_the_rest_is_left_alone() -> None:
    found = config(args=("{{.Task.Slot}}",), labels={"x": "{{.Task.Slot}}"})
    assert (found.command, found.labels["x"]) == (("{{.Task.Slot}}",), "{{.Task.Slot}}")


def test_a_slotless_task_is_known_by_its_node() -> None:
    assert config(replace(TASK, slot=0), hostname="{{.Task.Slot}}").hostname == "nid"


def test_what_stands_for_nothing_is_named() -> None:
    with pytest.raises(InvalidArgument, match=r"--env: .*\.Nope is not defined"):
        config(env=("A={{.Nope}}",))


def test_limits_grace_and_commands() -> None:
    limits = ResourceRequirements(limits=Limit(nano_cpus=5, memory_bytes=6, pids=7))
    found = config(resources=limits, stop_grace_period=1_500_000_000, command=("a",), args=("b",))
    assert (found.nano_cpus, found.memory_bytes, found.pids_limit) == (5, 6, 7)
    assert (found.stop_timeout_seconds, found.entrypoint, found.command) == (1.5, ("a",), ("b",))
    assert (found.log_driver, config().stop_timeout_seconds) == ("", None)


@pytest.mark.parametrize("hostname", ["a" * 65, "with space", "{{.Service.Name}}/x"])
def test_a_hostname_that_no_task_could_have_is_refused_with_the_service(hostname: str) -> None:
    container = ContainerSpec(image="i", hostname=hostname)
    with pytest.raises(InvalidArgument, match="--hostname: invalid name"):
        check_placeholders(ServiceSpec(name="web", task_template=TaskSpec(container_spec=container)))


def test_images_settings_complete_a_containers() -> None:
    image = ImageRecord(
        id="i",
        env=("PATH=/bin", "A=image"),
        labels={"a": "image", "b": "image", "com.docker.swarm.task.id": "forged"},
        entrypoint=("init",),
        command=("serve",),
        user="web",
        working_dir="/srv",
        stop_signal="SIGINT",
        exposed_ports=("80",),
    )
    config = ContainerConfig(
        name="c", image="i", env=("A=own",), labels={"a": "own"}, standalone_config=StandaloneConfig()
    )
    found = with_image_settings(config, image)
    assert found.env == ("A=own", "PATH=/bin")
    assert found.labels == {"a": "own", "b": "image"}
    assert (found.entrypoint, found.command, found.user, found.working_dir) == (("init",), ("serve",), "web", "/srv")
    assert found.kind is ContainerKind.STANDALONE
    assert (found.stop_signal, found.standalone.exposed_ports) == ("SIGINT", ("80/tcp",))
    assert with_image_settings(found, image) == found
    # an entrypoint of its own also replaces the image's command
    assert with_image_settings(replace(config, entrypoint=("sh",)), image).command is None


def test_swap_of_a_service() -> None:
    def swap(**more: int) -> MoreLimits:
        limits = Limit(memory_bytes=64 << 20)
        return config(resources=ResourceRequirements(limits=limits, **more)).more_limits  # type: ignore[no-any-return]

    assert swap() == MoreLimits()
    assert swap(swap_bytes=1 << 20, memory_swappiness=5) == MoreLimits(memory_swap_bytes=65 << 20, memory_swappiness=5)
    assert swap(swap_bytes=-1, memory_swappiness=-1) == MoreLimits(memory_swap_bytes=-1)


def test_reserved_gpus_are_given_to_the_container() -> None:
    reserved = (
        GenericResource(named_resource_spec={"Kind": "nvidia.com/gpu", "Value": "GPU-1a"}),
        # without a vendor it only names something, as with Docker
        GenericResource(named_resource_spec={"Kind": "gpu", "Value": "a"}),
        GenericResource(discrete_resource_spec={"Kind": "nvidia.com/gpu", "Value": 2}),
    )
    assert config(replace(TASK, generic_resources=reserved)).named_devices == ("nvidia.com/gpu=GPU-1a",)


def test_named_devices_need_no_permission() -> None:
    privileges = parse_privileges({"shoal.devices": "gpu=all, /dev/fuse"})
    assert (privileges.named_devices, [device.source for device in privileges.devices]) == (("gpu=all",), ["/dev/fuse"])
    check_allowed(parse_privileges({"shoal.devices": "gpu=all"}), frozenset())


def test_a_bind_mount_may_have_placeholders() -> None:
    [mount] = config(mounts=(Mount(type="bind", source="/srv/{{.Task.Slot}}", target="/data"),)).mounts
    assert mount == Mount(type="bind", source="/srv/3", target="/data")


def test_a_task_that_is_no_container_is_rejected() -> None:
    revision = Revision(id="sid.1", service_id="sid", spec_version=1, spec=ServiceSpec(name="web"))
    with pytest.raises(InvalidArgument, match="only containers are supported"):
        container_config(TASK, revision, "nid", DESCRIPTION)


def test_labels_of_a_volume_may_have_placeholders() -> None:
    options = VolumeOptions(labels={"of": "{{.Service.Name}}"})
    [mount] = config(mounts=(Mount(type="volume", source="data", target="/data", volume_options=options),)).mounts
    assert mount.volume_options == VolumeOptions(labels={"of": "web"})


def test_a_containers_own_settings_win_over_its_images():
    image = ImageRecord(id="i", command=("serve",), user="web", working_dir="/srv", stop_signal="SIGINT")
    own = {"command": ("sh",), "user": "me", "working_dir": "/", "stop_signal": "SIGHUP"}
    found = with_image_settings(ContainerConfig(name="c", image="i", **own), image)
    assert {field: getattr(found, field) for field in own} == own
