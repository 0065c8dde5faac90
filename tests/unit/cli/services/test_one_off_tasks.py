"""What a one-off task takes from its service, and when it is removed."""

import pytest

from shoal.client.connection import Client
from shoal.manager.loops.one_offs import OneOffs
from shoal.model.states import NodeState


def create(swarm, *flags):
    assert swarm.shoal("service", "create", "--no-resolve-image", "--name", "app", *flags, "good").code == 0
    return swarm.running(swarm.id_of("app"))[0]


def run(swarm, *flags):
    done = swarm.shoal("service", "run", "-d", *flags, "app", "migrate")
    assert done.code == 0, done
    swarm.pass_seconds(1)
    return swarm.service(swarm.id_of(done.out.strip()))


def test_it_has_the_variables_but_gets_no_traffic_and_no_writable_volume(swarm):
    mounts = ("--mount", "src=data,dst=/data", "--mount", "src=assets,dst=/assets,ro")
    create(
        swarm,
        "-p",
        "80:80",
        "--hostname",
        "app",
        "-e",
        "A={{.Service.Name}}",
        "-e",
        "B=1",
        "--reserve-cpu",
        "4",
        *mounts,
    )
    service = run(swarm, "-e", "B=2")
    container = service.spec.task_template.container_spec
    assert (container.args, container.env, container.hostname) == (("migrate",), ("A=app", "B=2"), "")
    assert [(each.source, each.read_only) for each in container.mounts] == [("data", True), ("assets", True)]
    assert not service.endpoint.ports
    assert swarm.running(service.id)


def test_with_volumes_it_runs_only_where_the_data_is(swarm):
    home = create(swarm, "--mount", "src={{.Service.Name}}-{{.Task.Slot}},dst=/data").node_id
    service = run(swarm, "--with-volumes")
    assert service.spec.task_template.container_spec.mounts[0].source == "app-1"
    assert [task.node_id for task in swarm.running(service.id)] == [home]
    swarm.set_state(home, NodeState.DOWN)
    assert f"is on node {home}" in swarm.shoal("service", "run", "--with-volumes", "app", "true").err


def test_it_reads_the_same_copy_of_a_volume_as_its_service(swarm):
    node_id = create(swarm, "--mount", "src=assets,dst=/assets,ro").node_id
    assert [task.node_id for task in swarm.running(run(swarm).id)] == [node_id]


def is_removed(swarm, one_offs, service_id, after_seconds=0):
    swarm.pass_seconds(after_seconds)
    now_ns = swarm.daemon.the_manager.store.clock.now_ns()
    return bool(one_offs.loop.plan(swarm.view, [service_id], now_ns)[service_id].actions)


@pytest.mark.parametrize("code", [0, 1])
def test_a_detached_one_is_removed_at_its_end_but_a_failure_stays_for_a_day(swarm, code):
    create(swarm)
    service, one_offs = run(swarm), OneOffs(swarm.daemon.the_manager.store)
    assert not is_removed(swarm, one_offs, service.id, 3600)
    swarm.finish(swarm.running(service.id)[0], code)
    assert is_removed(swarm, one_offs, service.id, 60) == (code == 0)
    assert len(swarm.tasks(service.id)) == 1
    assert is_removed(swarm, one_offs, service.id, 86400)


def test_an_attached_one_lasts_while_its_client_renews_it(swarm):
    create(swarm)
    service_id = Client(f"unix://{swarm.socket}").post("/shoal/services/app/run", {"Args": ["sh"]})["ID"]
    one_offs = OneOffs(swarm.daemon.the_manager.store)
    for _ in range(4):
        assert not is_removed(swarm, one_offs, service_id, 20)
        one_offs.renew(service_id)
    assert is_removed(swarm, one_offs, service_id, 31)
    assert not is_removed(swarm, one_offs, swarm.id_of("app"))
