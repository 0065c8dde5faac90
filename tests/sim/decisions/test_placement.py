"""Where tasks run when hosts die, are cut off, drained or return."""

import pytest


def state_of(swarm, host):
    return swarm.get(f"/nodes/{host.name}")["Status"]["State"]


def spread(swarm, name):
    return sorted(swarm.places(name).count(host) for host in swarm.hosts.values())


@pytest.mark.parametrize("changes_leader", [False, True])
def test_a_dead_worker_is_replaced(swarm, changes_leader):
    lost = swarm.start("web", replicas=4)
    assert spread(swarm, "web") == [0, 1, 1, 2]
    its_tasks = {run.task_id for run in lost.engine.runs.values()}
    swarm.cut_off(lost)
    if changes_leader:
        swarm.change_leader()
    swarm.until(lambda: sum(host is not lost for host in swarm.places("web")) == 4, 60)
    assert state_of(swarm, lost) == "down"
    swarm.heal()
    swarm.until(lambda: state_of(swarm, lost) == "ready")
    swarm.until(lambda: lost not in swarm.places("web"))
    assert not its_tasks & {task["ID"] for task in swarm.get("/tasks") if task["DesiredState"] == "running"}


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_the_others_go_on_without_their_leader_but_one_alone_does_not(swarm, is_cut_off):
    swarm.promote("h2", "h3")
    swarm.deploy("shop", "services: {web: {image: nginx, deploy: {replicas: 4}}}")
    former = swarm.leader
    swarm.cut_off(former) if is_cut_off else former.power_off()
    swarm.until(lambda: sum(host is not former for host in swarm.places("shop_web")) == 4, 60)
    assert "h1 Down Unreachable" in swarm.shoal("node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'")
    places = swarm.places("shop_web")
    swarm.leader.kill()
    swarm.shoal("service scale shop_web=1", fails=True)
    swarm.pass_seconds(60)
    assert swarm.places("shop_web") == places


def test_tasks_move_to_a_node_that_has_returned(swarm):
    swarm.shoal("node update --availability drain h4")
    for name, label in (("even", "off"), ("auto", "auto")):
        swarm.create(name, f"--rebalance {label} --replicas 6")
    swarm.until(lambda: spread(swarm, "even") == spread(swarm, "auto") == [0, 2, 2, 2])
    swarm.shoal("node update --availability active h4")
    swarm.until(lambda: spread(swarm, "auto") == [1, 1, 2, 2])
    told = swarm.shoal("service rebalance --dry-run even")
    assert "-> h4 (2 tasks run there, 0 on the other)" in told
    swarm.pass_seconds(30)
    assert spread(swarm, "even") == [0, 2, 2, 2]
    assert swarm.shoal("service rebalance even") == told
    swarm.until(lambda: spread(swarm, "even") == [1, 1, 2, 2])
    assert (
        swarm.shoal("service rebalance even") == "nothing moves: the tasks are already spread as evenly as possible\n"
    )
    swarm.create("each", "--mode global")
    assert "service each is not replicated" in swarm.shoal("service rebalance each", fails=True)
