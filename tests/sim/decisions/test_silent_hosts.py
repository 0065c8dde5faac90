"""A silent host loses its new traffic at once. What can't be undone waits until the host is lost."""

import pytest

from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.silent_nodes import NODE_SILENCES, RECENT_RETURN_NS, plan_silences


def nodes_with_connections(swarm):
    return {endpoint.node_number for endpoint in swarm.leader.kernel.ingress.endpoints}


def nodes_with_new_traffic(swarm):
    return {backend.node_number for backend in swarm.leader.kernel.ingress.ports[0].backends}


def counts_as_down(swarm, host):
    return is_down(swarm.store.view.node(host.node_id))


def site(swarm, mode="--replicas 4"):
    swarm.create("web", f"-p 8080:80 {mode}")
    swarm.until(lambda: len(swarm.places("web")) == 4)
    swarm.pass_seconds(10)
    swarm.journal.clear()
    return swarm.hosts["h4"]


@pytest.mark.parametrize("mode", ["--replicas 4", "--mode global"])
def test_blips_reset_and_restart_nothing(swarm, mode):
    host = site(swarm, mode)
    for _ in range(3):
        swarm.cut_off(host)
        swarm.pass_seconds(6)
        assert nodes_with_new_traffic(swarm) == {1, 2, 3}
        assert nodes_with_connections(swarm) == {1, 2, 3, 4}
        swarm.heal()
        swarm.until(lambda: nodes_with_new_traffic(swarm) == {1, 2, 3, 4})
    assert swarm.journal == []


@pytest.mark.parametrize("mode", ["--replicas 4 --replicas-max-per-node 1", "--mode global"])
def test_a_lost_host_loses_its_connections_even_without_a_replacement(swarm, mode):
    swarm.promote("h2", "h3")
    site(swarm, mode).power_off()
    swarm.pass_seconds(8)
    swarm.change_leader()
    swarm.pass_seconds(2)
    assert 4 in nodes_with_connections(swarm)
    swarm.pass_seconds(8)
    assert 4 not in nodes_with_connections(swarm)


def test_the_failover_delay_also_governs_resets(swarm):
    swarm.shoal("swarm update --failover-delay 60s")
    site(swarm, "--mode global").power_off()
    swarm.pass_seconds(55)
    assert 4 in nodes_with_connections(swarm)
    swarm.pass_seconds(15)
    assert 4 not in nodes_with_connections(swarm)


@pytest.mark.parametrize("is_manager", [False, True])
def test_a_longer_heartbeat_makes_the_leader_wait_for_three(swarm, is_manager):
    if is_manager:
        swarm.promote("h2", "h3", "h4")
    swarm.shoal("swarm update --dispatcher-heartbeat 20s")
    host = swarm.start("worker")
    swarm.cut_off(host)
    swarm.pass_seconds(55)
    assert not counts_as_down(swarm, host)
    assert swarm.places("worker") == [host]
    swarm.pass_seconds(10)
    assert len(swarm.places("worker")) == 2


def test_a_shorter_heartbeat_replaces_sooner(swarm):
    swarm.shoal("swarm update --dispatcher-heartbeat 2s")
    site(swarm).power_off()
    swarm.pass_seconds(10)
    assert len(swarm.places("web")) == 4


@pytest.mark.parametrize(("earlier", "waits"), [("blip", True), ("power cut", False)])
def test_an_only_task_waits_for_a_host_whose_link_has_dropped_out_before(swarm, earlier, waits):
    host = swarm.hosts["h4"]
    if earlier == "blip":
        swarm.blip(host, 6)
    else:
        host.power_off()
        swarm.pass_seconds(6)
        swarm.switch_on(host)
    swarm.until(lambda: not counts_as_down(swarm, host))
    for name in ("h2", "h3"):
        swarm.shoal(f"node update --availability pause {name}")
    swarm.start("worker")
    swarm.shoal("node update --availability active h2")
    swarm.cut_off(host)
    swarm.pass_seconds(8)
    assert (swarm.places("worker") == [host]) == waits
    swarm.pass_seconds(12)
    assert swarm.hosts["h2"] in swarm.places("worker")


def test_a_return_is_forgotten_after_an_hour(swarm):
    swarm.blip(swarm.hosts["h4"], 6)
    swarm.pass_seconds(20)
    view = swarm.store.view
    actions, _ = plan_silences(view, (), swarm.store.clock.now_ns() + RECENT_RETURN_NS)
    assert actions == [NODE_SILENCES.remove(view, "node4")]


@pytest.mark.parametrize(("seconds", "arrives"), [(6, True), (25, False)])
def test_a_move_sits_out_a_blip(swarm, seconds, arrives):
    source = swarm.database()
    target = next(host for host in swarm.hosts.values() if host not in (source, swarm.leader))
    swarm.cut_off(target)
    swarm.shoal(f"volume move -d data {target.name}")
    swarm.pass_seconds(seconds)
    swarm.heal()
    swarm.pass_seconds(60)
    assert swarm.places("db") == [target if arrives else source]
    swarm.has_rows()


@pytest.mark.parametrize("returns", [True, False])
def test_a_backup_waits_for_a_silent_host(swarm, returns):
    host = swarm.database(is_backed_up=True)
    swarm.cut_off(host)
    swarm.until(lambda: counts_as_down(swarm, host))
    if returns:
        swarm.world.loop.call_later(2, swarm.heal, context=swarm.world.loop.neutral)
    swarm.shoal("volume backup data", fails=not returns)


def test_a_blip_of_the_only_manager_restarts_no_replica(swarm):
    swarm.shoal("node update --availability pause h1")
    swarm.create("web", "--replicas 2")
    swarm.pass_seconds(10)
    swarm.shoal("node update --availability active h1")
    swarm.journal.clear()
    swarm.blip(swarm.leader, 6)
    swarm.pass_seconds(30)
    assert swarm.journal == []
