"""A node that gets no session still runs its tasks, and gets nothing new."""

import pytest

from shoal.errors import InvalidArgument
from shoal.language.stack_labels import RECIPE_LABEL, RECIPE_MEMBER
from shoal.manager.sessions.node_reports import write_node_report
from shoal.model.messages import DescribeNode
from shoal.model.objects import NodeDescription, Task

RENAMED = NodeDescription(hostname="db")


def restart_as(swarm, host, **described):
    host.described = described
    host.kill()
    host.boot()
    swarm.pass_seconds(5)


def test_the_tasks_of_a_node_that_is_too_old_run_once(swarm):
    host = swarm.start("web", "--constraint node.role==worker")
    swarm.journal.clear()
    restart_as(swarm, host, shoal_version="0.8.0")
    for _ in range(2):
        swarm.pass_seconds(90)
        assert "there first" in swarm.shoal("status", fails=True)
        swarm.change_leader()
    swarm.start("other", replicas=4)
    restart_as(swarm, host)
    swarm.pass_seconds(30)
    assert swarm.places("web") == [host]
    assert not any("web" in event for event in swarm.journal)
    assert "node-down" not in [each.cause for each in swarm.findings()]


def test_they_are_replaced_when_it_stops_asking(swarm):
    host = swarm.start("web", "--constraint node.role==worker")
    restart_as(swarm, host, shoal_version="0.8.0")
    swarm.pass_seconds(60)
    host.power_off()
    swarm.until(lambda: swarm.places("web"), 60)


def start_recipe(swarm, constraint):
    recipe = f"--label {RECIPE_LABEL}={RECIPE_MEMBER} --secret source=backups,target=recipe-archive"
    swarm.database(is_backed_up=True)
    swarm.shoal("swarm update --backup-repository backups")
    swarm.shoal(f"service create -d --name member {recipe} --constraint {constraint} app")


def nodes_of_recipe(swarm):
    service_id = swarm.store.view.service_named("member").id
    return {task.node_id for task in swarm.store.view.find(Task) if task.service_id == service_id} - {""}


def test_a_new_worker_gets_no_key_to_the_state_by_what_it_says_about_itself(swarm):
    start_recipe(swarm, "node.hostname==h5")
    host = swarm.add_host()
    swarm.pass_seconds(30)
    assert not nodes_of_recipe(swarm)
    assert "could then run on this worker" in swarm.shoal("status", fails=True)
    swarm.shoal("service update -d --constraint-add node.role==manager member")
    assert swarm.start("web", "--constraint node.hostname==h5") is host


def test_nor_does_a_worker_that_changes_and_its_tasks_stay(swarm):
    start_recipe(swarm, "node.hostname==db")
    host = swarm.start("web", "--constraint node.role==worker")
    with pytest.raises(InvalidArgument, match="could then run on this worker"):
        swarm.world.run(write_node_report(swarm.store, host.node_id, DescribeNode(description=RENAMED)))
    restart_as(swarm, host, hostname="db")
    swarm.pass_seconds(120)
    assert (nodes_of_recipe(swarm), swarm.places("web")) == (set(), [host])
    assert "could then run on this worker" in swarm.shoal("status", fails=True)


def test_workers_join_beside_a_recipe_that_names_a_manager(swarm):
    start_recipe(swarm, "node.hostname==h1")
    host = swarm.add_host()
    assert swarm.start("web", "--constraint node.hostname==h5") is host
