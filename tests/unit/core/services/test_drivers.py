"""Drivers that no node has are found before a service is created."""

from shoal.core.services.drivers import missing_drivers
from shoal.model.containers.spec import ContainerSpec, Mount, VolumeOptions
from shoal.model.objects import Node, NodeDescription, NodeStatus, Plugin
from shoal.model.specs import Driver, ServiceSpec, TaskSpec
from shoal.model.states import NodeState


def node(id_: str, state: NodeState, *plugins: tuple[str, str]) -> Node:
    described = NodeDescription(plugins=tuple(Plugin(type=kind, name=name) for kind, name in plugins))
    return Node(id=id_, description=described, status=NodeStatus(state=state))


def service(name: str, log: str = "", volume: str = "") -> ServiceSpec:
    mount = Mount(
        type="volume", source="v", target="/v", volume_options=VolumeOptions(driver_config=Driver(name=volume))
    )
    template = TaskSpec(container_spec=ContainerSpec(image="i", mounts=(mount,)), log_driver=Driver(name=log))
    return ServiceSpec(name=name, task_template=template)


def test_a_driver_is_missing_if_no_ready_node_has_it() -> None:
    nodes = [
        node("a", NodeState.READY, ("Log", "json-file"), ("Volume", "local")),
        node("b", NodeState.READY, ("Log", "syslog"), ("Volume", "local")),
        node("c", NodeState.DOWN, ("Log", "fluentd")),
    ]
    specs = [service("plain"), service("log", log="syslog"), service("gone", log="fluentd"), service("v", volume="nfs")]
    assert missing_drivers(nodes, specs) == {
        "gone": 'no node has the log driver "fluentd"; use one of json-file, syslog',
        "v": 'no node has the volume driver "nfs"; use one of local',
    }


def test_nothing_is_missing_while_no_node_is_ready() -> None:
    assert missing_drivers([node("c", NodeState.DOWN, ("Log", "json-file"))], [service("a", log="fluentd")]) == {}
