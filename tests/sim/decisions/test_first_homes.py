"""New data joins the data of its stack, unless a broken link would keep its services from being reached there."""

import pytest

from tests.sim.decisions.project import deploy, service, site
from tests.sim.decisions.test_anonymous_volumes import mounts

UPLOADS = {"volumes": ["data:/uploads"]}


@pytest.fixture
def swarm(swarm):
    swarm.watch_paths()
    flags = "--label com.docker.stack.namespace=shop --mount src=rows,dst=/data --constraint node.hostname==h4"
    swarm.start("shop_db", flags)
    return swarm


def only_on(*names, **settings):
    others = [f"node.hostname!={name}" for name in ("h1", "h2", "h3", "h4") if name not in names]
    return {"placement": {"constraints": others}, **settings}


def hosts_of(swarm, *names):
    """Return where services run once their old tasks have ended."""
    swarm.pass_seconds(30)
    return {host.name for name in names for host in swarm.places(f"shop_{name}")}


def break_links(swarm, *pairs):
    for pair in pairs:
        swarm.break_pair(*pair)
    swarm.pass_seconds(8)


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize("replicas", [1, 2, 3])
@pytest.mark.parametrize("of_worker", [{}, UPLOADS])
def test_replicas_that_gain_a_volume_join_the_data_of_their_stack(swarm, replicas, order, of_worker):
    settings = {"replicas": replicas, "update_config": {"order": order}}
    worker = service(1, deploy=only_on("h1"))
    deploy(swarm, "--prune=false", web=site(1, deploy=only_on("h2", "h3", **settings)), worker=worker)
    deploy(swarm, "--prune=false", web=site(2, deploy=settings, **UPLOADS), worker=service(2, **of_worker))
    assert hosts_of(swarm, "web", *(["worker"] if of_worker else [])) == {"h4"}
    assert len(swarm.places("shop_web")) == replicas


def test_replicas_that_gain_a_volume_stay_with_their_anonymous_volumes(swarm):
    app = service(1, deploy=only_on("h2", replicas=2), volumes=["/data"])
    deploy(swarm, "--prune=false", app=app, worker=service(1, deploy=only_on("h2")))
    before = mounts(swarm)
    for host, volume in before.values():
        host.volumes.rows[volume] = [1]
    swarm.pass_seconds(10)
    # the worker is placed first, and so chooses the node for both
    app = service(2, deploy={"replicas": 2}, volumes=["/data", "data:/uploads"], depends_on=["worker"])
    deploy(swarm, "--prune=false", app=app, worker=service(2, **UPLOADS))
    assert hosts_of(swarm, "app", "worker") == {"h2"}
    assert mounts(swarm) == before


@pytest.mark.parametrize("source", ["data", "./uploads"])
@pytest.mark.parametrize(("of_web", "of_worker"), [("h2", "h3"), ("h3", "h4"), ("h3", "h2"), ("h4", "h4")])
def test_new_data_avoids_both_ends_of_a_broken_link(swarm, source, of_web, of_worker):
    web, worker = site(1, deploy=only_on(of_web)), service(1, deploy=only_on(of_worker))
    deploy(swarm, "--prune=false", web=web, worker=worker)
    break_links(swarm, ("h4", "h2"))
    uploads = {"volumes": [f"{source}:/uploads"]}
    deploy(swarm, "--prune=false", web=site(2, **uploads), worker=service(2, **uploads))
    assert hosts_of(swarm, "web", "worker") in ({"h3"}, {"h1"})


@pytest.mark.parametrize("source", ["data", "./uploads"])
@pytest.mark.parametrize("pairs", [[], [("h2", "h3")], [("h1", "h2"), ("h2", "h3"), ("h2", "h4")]])
def test_new_data_joins_its_stack_if_no_other_node_has_better_links(swarm, source, pairs):
    deploy(swarm, "--prune=false", web=site(1, deploy=only_on("h1")))
    break_links(swarm, *pairs)
    deploy(swarm, "--prune=false", web=site(2, volumes=[f"{source}:/uploads"]))
    assert hosts_of(swarm, "web") == {"h4"}


def test_new_data_joins_its_stack_if_constraints_leave_only_the_ends_of_a_broken_link(swarm):
    break_links(swarm, ("h4", "h2"))
    deploy(swarm, "--prune=false", web=site(1, deploy=only_on("h4", "h2"), **UPLOADS))
    assert hosts_of(swarm, "web") == {"h4"}
