"""A renamed service never runs beside its former self, and services of one stack file share what they like."""

from __future__ import annotations

import pytest

from shoal.core.data.volumes.writers import as_deployed, second_writers, split_warnings, writer_warnings
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.actions import Create, Remove, Replace
from shoal.model.base import replace
from shoal.model.containers.spec import Driver, VolumeOptions
from shoal.model.objects import Service
from shoal.model.specs import Placement, RestartPolicy, ServiceSpec
from shoal.model.states import NodeState
from tests.doubles.releasing import container
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of

NFS = replace(mount("data"), volume_options=VolumeOptions(driver_config=Driver(options={"type": "nfs"})))


def member(name: str, *sources, image: str = "busybox", args=(), **more) -> ServiceSpec:
    """The part of `name` before an underscore is its stack."""
    spec = container(image=image, args=args)(spec_of(name, *sources, **more))
    return replace(spec, labels=spec.labels | ({NAMESPACE_LABEL: name.partition("_")[0]} if "_" in name else {}))


def on(node_id: str) -> Placement:
    return Placement(constraints=(f"node.id=={node_id}",))


def deploy(swarm: DataSwarm, *specs: ServiceSpec) -> None:
    """Write one service after another, as `docker stack deploy` does."""
    deployment_id = swarm.new_id()
    for spec in specs:
        stored = swarm.view.service_named(spec.name)
        service = replace(stored or Service(id=f"s-{spec.name}"), spec=spec)
        service = replace(service, spec_version=service.spec_version + 1)
        swarm.apply((Replace if stored else Create)(object=as_deployed(swarm.view, service, deployment_id)))
        swarm.settle()


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (member("shop_db"), member("shop_pg")),
        (member("shop_db"), member("shop_pg", image="another:2", args=("-v",))),
        (member("shop_db"), member("store_db", args=("-v",))),
        (member("shop_db"), member("shop_pg", replicas=None)),
        (member("shop_db", replicas=None, placement=on("n1")), member("shop_pg")),
        (member("shop_db"), member("shop_pg", restart_policy=RestartPolicy(condition="none"))),
        (member("shop_db", "/srv/data"), member("shop_pg", "/srv/data")),
        (member("shop_db", NFS), member("shop_pg", NFS)),
        (member("shop_db", "d{{.Task.Slot}}", replicas=2), member("shop_pg", "d{{.Task.Slot}}", replicas=2)),
        (member("db"), member("shop_db")),
        (member("db", image="postgres:16"), member("pg", image="postgres:17")),
        (member("db", image="our-postgres:16"), member("pg", image="our-postgres:17")),
    ],
)
def test_a_renamed_service_waits_until_the_old_one_has_ended(old, new) -> None:
    swarm = DataSwarm()
    deploy(swarm, old)
    (obstacle,) = second_writers(swarm.view, [new], ())
    assert old.name in obstacle.text
    assert not list(second_writers(swarm.view, [new], [old.name]))
    for spec in (new, old, new):
        deploy(swarm, spec)
    assert f"docker service rm {old.name}" in writer_warnings(swarm.view, swarm.service(f"s-{new.name}"))[0]
    assert "n1" not in swarm.places(new.name)
    swarm.silent.add("n1")
    swarm.apply(Remove(kind="service", id=f"s-{old.name}"))
    swarm.pass_seconds(60)
    assert any("to stop, which uses" in task.status.err for task in swarm.wanted(f"s-{new.name}"))
    swarm.silent.clear()
    swarm.settle()
    assert "n1" in swarm.places(new.name)


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("is_added_later", [False, True])
def test_services_of_one_file_share_a_volume(order, is_added_later) -> None:
    swarm, specs = DataSwarm(), [member("shop_web"), member("shop_worker")]
    deploy(swarm, *specs[:is_added_later])
    assert not list(second_writers(swarm.view, specs, ()))
    deploy(swarm, *specs[::order])
    for spec in specs:
        deploy(swarm, container(image="busybox:2")(spec))
    assert swarm.places("shop_web") == swarm.places("shop_worker") == ["n1"]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (member("web"), member("worker")),
        (member("shop_db"), member("shop_pg", labels={"shared-data": "true"})),
        (member("shop_db"), member("tools_archive", image="archiver")),
        (member("shop_db"), member("shop_pg", mount("data", read_only=True))),
        (member("shop_db"), member("shop_pg", "other")),
        (member("shop_db", replicas=0), member("shop_pg")),
        (member("shop_web", replicas=2), member("shop_site")),
        (member("shop_db", placement=on("n1")), member("shop_pg", placement=on("n2"))),
        (member("shop_logs", "/var/log"), member("shop_more", "/var/log")),
    ],
)
def test_who_is_no_second_writer(old, new) -> None:
    swarm = DataSwarm()
    deploy(swarm, old)
    assert not list(second_writers(swarm.view, [new], ()))
    deploy(swarm, new)
    assert swarm.places(new.name)


def test_the_old_service_does_not_wake_beside_the_new_one() -> None:
    swarm = DataSwarm()
    deploy(swarm, member("shop_db", replicas=0))
    deploy(swarm, member("shop_pg"))
    swarm.scale("s-shop_db", 1)
    swarm.settle()
    assert "if shop_pg replaces shop_db: docker service rm shop_db" in swarm.reasons("shop_db")[0]


def test_services_that_swap_volumes_do_not_wait_for_each_other_forever() -> None:
    swarm = DataSwarm(spec_of("one", "left"), spec_of("two", "right"), node_count=1)
    swarm.update("s-one", lambda _spec: spec_of("one", "right"))
    swarm.update("s-two", lambda _spec: spec_of("two", "left"))
    swarm.settle()
    assert swarm.update_state("s-one") == swarm.update_state("s-two") == "completed"


@pytest.mark.parametrize("is_stateful", [False, True])
def test_a_removed_service_may_still_write_to_shared_storage_from_a_node_that_is_down(is_stateful) -> None:
    swarm = DataSwarm(spec_of("db", NFS))
    swarm.set_state("n1", NodeState.DOWN)
    swarm.apply(Remove(kind="service", id="s-db"))
    deploy(swarm, spec_of("pg", NFS, labels={"stateful": str(is_stateful).lower()}))
    assert bool(swarm.places("pg")) != is_stateful


@pytest.mark.parametrize(
    ("spec", "is_split"),
    [
        (spec_of(replicas=2), True),
        (spec_of("pg", replicas=None), True),
        (spec_of(replicas=None, placement=on("n1")), False),
        (spec_of(replicas=2, labels={"shared-data": "true"}), False),
        (spec_of(), False),
    ],
)
def test_more_tasks_for_a_volume_that_had_one_writer_get_a_warning(spec, is_split) -> None:
    swarm = DataSwarm(spec_of())
    swarm.apply(Remove(kind="service", id="s-db"))
    swarm.settle()
    swarm.create(spec)
    assert bool(split_warnings(swarm.view, spec.name)) == is_split
