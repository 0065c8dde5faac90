"""Which changes of a spec make running tasks outdated, and which only say the same in another way."""

from random import Random

import pytest

from shoal.core.orchestrate.slots import is_dirty
from shoal.model.base import Spec, replace
from shoal.model.containers.spec import (
    ConfigReference,
    ContainerSpec,
    DNSConfig,
    HealthConfig,
    Mount,
    Privileges,
    ReferenceFileTarget,
    SecretReference,
    Ulimit,
)
from shoal.model.objects import Revision, Service, Task
from shoal.model.specs import (
    EndpointSpec,
    GenericResource,
    Limit,
    NetworkAttachmentConfig,
    Placement,
    PlacementPreference,
    PortConfig,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    ServiceSpec,
    SpreadOver,
    TaskSpec,
)

CONTAINER = ContainerSpec(
    image="busybox",
    args=("sh", "-c", "true"),
    env=("A=1", "B=2", "C=3", "D=4"),
    groups=("audio", "video", "wheel"),
    mounts=tuple(Mount(type="volume", source=name, target=f"/{name}") for name in "xyz"),
    secrets=tuple(SecretReference(secret_id=name, file=ReferenceFileTarget(name=name)) for name in "stu"),
    configs=tuple(ConfigReference(config_id=name, file=ReferenceFileTarget(name=name)) for name in "stu"),
    capability_add=("CAP_NET_ADMIN", "CAP_SYS_TIME"),
    capability_drop=("CAP_CHOWN", "CAP_KILL"),
    ulimits=(Ulimit(name="nofile", soft=1, hard=2), Ulimit(name="core", soft=1, hard=2)),
    dns_config=DNSConfig(nameservers=("10.1.1.1", "10.1.1.2"), options=("ndots:1", "rotate")),
    hosts=("10.1.1.3 a", "10.1.1.3 b"),
)
SPEC = ServiceSpec(
    name="web",
    task_template=TaskSpec(
        container_spec=CONTAINER,
        networks=tuple(NetworkAttachmentConfig(target=name, aliases=("one", "two")) for name in "mn"),
        placement=Placement(
            constraints=("node.role==worker", "node.labels.a==b"),
            preferences=tuple(
                PlacementPreference(spread=SpreadOver(spread_descriptor=f"node.labels.{n}")) for n in "xy"
            ),
        ),
        resources=ResourceRequirements(
            reservations=Resources(
                generic_resources=tuple(
                    GenericResource(discrete_resource_spec={"Kind": kind, "Value": 1}) for kind in ("fpga", "gpu")
                )
            )
        ),
    ),
    endpoint_spec=EndpointSpec(ports=tuple(PortConfig(target_port=port, published_port=port) for port in (80, 81, 82))),
)
ORDERED = {"args", "hosts", "nameservers", "preferences"}


def is_outdated(old: ServiceSpec, new: ServiceSpec) -> bool:
    service = Service(id="s", spec=new, spec_version=2)
    task = Task(id="t", service_id="s", spec_version=1)
    return is_dirty(task, service, lambda _task: Revision(id="s.1", service_id="s", spec_version=1, spec=old), None)


def shuffled(value: object, random: Random) -> object:
    """Return a spec that lists in another order what has none, on each of its levels."""
    if isinstance(value, Spec):
        return replace(
            value,
            **{
                name: getattr(value, name) if name in ORDERED else shuffled(getattr(value, name), random)
                for name in value.__struct_fields__  # type: ignore[attr-defined]
            },
        )
    if isinstance(value, tuple):
        members = [shuffled(member, random) for member in value]
        random.shuffle(members)
        return tuple(members)
    return value


@pytest.mark.parametrize("seed", range(20))
def test_the_order_of_what_has_none_makes_no_task_outdated(seed: int) -> None:
    other = shuffled(SPEC, Random(seed))
    assert isinstance(other, ServiceSpec)
    assert other != SPEC
    assert not is_outdated(SPEC, other)


def test_what_is_left_out_is_as_good_as_its_default() -> None:
    bare = ServiceSpec(task_template=TaskSpec(container_spec=ContainerSpec(image="busybox")))
    container = ContainerSpec(
        image="busybox", healthcheck=HealthConfig(), dns_config=DNSConfig(), privileges=Privileges()
    )
    explicit = ServiceSpec(
        task_template=TaskSpec(
            container_spec=container,
            resources=ResourceRequirements(limits=Limit(), reservations=Resources()),
            restart_policy=RestartPolicy(condition="any", delay=5_000_000_000, max_attempts=0),
            placement=Placement(),
        ),
        endpoint_spec=EndpointSpec(mode="vip"),
    )
    assert not is_outdated(bare, explicit)
    assert not is_outdated(explicit, bare)


@pytest.mark.parametrize(
    "changes",
    [
        {"args": ("-c", "sh", "true")},
        {"env": ("A=1", "B=2", "C=3", "D=5")},
        {"env": ("A=1", "B=2", "C=3", "D=4", "A=2")},
        {"hosts": ("10.1.1.3 b", "10.1.1.3 a")},
        {"dns_config": DNSConfig(nameservers=("10.1.1.2", "10.1.1.1"), options=("ndots:1", "rotate"))},
        {"groups": ("audio", "video")},
        {"mounts": CONTAINER.mounts[:2]},
    ],
)
def test_what_makes_another_container_does(changes: dict[str, object]) -> None:
    other = replace(CONTAINER, **changes)
    assert is_outdated(SPEC, replace(SPEC, task_template=replace(SPEC.task_template, container_spec=other)))


def test_of_two_entries_for_one_variable_the_later_one_counts() -> None:
    def spec(*env: str) -> ServiceSpec:
        return ServiceSpec(task_template=TaskSpec(container_spec=ContainerSpec(env=env)))

    assert is_outdated(spec("A=1", "A=2"), spec("A=2", "A=1"))
    assert not is_outdated(spec("A=1", "B=3", "A=2"), spec("B=3", "A=1", "A=2"))
