"""Traffic goes around broken paths and stays near, and the findings name the link rather than the service."""

import pytest

from shoal.core.paths.reports import PATH_REPORTS
from shoal.model.monitoring import HANGING_TASK, Problem
from shoal.model.objects import Task

SITE = "--network back -p 8080:80 --https web.test --https-port 80 --env PORT=80 --env LISTENS_IN=1"
ALL = {1, 2, 3, 4}


@pytest.fixture
def swarm(swarm):
    swarm.watch_paths()
    swarm.shoal("network create -d overlay back")
    return swarm


def site(swarm, flags="", replicas=4):
    swarm.create("web", f"{SITE} --replicas {replicas} --replicas-max-per-node 1 {flags}")
    swarm.until(lambda: len(swarm.places("web")) == replicas)
    swarm.pass_seconds(15)
    swarm.journal.clear()


def database(swarm):
    swarm.start("db", "--network back --mount src=data,dst=/data --constraint node.hostname==h2")


def chosen(swarm, name):
    """All balancers of a host must agree."""
    by_balancer = swarm.hosts[name].paths.chosen_nodes("web")
    assert all(numbers == by_balancer["port"] for numbers in by_balancer.values()), by_balancer
    return by_balancer["port"]


def found(swarm, cause):
    return [finding for finding in swarm.findings() if finding.cause == cause and not finding.is_undecided]


def path(swarm, name, number):
    async def read():
        return swarm.hosts[name].paths.watch.paths()

    return next(path for path in swarm.world.run(read()) if path.node_number == number)


def test_in_one_data_centre_traffic_is_spread_and_nothing_is_stored(swarm):
    site(swarm)
    paths = swarm.hosts["h2"].paths
    paths.sent_bytes = 0
    swarm.pass_seconds(100)
    assert [chosen(swarm, name) for name in swarm.hosts] == [ALL] * 4
    assert not PATH_REPORTS.all(swarm.store.view)
    assert paths.sent_bytes < 3 * 100 * 160


@pytest.mark.parametrize("has_leader", [True, False])
def test_a_broken_path_is_avoided_until_it_has_answered_for_a_while(swarm, has_leader):
    site(swarm)
    if not has_leader:
        swarm.hosts["h1"].kill()
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(4)
    assert [chosen(swarm, name) for name in ("h2", "h3", "h4")] == [{1, 2, 4}, {1, 3, 4}, ALL]
    swarm.heal()
    swarm.pass_seconds(8)
    assert chosen(swarm, "h2") == {1, 2, 4}
    swarm.pass_seconds(6)
    assert chosen(swarm, "h2") == ALL
    assert swarm.journal == []


def test_the_last_task_is_never_left_out(swarm):
    site(swarm, "--constraint node.hostname==h3", replicas=1)
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(10)
    assert chosen(swarm, "h2") == {3}


def test_a_replica_without_its_database_gets_no_visitors_whoever_leads(swarm):
    swarm.promote("h2", "h4")
    database(swarm)
    site(swarm)
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(5)
    expected = [{1, 2, 4}, {1, 2, 4}, {1, 4}, {1, 2, 4}]
    assert [chosen(swarm, name) for name in swarm.hosts] == expected
    swarm.world.leadership.successor = swarm.hosts["h4"]
    swarm.world.leadership.depose()
    swarm.hosts["h3"].kill()
    swarm.hosts["h3"].boot()
    for _ in range(20):
        swarm.pass_seconds(0.5)
        assert [chosen(swarm, name) for name in swarm.hosts] == expected
    swarm.heal()
    swarm.until(lambda: [chosen(swarm, name) for name in swarm.hosts] == [ALL] * 4)


def test_the_database_counts_for_more_than_a_worker(swarm):
    database(swarm)
    swarm.start("worker", "--network back --constraint node.hostname==h3")
    site(swarm, "--constraint node.hostname!=h1 --constraint node.hostname!=h4", replicas=2)
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(5)
    # for h3, a task without its database is better than one that can't be reached
    assert [chosen(swarm, name) for name in swarm.hosts] == [{2}, {2}, {3}, {2}]


