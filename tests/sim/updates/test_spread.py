"""After an update, a restart or a rollback, replicas are spread as well as a fresh placement would spread them."""

import random
from collections import Counter

import pytest

from shoal.core.schedule.proposals import Proposals
from shoal.model.objects import Service
from tests.sim.cluster.engine import slot_of
from tests.sim.decisions.project import deploy, service

ZONES = {"h1": "north", "h2": "north", "h3": "south", "h4": "south"}
ORDERS = ["stop-first", "start-first"]
BY_ZONE = "--placement-pref spread=node.labels.zone"


def keep_hosts(swarm, count):
    for name in list(swarm.hosts)[count:]:
        swarm.shoal(f"node update --availability drain {name}")


def label_zones(swarm):
    for name, zone in ZONES.items():
        swarm.shoal(f"node update --label-add zone={zone} {name}")


def on_hosts(swarm, name="web"):
    return sorted(Counter(host.name for host in swarm.places(name)).values())


def in_zones(swarm, name="web"):
    return sorted(Counter(ZONES[host.name] for host in swarm.places(name)).values())


def settle(swarm, replicas, name="web"):
    def is_at_rest():
        stored = swarm.store.view.by_name(Service, name)
        state = stored.update_status.state if stored.update_status else "completed"
        return state.endswith("completed") and not stored.rebalancing and len(swarm.places(name)) == replicas

    swarm.pass_seconds(2)
    swarm.until(is_at_rest)
    swarm.pass_seconds(7)


def update(swarm, flags):
    swarm.shoal(f"service update -d --no-resolve-image {flags} web")


def runs_of(swarm, name="web"):
    hosts = swarm.hosts.values()
    return [(host, run) for host in hosts for run in host.engine.runs.values() if slot_of(run).startswith(f"{name}.")]


def crash(swarm, host_name=""):
    for host, run in runs_of(swarm):
        if host_name in ("", host.name):
            host.engine.exit(run, 1)


def lopsided(swarm):
    return [finding for finding in swarm.findings() if finding.cause == "lopsided" and not finding.is_undecided]


def random_history(swarm, seed):
    chance = random.Random(seed)
    has_zones, replicas = chance.random() < 0.4, chance.randint(2, 5)
    label_zones(swarm)
    host_count = chance.randint(3 if has_zones else 2, 4)
    keep_hosts(swarm, host_count)
    for number in range(chance.randint(0, 3)):
        swarm.create(f"other{number}", f"--constraint node.hostname==h{chance.randint(1, host_count)}")
    order, parallelism = chance.choice(ORDERS), chance.choice([1, 1, 2, 0])
    flags = f"--replicas {replicas} -e STOPS_IN={chance.choice([0.1, 4])} --update-failure-action rollback"
    flags += "".join(f" --{way}-order {order} --{way}-parallelism {parallelism}" for way in ("update", "rollback"))
    flags += chance.choice(["", "", " --replicas-max-per-node 3", " -l shoal.update.strategy=blue-green"])
    swarm.create("web", f"{flags} {BY_ZONE * has_zones}")
    settle(swarm, replicas)
    measure = in_zones if has_zones else on_hosts
    fresh = measure(swarm)
    update(swarm, "--env-add RELEASE=0")
    for release in range(1, 5):
        settle(swarm, replicas)
        assert measure(swarm) == fresh
        assert not lopsided(swarm)
        step = chance.choice(["update", "force", "bad release", "rollback", "crash"])
        if step == "crash":
            crash(swarm, chance.choice(swarm.places("web")).name)
        elif step == "rollback":
            swarm.shoal("service rollback -d web", fails=None)
        else:
            flags = {"update": f"--env-add RELEASE={release}", "force": "--force"}
            update(swarm, flags.get(step, "--env-add FLAW=crash:1"))
    settle(swarm, replicas)
    assert measure(swarm) == fresh


@pytest.mark.parametrize("seed", range(12))
def test_random_releases_keep_the_spread(swarm, seed):
    random_history(swarm, seed)


def test_deployments_keep_three_replicas_on_three_hosts(swarm):
    keep_hosts(swarm, 3)
    for release in range(5):
        web = service(release, variables=["PORT=80", "LISTENS_IN=0.1"], ports=["8080:80"], deploy={"replicas": 3})
        deploy(swarm, web=web, worker=service(release))
        settle(swarm, 3, "shop_web")
        assert on_hosts(swarm, "shop_web") == [1, 1, 1]


