"""Each cause of a finding is brought about, and ended by its printed command, or by what its advice says."""

from __future__ import annotations

import json
from pathlib import Path
from unittest import mock

import pytest

from shoal.ca.web_certificates import CERTIFICATE_DAYS, create_authority, issue
from shoal.core.cluster.clones import CLONES, Clone
from shoal.core.cluster.sick_nodes import DISK_FAULTS, LOST_VOTES, LostVote
from shoal.core.status.doctor.host_diagnosis import examine_reboot
from shoal.core.status.doctor.problems import host_problems
from shoal.lib.units import DAY_NS
from shoal.model.monitoring import HANGING_TASK, DiskFault, Problem
from shoal.model.objects import Task
from tests.sim.decisions.test_deployments import deploy, service

ROUTED = "--https web.test --https-port 80 --env PORT=80"
QUORUM = "--quorum --ready-cmd ready --mount src=data-{{.Task.Slot}},dst=/data"


@pytest.mark.parametrize(("action", "command"), [("pause", "service rollback"), ("rollback", "service update")])
def test_release(swarm, reader, action, command):
    swarm.database(f"--update-failure-action {action}")
    swarm.shoal("service update -d --env-add FLAW=crash:1 db")
    swarm.pass_seconds(30)
    reader.finds("paused-release" if action == "pause" else "undone-release")
    reader.follow(command)
    reader.ends()
    swarm.has_rows()


def test_replicas(swarm, reader):
    host = swarm.database("--restart-condition on-failure --restart-max-attempts 1")
    for _ in range(2):
        host.engine.exit(*host.engine.runs.values(), 1)
        swarm.pass_seconds(20)
    reader.finds("no-tasks")
    reader.follow("--force")
    reader.ends()
    swarm.has_rows()


def test_crashes(swarm, reader):
    swarm.create("web", "--env FLAW=crash:8")
    reader.finds("crashes")
    swarm.shoal("service update --env-rm FLAW web")
    reader.ends()


@pytest.mark.parametrize(
    ("change", "command"), [("--canary 1 --force", "promote"), ("--reserve-memory 1t", "rollback")]
)
def test_update(swarm, reader, change, command):
    swarm.start("web", replicas=2)
    swarm.shoal(f"service update -d {change} web")
    reader.finds("awaited-promotion" if command == "promote" else "stalled-update")
    reader.follow(command)
    reader.ends()
    assert len(swarm.places("web")) == 2


def test_job(swarm, reader):
    swarm.create("report", "--mode replicated-job --restart-condition none --env EXITS=yes")
    (host,) = swarm.until(lambda: swarm.places("report"))
    host.engine.exit(*host.engine.runs.values(), 1)
    reader.finds("failed-job")
    reader.follow("--force")
    reader.ends()


def test_registry(swarm, reader):
    swarm.start("web", "--auto-update 20s")
    reader.finds("unfollowed-tag")
    Path("config.json").write_text(json.dumps({"auths": {"https://index.docker.io/v1/": {"auth": "bWU6bmV3"}}}))
    reader.follow("--with-registry-auth")
    reader.ends()


def test_members(swarm, reader):
    swarm.start("db", QUORUM, replicas=2)
    reader.finds("few-members")
    reader.follow("scale")
    reader.ends()


def test_primary(swarm, reader):
    host = swarm.database("--primary-cmd primary")
    host.failing.add("primary")
    reader.finds("no-primary")
    host.failing.clear()
    reader.ends()


@pytest.mark.parametrize(
    ("change", "command"), [("--replicas 0", "scale"), ("--https-maintenance true", "maintenance")]
)
def test_route(swarm, reader, change, command):
    swarm.start("web", ROUTED)
    swarm.shoal(f"service update {change} web")
    reader.finds("route-without-tasks" if command == "scale" else "maintenance")
    reader.follow(command)
    reader.ends()


def test_slow(swarm, reader):
    host = swarm.start("web", ROUTED)
    host.reports.slow_service = swarm.store.view.service_named("web")
    reader.finds("slow-route")
    reader.follow("accept")
    reader.ends()