def test_the_floating_address_leaves_a_host_that_reaches_no_task(swarm):
    swarm.start("worker")
    site(swarm, "--constraint node.hostname==h3", replicas=1)
    swarm.shoal("node update --availability pause h1")
    swarm.shoal("swarm update --address 10.0.0.200")
    assert swarm.until(swarm.world.holders) == [swarm.hosts["h2"]]
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(4.5)
    swarm.heal()
    swarm.pass_seconds(20)
    assert swarm.world.holders() == [swarm.hosts["h2"]]
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(12)
    assert swarm.world.holders() == [swarm.hosts["h3"]]


def test_a_host_that_only_the_single_manager_has_lost_keeps_its_database(swarm):
    database(swarm)
    site(swarm)

    def clients_of_database():
        (services,) = swarm.hosts["h2"].kernel.overlays.values()
        return {task.node_number for service in services.values() for task in service.endpoints}

    swarm.break_pair("h1", "h3")
    swarm.pass_seconds(40)
    assert 3 in clients_of_database()
    assert "still answers h2, h4" in found(swarm, "node-down")[0].remedy
    swarm.hosts["h3"].power_off()
    swarm.pass_seconds(6)
    assert 3 not in clients_of_database()
    assert "still answers" not in found(swarm, "node-down")[0].remedy


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ("", [{1, 2, 3}, {4}]),
        ("--lb random", [ALL, ALL]),
        ("--lb source", [ALL, ALL]),
        ("--lb prefer-local", [{1}, {4}]),
    ],
)
def test_traffic_stays_near_unless_the_owner_has_chosen(swarm, flags, expected):
    for name in ("h1", "h2", "h3"):
        swarm.delay(name, "h4", 0.1)
    site(swarm, flags)
    assert [chosen(swarm, "h1"), chosen(swarm, "h4")] == expected


def test_a_canary_gets_traffic_wherever_it_runs(swarm):
    swarm.delay("h1", "h4", 0.1)
    site(swarm)
    swarm.shoal("service update -d --canary 1 --force web")
    swarm.until(lambda: chosen(swarm, "h1") == ALL)
    swarm.shoal("service rollback web", fails=None)
    swarm.until(lambda: chosen(swarm, "h1") == {1, 2, 3})


def test_no_path_is_broken_where_only_icmp_is_filtered(swarm):
    for host in swarm.hosts.values():
        host.paths.has_icmp = False
    for _ in range(60):
        swarm.pass_seconds(1)
        assert not any(host.paths.applied for host in swarm.hosts.values())
    swarm.break_pair("h2", "h3")
    swarm.until(lambda: found(swarm, "broken-path"), 15)


@pytest.mark.parametrize("has_fragments", [True, False])
def test_a_smaller_mtu_is_adapted_to_or_reported(swarm, has_fragments):
    paths = swarm.hosts["h2"].paths
    paths.mtus[3], paths.has_fragments = 1410, has_fragments
    swarm.pass_seconds(27)
    assert paths.kernel_mtus == {swarm.hosts["h3"].address: 1400}
    swarm.pass_seconds(20)
    assert bool(found(swarm, "broken-path")) != has_fragments
    paths.mtus.clear()
    swarm.until(lambda: not found(swarm, "broken-path"))


@pytest.mark.parametrize(("loss", "is_risk"), [(0.01, False), (0.2, True)])
def test_loss_is_neither_a_broken_path_nor_a_small_mtu(swarm, loss, is_risk):
    paths = swarm.hosts["h2"].paths
    paths.loss[3] = loss
    swarm.pass_seconds(300)
    assert (path(swarm, "h2", 3).blips, paths.kernel_mtus) == (0, {})
    assert ("the link between nodes h2 and h3 has a packet loss" in swarm.shoal("status")) == is_risk
    paths.loss.clear()
    swarm.pass_seconds(70)
    assert not found(swarm, "bad-link")


def test_blips_become_a_risk_and_no_loss(swarm):
    for seconds in (5, 150, 30, 5):
        assert not found(swarm, "bad-link")
        swarm.break_pair("h2", "h3")
        swarm.pass_seconds(seconds)
        swarm.heal()
        swarm.pass_seconds(15)
    assert "h2 and h3 keeps dropping out" in found(swarm, "bad-link")[0].text
    assert (path(swarm, "h2", 3).blips, path(swarm, "h2", 3).loss_percent) == (3, 0)