@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("parallelism", [1, 0])
def test_a_host_without_room_for_two_keeps_its_replica(swarm, order, parallelism):
    keep_hosts(swarm, 2)
    memory_bytes = swarm.get("/nodes/h1")["Description"]["Resources"]["MemoryBytes"]
    swarm.create("large", f"--constraint node.hostname==h1 --reserve-memory {memory_bytes * 7 // 10}")
    flags = f"--update-order {order} --update-parallelism {parallelism} -e STOPS_IN=8"
    swarm.create("web", f"--replicas 2 --reserve-memory {memory_bytes // 5} {flags}")
    settle(swarm, 2)
    for release in range(2):
        update(swarm, f"--env-add RELEASE={release}")
        settle(swarm, 2)
        assert on_hosts(swarm) == [1, 1]


@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("limit", ["--replicas-max-per-node 1", "-p mode=host,published=80,target=80"])
def test_a_zone_keeps_its_replica_if_two_tasks_can_not_share_a_host(swarm, order, limit):
    label_zones(swarm)
    keep_hosts(swarm, 3)
    swarm.create("web", f"--replicas 2 {BY_ZONE} {limit} --update-order {order}")
    settle(swarm, 2)
    for release in range(2):
        update(swarm, f"--env-add RELEASE={release}")
        settle(swarm, 2)
        assert in_zones(swarm) == [1, 1]


@pytest.mark.parametrize(("order", "stays"), [("stop-first", True), ("start-first", False)])
@pytest.mark.parametrize("preference", ["", "--placement-pref spread=node.labels.zone"])
def test_two_tasks_of_a_slot_share_a_host_only_if_the_spread_needs_it(swarm, order, stays, preference):
    keep_hosts(swarm, 2)
    swarm.shoal("node update --label-add zone=south h2")
    swarm.create("web", f"--update-order {order} {preference}")
    settle(swarm, 1)
    before = swarm.places("web")
    update(swarm, "--force")
    settle(swarm, 1)
    assert (swarm.places("web") == before) is stays


def test_a_forced_update_mends_the_spread(swarm):
    keep_hosts(swarm, 1)
    swarm.create("web", "--replicas 4")
    settle(swarm, 4)
    for name in swarm.hosts:
        swarm.shoal(f"node update --availability active {name}")
    update(swarm, "--force")
    settle(swarm, 4)
    assert on_hosts(swarm) == [1, 1, 1, 1]


def test_a_replica_leaves_its_host_for_that_of_another_only_after_five_failures(swarm):
    keep_hosts(swarm, 2)
    swarm.create("web", "--replicas 2")
    for _ in range(5):
        settle(swarm, 2)
        assert on_hosts(swarm) == [1, 1]
        crash(swarm, "h1")
    settle(swarm, 2)
    assert {host.name for host in swarm.places("web")} == {"h2"}


@pytest.mark.parametrize("host_count", [2, 3])
def test_replicas_that_fail_everywhere_stay_apart(swarm, host_count):
    keep_hosts(swarm, host_count)
    swarm.create("web", "--replicas 2")
    chance = random.Random(host_count)
    for _ in range(20):
        settle(swarm, 2)
        assert on_hosts(swarm) == [1, 1]
        crash(swarm, chance.choice(["", "", swarm.places("web")[0].name]))


def test_a_host_that_returns_after_a_power_cut_can_have_its_replica_back(swarm):
    swarm.create("web", "--replicas 4")
    settle(swarm, 4)
    swarm.hosts["h3"].power_off()
    swarm.pass_seconds(40)
    swarm.switch_on(swarm.hosts["h3"])
    swarm.pass_seconds(15)
    assert lopsided(swarm)
    swarm.shoal("service rebalance web")
    settle(swarm, 4)
    assert on_hosts(swarm) == [1, 1, 1, 1]


def test_rebalancing_says_why_an_uneven_service_stays(swarm):
    keep_hosts(swarm, 2)
    swarm.create("web", "--replicas 2 -e FLAW=node:h2")
    swarm.create("logs", "--replicas 2 --mount type=bind,src=/srv,dst=/logs")
    swarm.until(lambda: on_hosts(swarm) == [2])
    swarm.pass_seconds(5)
    view = swarm.store.view
    proposal = Proposals(view, swarm.store.clock.now_ns()).of(view.by_name(Service, "web"))
    assert proposal.obstacle.endswith("have failed on other nodes in the last five minutes")
    assert swarm.shoal("service rebalance logs").endswith("stay with their volumes and bind mounts\n")


def test_a_rebalancing_outlasts_its_leader(swarm):
    keep_hosts(swarm, 3)
    swarm.promote("h2", "h3")
    swarm.shoal("node update --availability pause h3")
    swarm.create("web", "--replicas 6")
    settle(swarm, 6)
    swarm.shoal("node update --availability active h3")
    swarm.shoal("service rebalance --detach web")
    swarm.until(lambda: on_hosts(swarm) == [1, 2, 3])
    swarm.pass_seconds(2)
    swarm.change_leader()
    settle(swarm, 6)
    assert on_hosts(swarm) == [2, 2, 2]