@pytest.mark.parametrize(
    ("cause", "counters"),
    [("unlisted-proxy", ("forwarded_requests",)), ("redirect-loop", ("forwarded_requests", "looping_requests"))],
)
def test_a_proxy_that_is_not_listed(swarm, reader, cause, counters):
    reports = swarm.start("web", ROUTED).reports
    reports.slow_service, reports.further_counters = swarm.store.view.service_named("web"), counters
    reader.finds(cause, "web.test")
    reader.follow("--trusted-proxies", SUBNETS="192.0.2.0/24")
    reports.further_counters = ()
    reader.ends()


def test_certificate(swarm, reader):
    now_ns = swarm.store.clock.now_ns()
    authority = create_authority("own", now_ns)
    swarm.shoal("secret create chain -", issue(authority, "web.test", now_ns - (CERTIFICATE_DAYS - 1) * DAY_NS))
    swarm.start("web", f"{ROUTED} --https-certificate secret:chain")
    reader.finds("bad-certificate")
    reader.follow("secret update", issue(authority, "web.test", now_ns), FILE="-")
    reader.ends()


def test_gateway(swarm, reader):
    host = swarm.start("web", ROUTED)
    host.described["gateway_error"] = "port 443 is in use"
    swarm.reboot(host)
    swarm.pass_seconds(20)
    reader.finds("broken-gateway")
    del host.described["gateway_error"]
    swarm.reboot(host)
    reader.ends()


@pytest.mark.parametrize("has_namesake", [False, True])
def test_node(swarm, reader, has_namesake):
    swarm.hosts["h3"].power_off()
    if has_namesake:
        swarm.hosts["h4"].described["hostname"] = "h3"
        swarm.reboot(swarm.hosts["h4"])
        swarm.pass_seconds(20)
    reader.finds("node-down")
    reader.follow("drain")
    reader.ends()


def test_clone(swarm, reader):
    """The finding ends when the clone stops asking. tests/sim/host_copies.py has real ones."""
    clone = Clone(node_id="node2", address="10.0.0.99")
    swarm.apply(CLONES.put(swarm.store.view, clone.key, clone))
    reader.finds("clone")
    reader.ends()


def test_quorum(swarm, reader):
    reader.finds("few-managers")
    reader.follow("promote")
    reader.ends()


def test_address(swarm, reader):
    swarm.shoal("swarm update --address 192.0.2.1")
    swarm.pass_seconds(20)
    reader.finds("no-address-holder")
    reader.follow("--address", ADDRESS="10.0.0.100")
    reader.ends()
    assert len(swarm.world.holders()) == 1


def test_loop(swarm, reader):
    swarm.start("web")
    with mock.patch("shoal.manager.loops.reconcilers.plan_reaping", side_effect=KeyError):
        swarm.shoal("service update --force web")
        reader.finds("failing-loop")
    swarm.forgive("KeyError")
    reader.ends()


def test_disk(swarm, reader):
    swarm.hosts["h2"].reports.disk.other_bytes = 95
    reader.finds("full-disk")
    swarm.hosts["h2"].reports.disk.other_bytes = 50
    reader.ends()


def lasts_while_reported(swarm, reader, cause, problems):
    """There is no kernel here. `test_texts.py` reads the remedies that a real one leads to."""
    swarm.hosts["h2"].reports.problems = problems
    reader.finds(cause)
    swarm.hosts["h2"].reports.problems = []
    reader.ends()


def test_memory(swarm, reader):
    lasts_while_reported(swarm, reader, "no-memory", [Problem(kind="memory", about="host", text="ran out of memory")])


def test_path(swarm, reader):
    lasts_while_reported(swarm, reader, "broken-path", [Problem(kind="path", about="3", text="no answer")])


def test_link(swarm, reader):
    swarm.watch_paths()
    swarm.hosts["h2"].paths.loss[3] = 0.2
    reader.finds("bad-link")
    swarm.hosts["h2"].paths.loss.clear()
    reader.ends()


