"""Whole failovers in the simulated swarm, and what a plan says about them."""

import pytest

SERVER = "image: busybox, restart: always"


@pytest.fixture
def protected(swarm):
    swarm.shoal("swarm update --standby")
    return swarm


def create_writer(swarm):
    labels = "--label com.docker.stack.namespace=wiki --label shoal.own-folders=all --label shoal.stateful=true"
    home = swarm.start("wiki_web", f"{labels} --mount type=bind,src=/srv/apps/wiki,dst=/pages")
    swarm.until(lambda: any(copy["Standby"] for copy in swarm.get("/shoal/standby")["Copies"]))
    return home


def fail_over(swarm, home, *, fails=False):
    swarm.pass_seconds(20)
    home.power_off()
    swarm.pass_seconds(30)
    return swarm.shoal(f"node failover --accept-losses {home.name}", fails=fails)


READS_ABOVE = "--mount type=bind,src=/srv/apps,dst=/apps,ro"


@pytest.mark.parametrize("stack", ["wiki", "saver"])
@pytest.mark.parametrize("flags", ["--mode global", "--constraint node.id=={}", "--constraint node.id!={}"])
def test_a_reader_above_hinders_no_failover(protected, stack, flags):
    swarm, home = protected, create_writer(protected)
    swarm.create("agent", f"{READS_ABOVE} {flags.format(home.node_id)} --label com.docker.stack.namespace={stack}")
    swarm.until(lambda: swarm.places("agent"))
    swarm.pass_seconds(10)
    elsewhere = {run.task_id for host in swarm.hosts.values() if host is not home for run in host.engine.runs.values()}
    assert "refused-failover" not in {each.cause for each in swarm.findings()}
    fail_over(swarm, home)
    assert swarm.places("wiki_web") not in ([], [home])
    assert elsewhere <= {run.task_id for host in swarm.hosts.values() for run in host.engine.runs.values()}


def test_a_reader_that_stays_keeps_its_own_data(protected):
    swarm, home = protected, create_writer(protected)
    own = "--mount type=bind,src=/srv/archive,dst=/archive"
    swarm.start("agent", f"{READS_ABOVE} {own} --label shoal.home={home.name}")
    assert "/srv/archive has no standby copy" in fail_over(swarm, home, fails=True)
    swarm.pass_seconds(60)
    assert (len(swarm.places("wiki_web")), swarm.places("agent")) == (1, [])
    swarm.switch_on(home)
    swarm.until(lambda: swarm.places("agent") == [home])


def test_a_reader_above_of_the_same_stack_follows(protected):
    swarm, home = protected, create_writer(protected)
    swarm.start("wiki_proxy", f"{READS_ABOVE} --label com.docker.stack.namespace=wiki --label shoal.home={home.name}")
    fail_over(swarm, home)
    assert swarm.places("wiki_proxy") == swarm.places("wiki_web") != []


@pytest.mark.parametrize("mount", ["src=/srv/apps,dst=/apps", "src=/srv/apps/wiki,dst=/wiki,ro"])
def test_a_global_service_that_writes_above_or_reads_the_folder_itself_still_does(protected, mount):
    swarm, home = protected, create_writer(protected)
    swarm.create("agent", f"--mode global --mount type=bind,{mount}")
    assert "can't be failed over" in fail_over(swarm, home, fails=True)


SHOP = f"""
services:
  db: {{{SERVER}, volumes: ["data:/data"]}}
  web: {{{SERVER}, volumes: ["cache:/cache", "logs:/logs"]}}
  worker: {{{SERVER}, volumes: ["spool:/spool", "cache:/cache:ro"]}}
  search: {{{SERVER}, volumes: ["index:/index"], deploy: {{placement: {{constraints: [node.id == node2]}}}}}}
  proxy: {{{SERVER}, deploy: {{placement: {{constraints: [node.id == node2]}}}}}}
volumes:
  {{data: , cache: , spool: , index: , logs: {{driver_opts: {{type: none, o: bind, device: /srv/logs}}}}}}
"""


def test_a_plan_says_which_services_cannot_fail_over(protected):
    lines = protected.deploy("shop", SHOP, "--dry-run").splitlines()
    assert [line.strip() for line in lines if "fail over" in line] == [
        "web: new service, can't fail over (volume shop_logs gets no standby copy).",
        "worker: new service, can't fail over (it shares data with shop_web).",
        "search: new service, can't fail over (only one node may run it).",
    ]
    protected.deploy("shop", SHOP)
    assert "fail over (" not in protected.deploy("shop", SHOP, "--dry-run")
    protected.shoal("swarm update --standby=false")
    assert "fail over (" not in protected.deploy("shop", SHOP.replace("busybox", "alpine"), "--dry-run")