@pytest.mark.parametrize(("reporter", "loss", "is_shown"), [("h2", 0.2, False), ("h2", 0.06, True), ("h4", 0.2, True)])
def test_nobody_is_told_to_restart_a_task_behind_a_lossy_link(swarm, reporter, loss, is_shown):
    site(swarm)
    swarm.hosts["h3"].paths.loss[2] = loss
    swarm.until(lambda: found(swarm, "bad-link"))
    task = next(task for task in swarm.store.view.find(Task) if task.node_id == "node3")
    swarm.hosts[reporter].reports.problems = [Problem(kind=HANGING_TASK, about=task.id)]
    swarm.pass_seconds(40)
    assert bool(found(swarm, "hanging-task")) == is_shown
    assert "--force" not in swarm.shoal("status", fails=None)


def fail_requests(swarm, name):
    for host in swarm.hosts.values():
        host.reports.slow_service = swarm.store.view.service_named("web")
    swarm.hosts[name].reports.status = "5xx"
    return swarm.until(lambda: found(swarm, "failing-requests"))[0]


def test_a_broken_path_explains_failing_requests(swarm):
    site(swarm)
    swarm.break_pair("h2", "h3")
    (broken,) = swarm.until(lambda: found(swarm, "broken-path"), 10)
    assert fail_requests(swarm, "h3").explained_by == broken.key


def test_a_route_is_not_repaired_by_the_silence_of_its_gateway(swarm):
    site(swarm)
    fail_requests(swarm, "h3")
    swarm.break_pair("h1", "h3")
    swarm.pass_seconds(120)
    assert found(swarm, "failing-requests")
    swarm.hosts["h3"].power_off()
    swarm.until(lambda: not found(swarm, "failing-requests"))


def test_a_named_dependency_counts_for_more_than_a_database(swarm):
    database(swarm)
    swarm.start("api", "--network back --constraint node.hostname==h3")
    site(
        swarm, "--label shoal.depends-on=api --constraint node.hostname!=h1 --constraint node.hostname!=h4", replicas=2
    )
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(5)
    assert chosen(swarm, "h1") == {3}


def test_a_task_that_reaches_only_cut_off_tasks_is_cut_off_too(swarm):
    swarm.shoal("network create -d overlay inner")
    swarm.start("db", "--network inner --mount src=data,dst=/data --constraint node.hostname==h2")
    swarm.start("api", "--network back --network inner --constraint node.hostname!=h4", replicas=2)
    site(swarm)
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(5)
    assert chosen(swarm, "h1") == {1, 2, 4}


@pytest.mark.parametrize("far_end", ["h3", "h4"])
def test_scaling_and_updates_keep_away_from_a_host_without_the_database(swarm, far_end):
    database(swarm)
    site(swarm, "--constraint node.hostname!=h1 --constraint node.hostname!=h2", replicas=2)
    swarm.break_pair("h2", far_end)
    swarm.pass_seconds(5)
    for change in ("--replicas 1", "--force --replicas-max-per-node 0 --update-order start-first"):
        swarm.shoal(f"service update {change} web")
        swarm.pass_seconds(20)
        assert swarm.hosts[far_end] not in swarm.places("web")


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("fault", ["broken link", "dead host"])
def test_an_update_keeps_the_good_host_if_only_a_cut_off_one_has_room(swarm, order, fault):
    swarm.shoal("swarm update --dispatcher-heartbeat 60s")
    database(swarm)
    site(swarm, f"--constraint node.hostname!=h1 --constraint node.hostname!=h2 --update-order {order}", replicas=1)
    (good,) = swarm.places("web")
    other = "h4" if good is swarm.hosts["h3"] else "h3"
    if fault == "broken link":
        swarm.break_pair("h2", other)
    else:
        swarm.hosts[other].power_off()
    swarm.pass_seconds(8)
    swarm.shoal("service update -d --force web")
    swarm.pass_seconds(40)
    assert list(swarm.places("web")) == [good]
    assert swarm.get("/services/web")["UpdateStatus"]["State"] == "completed"