def test_link_to_the_leader(swarm, reader):
    swarm.watch_paths()
    swarm.hosts["h2"].paths.reporter.intermediary_id = lambda: "node3"
    swarm.change_leader()
    reader.finds("indirect-leader", "only through h3")
    swarm.hosts["h2"].paths.reporter.intermediary_id = lambda: ""
    swarm.change_leader()
    reader.ends()


def test_host(swarm, reader):
    lasts_while_reported(swarm, reader, "host-problem", list(host_problems(examine_reboot("there is a new kernel"))))


@pytest.mark.parametrize("cause", ["unchecked-node", "silent-node"])
def test_unchecked(swarm, reader, cause):
    lasts_while_reported(swarm, reader, cause, None)


def test_subnet(swarm, reader):
    swarm.hosts["h2"].described["routed_networks"] = ("10.0.0.0/24",)
    swarm.reboot(swarm.hosts["h2"])
    reader.finds("overlapping-subnet")
    swarm.shoal("network rm ingress", "y\n")
    reader.follow("network create")
    reader.ends()
    assert "subnet" not in {each.kind for each in swarm.findings()}


def test_heartbeat(swarm, reader):
    swarm.shoal("secret create hook -", "https://hook.test/")
    swarm.shoal("secret create beat -", "https://broken.test/")
    swarm.shoal("swarm update --notify hook")
    reader.finds("no-heartbeat")
    reader.follow("--notify-heartbeat", SECRET="beat")
    reader.finds("failing-heartbeat")
    reader.follow("secret update", "https://beat.test/")
    reader.ends()


def test_notify(swarm, reader):
    swarm.shoal("secret create hook -", "https://broken.test/")
    swarm.shoal("swarm update --notify hook")
    swarm.hosts["h2"].power_off()
    reader.finds("undelivered", entries=2)
    swarm.shoal("secret update hook -", "https://hook.test/")
    reader.follow("test-notify")
    reader.ends()


def test_exposed(swarm, reader):
    swarm.database("--publish 5432:5432 --env PORT=5432")
    reader.finds("exposed")
    swarm.shoal("service update --publish-rm 5432 db")
    reader.ends()
    swarm.has_rows()


def test_unguarded_port(swarm, reader):
    route = "--https admin.localhost --https-port 80 --https-allow 10.0.0.0/8 --env PORT=80"
    swarm.shoal(f"service create --detach --name admin {route} --publish 8080:80 --publish 2222:22 nginx")
    reader.finds("unguarded-port")
    swarm.shoal("service update --detach --publish-rm 80 admin")
    reader.ends()


@pytest.mark.parametrize("is_manager", [False, True])
def test_rotation(swarm, reader, is_manager):
    if is_manager:
        swarm.promote("h2", "h3")
    swarm.hosts["h3"].power_off()
    swarm.shoal("node update --availability drain h3")
    swarm.shoal("swarm ca --rotate --detach")
    reader.finds("stalled-rotation", entries=1 + is_manager)
    if is_manager:
        reader.follow("demote")
        swarm.pass_seconds(2)
    reader.follow("node rm")
    reader.ends()


def test_token(swarm, reader):
    swarm.shoal("token create --role admin --expires 2d --base64 ci")
    reader.finds("expiring-token")
    reader.follow("token rm")
    reader.ends()


def test_a_missing_manager(swarm, reader):
    swarm.promote("h2", "h3")
    swarm.hosts["h3"].power_off()
    reader.finds("last-majority")
    swarm.switch_on(swarm.hosts["h3"])
    reader.ends()


@pytest.mark.parametrize(
    ("cause", "records", "fault"),
    [("lost-vote", LOST_VOTES, LostVote()), ("failing-disk", DISK_FAULTS, DiskFault(text="EIO"))],
)
def test_a_sick_host(swarm, reader, cause, records, fault):
    """There is neither Raft nor a disk here, so the test stores what they would report."""
    swarm.promote("h2", "h3")
    swarm.apply(records.put(swarm.store.view, "node2", fault))
    reader.finds(cause)
    swarm.apply(records.remove(swarm.store.view, "node2"))
    reader.ends()


