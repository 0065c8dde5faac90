"""During an update, visitors get one release at a time, and don't wait for each other's streams."""

import itertools

import pytest

from tests.sim.decisions.project import DATA, answers, deploy, releases_of, site, watching


def releases_in_turn(seen):
    return [releases for releases, _ in itertools.groupby(set(each) for _, each in seen)]


@pytest.mark.parametrize("replicas", [2, 3, 4, 12])
@pytest.mark.parametrize(
    "config", [{}, {"order": "stop-first"}, {"order": "start-first", "delay": "10s"}, {"parallelism": 1}]
)
def test_traffic_switches_once_and_keeps_half_of_the_tasks(swarm, replicas, config):
    settings = {"replicas": replicas, "update_config": config} if config else {"replicas": replicas}
    deploy(swarm, web=site(1, deploy=settings))
    with watching(swarm) as seen:
        deploy(swarm, web=site(2, deploy=settings))
        swarm.shoal("rollback")
    assert releases_in_turn(seen) == [{1}, {2}, {1}]
    assert min(len(each) for _, each in seen) >= replicas // 2
    assert answers(swarm) == [1] * replicas


def test_a_site_with_uploads_and_a_hotfix_switch_at_once_too(swarm):
    deploy(swarm, web=site(1, deploy={"replicas": 3}, **DATA))
    with watching(swarm) as seen:
        deploy(swarm, web=site(2, deploy={"replicas": 3}, **DATA))
        swarm.shoal("service update --env-add RELEASE=3 shop_web")
    assert releases_in_turn(seen) == [{1}, {2}, {3}]


@pytest.mark.parametrize("replicas", [2, 3, 5])
@pytest.mark.parametrize("start_seconds", [0.1, 4, 15])
def test_a_release_that_its_visitors_crash_leaves_old_tasks_to_return_to(swarm, replicas, start_seconds):
    def web(release):
        spec = site(release, deploy={"replicas": replicas})
        spec["environment"].append(f"LISTENS_IN={start_seconds}")
        return spec

    def visit():
        if 2 in answers(swarm) and not crashes:
            crashes.append(loop.call_later(3, crash, context=loop.neutral))
        loop.call_later(0.1, visit, context=loop.neutral)

    def crash():
        for host in swarm.hosts.values():
            for run in [run for run in host.engine.runs.values() if "RELEASE=2" in run.config.env]:
                host.engine.exit(run, 1)

    deploy(swarm, web=web(1))
    loop, crashes = swarm.world.loop, []
    visit()
    with watching(swarm) as seen:
        deploy(swarm, web=web(2), fails=True)
    assert [each for each in releases_in_turn(seen) if each] == [{1}, {2}, {1}]
    # only until the gateway hears of the crash
    assert sum(not releases for _, releases in seen) < 5


def test_the_new_release_takes_over_if_the_old_tasks_die(swarm):
    deploy(swarm, web=site(1, deploy={"replicas": 3, "update_config": {"delay": "10m"}}))
    swarm.shoal("service update -d --env-add RELEASE=2 shop_web")
    swarm.pass_seconds(30)
    assert answers(swarm) == [1, 1]
    with watching(swarm) as seen:
        for host in swarm.hosts.values():
            for run in [run for run in host.engine.runs.values() if "RELEASE=1" in run.config.env]:
                host.engine.exit(run, 1)
        swarm.pass_seconds(2)
    assert [2] in [each for _, each in seen]


def test_who_chooses_a_rolling_update_gets_both_releases(swarm):
    def web(release):
        spec = site(release, deploy={"replicas": 3})
        spec["deploy"]["labels"]["shoal.update.strategy"] = "rolling"
        return spec

    deploy(swarm, web=web(1))
    with watching(swarm) as seen:
        deploy(swarm, web=web(2))
    assert {1, 2} in releases_in_turn(seen)


@pytest.mark.parametrize(
    ("variable", "labels", "is_awaited"),
    [("STREAMS=yes", {}, False), ("STREAMS=yes", {"shoal.drain": "30s"}, True), ("BUSY=yes", {}, True)],
)
def test_a_stream_holds_up_the_only_task_for_a_moment(swarm, variable, labels, is_awaited):
    def web(release):
        spec = site(release, **DATA)
        spec["environment"].append(variable)
        spec["deploy"]["labels"] |= labels
        return spec

    deploy(swarm, web=web(1))
    with watching(swarm) as seen:
        deploy(swarm, web=web(2))
    unserved = [seconds for seconds, each in seen if not each]
    assert (unserved[-1] - unserved[0] >= 30) == is_awaited
    assert is_awaited or unserved[-1] - unserved[0] < 10


def halfway(swarm):
    """Leave two old tasks and a new one on three nodes. Return the node of the new one, and those of the others."""
    placement = {"constraints": ["node.hostname!=h1"], "max_replicas_per_node": 1}
    deploy(swarm, web=site(1, deploy={"replicas": 3, "placement": placement, "update_config": {"delay": "10m"}}))
    swarm.shoal("service update --detach --env-add RELEASE=2 shop_web")
    swarm.until(lambda: releases_of(swarm, "web") == [1, 1, 2])
    swarm.pass_seconds(10)
    (new,) = (
        host for host in swarm.places("shop_web") for run in host.engine.runs.values() if "RELEASE=2" in run.config.env
    )
    return new, [host for host in swarm.places("shop_web") if host is not new]


def test_the_list_of_tasks_says_why_one_gets_no_traffic(swarm):
    new, _ = halfway(swarm)
    (line,) = (line for line in swarm.shoal("service ps --no-trunc shop_web").splitlines() if "no traffic" in line)
    assert f" {new.name} " in line
    assert "no traffic: more tasks of another release work" in line


def test_two_releases_serve_only_while_a_node_reaches_no_task_of_the_first(swarm):
    swarm.watch_paths()
    new, (first, second) = halfway(swarm)
    swarm.break_pair(new.name, first.name)
    swarm.pass_seconds(30)
    assert answers(swarm) == [1, 1]
    swarm.break_pair(new.name, second.name)
    swarm.until(lambda: answers(swarm) == [1, 1, 2])