def test_an_update_to_a_cut_off_host_waits_for_its_link(swarm):
    database(swarm)
    site(swarm, "--constraint node.hostname==h4", replicas=1)
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(5)
    swarm.shoal("service update -d --constraint-rm node.hostname==h4 --constraint-add node.hostname==h3 web")
    swarm.pass_seconds(20)
    assert list(swarm.places("web")) == [swarm.hosts["h4"]]
    assert "a broken link cuts off h3" in swarm.shoal("service ps --no-trunc web")
    swarm.heal()
    swarm.until(lambda: list(swarm.places("web")) == [swarm.hosts["h3"]])


@pytest.mark.parametrize("delay", ["", "--failover-delay 10m"])
def test_the_replica_beside_the_database_serves_if_only_the_manager_has_lost_both(swarm, delay):
    swarm.shoal(f"swarm update --task-history-limit 5 {delay}")
    database(swarm)
    site(swarm, "--constraint node.hostname!=h3 --constraint node.hostname!=h4", replicas=2)
    swarm.break_pair("h1", "h2")
    swarm.pass_seconds(20)
    assert chosen(swarm, "h3") == {2}


def test_a_link_that_loses_half_of_its_packets_counts_as_broken(swarm):
    site(swarm)
    swarm.hosts["h2"].paths.loss[3] = 0.5
    swarm.pass_seconds(45)
    for _ in range(30):
        swarm.pass_seconds(2)
        assert chosen(swarm, "h2") == {1, 2, 4}
        assert found(swarm, "broken-path")
    swarm.hosts["h2"].paths.loss.clear()
    swarm.until(lambda: chosen(swarm, "h2") == ALL, 20)


def test_power_cuts_are_not_blamed_on_the_links(swarm):
    for _ in range(3):
        swarm.hosts["h3"].power_off()
        swarm.pass_seconds(10)
        swarm.switch_on(swarm.hosts["h3"])
        swarm.pass_seconds(20)
    assert path(swarm, "h2", 3).is_flapping
    assert not found(swarm, "bad-link")


@pytest.mark.parametrize("fault", ["broken path", "dead host"])
def test_a_member_stays_while_the_others_do_not_reach_each_other(swarm, fault):
    swarm.shoal("swarm update --dispatcher-heartbeat 20s")
    swarm.start("db", "--network back --quorum --ready-cmd ready", replicas=3)
    if fault == "dead host":
        swarm.hosts["h2"].power_off()
    else:
        swarm.break_pair("h2", "h3")
    swarm.pass_seconds(8)
    swarm.shoal("node update --availability drain h4")
    swarm.pass_seconds(30)
    assert swarm.hosts["h4"] in swarm.places("db")
    assert "out of reach" in swarm.shoal("service ps --no-trunc db")


@pytest.mark.parametrize("dead", ["h3", "h4"])
def test_scaling_down_drops_the_replica_of_a_dead_host_that_is_still_waited_for(swarm, dead):
    swarm.shoal("swarm update --dispatcher-heartbeat 20s")
    site(swarm, "--constraint node.hostname!=h1 --constraint node.hostname!=h2", replicas=2)
    swarm.hosts[dead].power_off()
    swarm.pass_seconds(8)
    swarm.shoal("service scale -d web=1")
    swarm.pass_seconds(40)
    assert swarm.places("web")


def test_a_drain_moves_data_to_a_host_with_good_paths(swarm):
    swarm.shoal("node update --availability pause h1")
    swarm.create("db", "--network back --mount src=data,dst=/data")
    assert swarm.until(lambda: swarm.places("db")) == [swarm.hosts["h2"]]
    swarm.shoal("node update --availability active h1")
    swarm.create("worker", "--constraint node.hostname==h1")
    swarm.break_pair("h3", "h4")
    swarm.pass_seconds(10)
    swarm.shoal("node drain --wait h2")
    assert swarm.places("db") == [swarm.hosts["h1"]]


def test_rebalancing_moves_no_replica_away_from_its_database(swarm):
    database(swarm)
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(5)
    swarm.start("web", "--network back --constraint node.hostname!=h2", replicas=2)
    swarm.shoal("service rebalance -d web")
    swarm.pass_seconds(60)
    assert swarm.places("web") == [swarm.hosts["h4"]] * 2


ON_DISK = "--network back --mount src=files,dst=/data,volume-driver=disk"