def test_no_leader(swarm):
    with mock.patch(
        "shoal.api.findings.require_manager", return_value=mock.Mock(store=swarm.store, has_quorum=False)
    ) as manager:
        manager().majority.changed_at_ns.return_value = 1
        assert [each["Cause"] for each in swarm.get("/shoal/status")["Alerts"]] == ["no-leader"]


def test_the_job_of_the_floating_address(swarm, reader):
    for name in ("old", "new"):
        swarm.create(name, "--mode replicated-job --env EXITS=yes")
    swarm.shoal("swarm update --address-job old")
    swarm.pass_seconds(30)
    swarm.shoal("service rm old")
    reader.finds("no-address-job")
    reader.follow("--address-job", JOB="new")
    reader.ends()


def test_one_of_two_tasks_stays_away(swarm, reader):
    host = swarm.start(
        "web", "--restart-condition on-failure --restart-max-attempts 1 --constraint node.id==node2", replicas=2
    )
    for _ in range(2):
        host.engine.exit(list(host.engine.runs.values())[-1], 1)
        swarm.pass_seconds(20)
    reader.finds("few-tasks")
    reader.follow("--force")
    reader.ends()


def test_a_server_that_exits_with_0(swarm, reader):
    deploy(swarm, a=service(1))
    swarm.pass_seconds(70)
    (host,) = swarm.places("shop_a")
    host.engine.exit(*host.engine.runs.values(), 0)
    reader.finds("stopped-server")
    deploy(swarm, a=service(1, restart="always"))
    reader.ends()


def test_a_deployment_that_cannot_be_undone(swarm, reader):
    deploy(swarm, worker=service(1, deploy={"labels": {"shoal.ready": "old", "shoal.update.progress-deadline": "9s"}}))
    for host in swarm.hosts.values():
        host.failing.add("old")
    deploy(swarm, worker=service(2, "crash:1"), fails=True)
    reader.finds("half-deployed")
    deploy(swarm, worker=service(3))
    reader.ends()


def test_a_new_service_that_was_removed_again(swarm, reader):
    deploy(swarm, worker=service(1))
    deploy(swarm, worker=service(1), new=service(2, "crash:1"), fails=True)
    reader.finds("undone-deployment")
    reader.follow("stack rollback")
    reader.ends()


def test_a_worker_that_an_undo_has_left_with_the_failed_release(swarm, reader):
    deploy(swarm, worker=service(1, volumes=["data:/data"]), web=service(1))
    for release in (2, 3):
        worker = service(2, volumes=["data:/data"], image="busybox:2")
        deploy(swarm, worker=worker, web=service(release, "crash:3"), fails=True)
    swarm.shoal("stack deploy --wait --resolve-image never shop", fails=True)
    swarm.shoal("rollback", fails=True)
    reader.finds("kept-release")
    reader.follow("rollback --to", flags="--accept-losses")
    reader.ends()


def test_an_update_that_fails_its_health_check(swarm, reader):
    check = {"test": ["CMD", "check"], "interval": "2s"}
    deploy(swarm, db=service(1, healthcheck=check, volumes=["data:/data"]))
    swarm.shoal("service update -d --env-add FLAW=sick shop_db")
    reader.finds("unhealthy-update")
    reader.follow("rollback")
    reader.ends()


def test_an_update_that_would_cost_the_majority(swarm, reader):
    swarm.start("db", QUORUM, replicas=3).failing.add("ready")
    swarm.pass_seconds(30)
    swarm.shoal(f"node update --availability drain {swarm.places('db')[1].name}")
    reader.finds("awaited-members")
    swarm.shoal("service update -d --label-rm shoal.quorum db")
    reader.ends()


def test_members_that_share_a_node(swarm, reader):
    swarm.shoal("node update --availability pause h4")
    swarm.start("db", QUORUM.removeprefix("--quorum"), replicas=3)
    swarm.shoal("service update -d --quorum db")
    swarm.shoal("node update --availability active h4")
    reader.finds("crowded-members")
    reader.follow("volume move")
    reader.ends()