@pytest.mark.parametrize("far_end", [0, 1])
def test_an_update_keeps_a_task_with_shared_storage_in_reach_of_its_clients(swarm, far_end):
    site(swarm, "--constraint node.hostname==h2", replicas=1)
    home = swarm.start("db", f"{ON_DISK} --constraint node.hostname!=h2")
    swarm.shoal("service update -d --constraint-rm node.id!=node1 db")
    other = [name for name in ("h1", "h3", "h4") if name != home.name][far_end]
    swarm.break_pair("h2", other)
    swarm.pass_seconds(8)
    swarm.shoal(f"service update -d --constraint-add node.hostname=={other} db")
    swarm.pass_seconds(30)
    assert swarm.places("db") == [home]
    assert f"a broken link cuts off {other}" in swarm.shoal("service ps --no-trunc db")
    swarm.shoal(f"service update --force --constraint-rm node.hostname=={other} db")
    assert swarm.places("db") not in ([], [swarm.hosts[other]])


def test_a_task_with_shared_storage_is_updated_if_it_is_cut_off_anyway(swarm):
    site(swarm, "--constraint node.hostname==h2", replicas=1)
    home = swarm.start("db", f"{ON_DISK} --constraint node.hostname==h3")
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(8)
    swarm.shoal("service update --force db")
    assert swarm.places("db") == [home]


@pytest.mark.parametrize("far_end", ["h3", "h4"])
def test_an_update_replaces_the_replica_that_is_cut_off_before_the_one_that_serves(swarm, far_end):
    database(swarm)
    site(swarm, "--constraint node.hostname!=h1 --constraint node.hostname!=h2 --update-order stop-first", replicas=2)
    swarm.break_pair("h2", far_end)
    swarm.pass_seconds(8)
    swarm.shoal("service update -d --force --constraint-rm node.hostname!=h1 web")
    for _ in range(150):
        swarm.pass_seconds(0.2)
        assert set(swarm.places("web")) - {swarm.hosts[far_end]}
    assert swarm.get("/services/web")["UpdateStatus"]["State"] == "completed"


@pytest.mark.parametrize("storage", ["", "--mount src=files,dst=/data,volume-driver=disk"])
@pytest.mark.parametrize("flags", ["--network back", "-p 9000:80"])
def test_an_update_takes_no_task_to_an_end_of_a_broken_link(swarm, flags, storage):
    """Its clients may be at the other end: a proxy, or visitors who enter there."""
    swarm.start("proxy", "--network back --constraint node.hostname==h2")
    home = swarm.start("app", f"{flags} {storage} --constraint node.hostname==h4")
    swarm.start("db", "--network back --constraint node.hostname==h3")
    for name in ("cache", "worker"):
        swarm.start(name, "--constraint node.hostname==h4")
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(8)
    swarm.shoal("service update --force --constraint-rm node.hostname==h4 app")
    assert swarm.places("app") == [home]


def test_an_update_takes_a_task_to_an_end_of_a_broken_link_if_it_must(swarm):
    swarm.start("app", "-p 9000:80 --constraint node.hostname==h4")
    swarm.break_pair("h2", "h3")
    swarm.pass_seconds(8)
    swarm.shoal("service update --constraint-rm node.hostname==h4 --constraint-add node.hostname==h3 app")
    assert swarm.places("app") == [swarm.hosts["h3"]]


@pytest.mark.parametrize("is_broken", [True, False])
def test_a_new_volume_joins_the_data_of_its_stack_unless_that_is_at_an_end_of_a_broken_link(swarm, is_broken):
    in_stack = "--network back --label com.docker.stack.namespace=shop"
    swarm.start("proxy", "--network back --constraint node.hostname==h2")
    home = swarm.start("app", f"{in_stack} --constraint node.hostname==h4")
    with_data = swarm.start("db", f"{in_stack} --mount src=rows,dst=/data --constraint node.hostname==h3")
    if is_broken:
        swarm.break_pair("h2", "h3")
    swarm.pass_seconds(8)
    swarm.shoal("service update --mount-add src=uploads,dst=/data --constraint-rm node.hostname==h4 app")
    assert swarm.places("app") in ([[home], [swarm.hosts["h1"]]] if is_broken else [[with_data]])