def test_a_closed_port(swarm, reader):
    swarm.start("web", "--https web.test --https-port 80 --env PORT=8000")
    reader.finds("closed-port", "8000")
    reader.follow("--https-port")
    reader.ends()


def test_failing_requests(swarm, reader):
    reports = swarm.start("web", ROUTED).reports
    reports.slow_service, reports.status = swarm.store.view.service_named("web"), "5xx"
    reader.finds("failing-requests")
    reports.status = "2xx"
    reader.ends()


def test_a_task_that_hangs(swarm, reader):
    host = swarm.start("web", ROUTED, replicas=2)
    host.reports.problems = [Problem(kind=HANGING_TASK, about=next(iter(swarm.store.view.find(Task))).id)]
    reader.finds("hanging-task")
    reader.follow("--force")
    reader.ends()


def test_a_route_without_its_authentication(swarm, reader):
    swarm.start("login", "--https login.test --https-port 80 --env PORT=80")
    swarm.start("web", f"{ROUTED} --https-forward-auth http://login/check")
    swarm.shoal("service rm login")
    reader.finds("broken-route")
    swarm.start("login", "--https login.test --https-port 80 --env PORT=80")
    reader.ends()


def test_a_route_that_another_service_has(swarm, reader):
    swarm.start("web", ROUTED)
    # as in a restored backup that has both
    with mock.patch("shoal.manager.control.service_plans.check_routes"):
        swarm.start("twin", ROUTED)
    reader.finds("taken-route")
    swarm.shoal("service update --https twin.test twin")
    reader.ends()


def test_a_site_that_its_proxy_cannot_see(swarm, reader):
    stack = "--label com.docker.stack.namespace=shop --constraint node.hostname=="
    swarm.start("proxy", f"{stack}h2 --mount type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock")
    swarm.start("web", f"{stack}h3 --container-label traefik.enable=true")
    reader.finds("hidden-site")
    swarm.shoal("service update --constraint-rm node.hostname==h3 --constraint-add node.hostname==h2 web")
    reader.ends()


def test_replicas_with_data_on_one_node(swarm, reader):
    for name in ("h2", "h3", "h4"):
        swarm.shoal(f"node update --availability drain {name}")
    swarm.create("cache", "--replicas 2 --mount src=cache-{{.Task.Slot}},dst=/data")
    swarm.create("sharing", "--replicas 2 --mount src=uploads,dst=/data")
    swarm.create("pinned", "--replicas 2 --mount src=pinned-{{.Task.Slot}},dst=/data --constraint node.hostname==h1")
    swarm.pass_seconds(20)
    assert not [each for each in swarm.findings() if each.cause == "lopsided"]
    swarm.shoal("node update --availability active h2")
    reader.finds("lopsided", "cache is unevenly spread: node h1 has all of its 2 replicas, and h2 could take one")
    assert [each.subject for each in swarm.findings() if each.cause == "lopsided"] == ["cache"]
    assert "rebalance" not in reader.remedy
    reader.follow("volume move")
    reader.ends()
    assert len(set(swarm.places("cache"))) == 2


def test_replicas_on_one_node(swarm, reader):
    for name in ("h2", "h3", "h4"):
        swarm.shoal(f"node update --availability drain {name}")
    swarm.create("web", "--replicas 2")
    swarm.create("pinned", "--replicas 2 --constraint node.hostname==h1")
    swarm.pass_seconds(20)
    assert not [each for each in swarm.findings() if each.cause == "lopsided"]
    swarm.shoal("node update --availability active h2")
    reader.finds("lopsided", "web is unevenly spread: node h1 has all of its 2 replicas, and h2 could take one")
    assert [each.subject for each in swarm.findings() if each.cause == "lopsided"] == ["web"]
    assert "shoal service rebalance web" in swarm.shoal("status")
    reader.follow("rebalance")
    reader.ends()
    assert len(set(swarm.places("web"))) == 2


def test_guessed_port(swarm, reader):
    swarm.create("web", "--https web.test --env PORT=3000 --env SECOND_PORT=9100 --env SECOND_IN=20")
    reader.finds("guessed-port")
    reader.follow("--https-port")
    reader.ends()
