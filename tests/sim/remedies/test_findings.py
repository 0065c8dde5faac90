"""Each kind of finding is brought about, and ended by its printed command, or by what its advice says."""

from __future__ import annotations

import json
from pathlib import Path
from unittest import mock

import pytest

from shoal.ca.web_certificates import CERTIFICATE_DAYS, create_authority, issue
from shoal.core.cluster.clones import CLONES, Clone
from shoal.core.status.doctor.host_diagnosis import examine_reboot
from shoal.core.status.doctor.problems import host_problems
from shoal.errors import Conflict
from shoal.lib.units import DAY_NS
from shoal.model.monitoring import Problem
from tests.sim.cluster.light.volumes import Daemon
from tests.sim.swarm.swarm import ROWS

ROUTED = "--https web.test --https-port 80 --env PORT=80"
QUORUM = "--quorum --ready-cmd ready --mount src=data-{{.Task.Slot}},dst=/data"


@pytest.mark.parametrize(("action", "command"), [("pause", "service rollback"), ("rollback", "service update")])
def test_release(swarm, reader, action, command):
    swarm.database(f"--update-failure-action {action}")
    swarm.shoal("service update -d --env-add FLAW=crash:1 db")
    reader.finds("release")
    swarm.pass_seconds(30)
    reader.follow(command)
    reader.ends()
    swarm.has_rows()


def test_replicas(swarm, reader):
    host = swarm.database("--restart-condition on-failure --restart-max-attempts 1")
    for _ in range(2):
        host.engine.exit(*host.engine.runs.values(), 1)
        swarm.pass_seconds(20)
    reader.finds("replicas")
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
    reader.finds("update")
    reader.follow(command)
    reader.ends()
    assert len(swarm.places("web")) == 2


def test_job(swarm, reader):
    swarm.create("report", "--mode replicated-job --restart-condition none --env EXITS=yes")
    (host,) = swarm.until(lambda: swarm.places("report"))
    host.engine.exit(*host.engine.runs.values(), 1)
    reader.finds("job")
    reader.follow("--force")
    reader.ends()


def test_registry(swarm, reader):
    swarm.start("web", "--auto-update 20s")
    reader.finds("registry")
    Path("config.json").write_text(json.dumps({"auths": {"https://index.docker.io/v1/": {"auth": "bWU6bmV3"}}}))
    reader.follow("--with-registry-auth")
    reader.ends()


def test_members(swarm, reader):
    swarm.start("db", QUORUM, replicas=2)
    reader.finds("members")
    reader.follow("scale")
    reader.ends()


def test_primary(swarm, reader):
    host = swarm.database("--primary-cmd primary")
    host.failing.add("primary")
    reader.finds("primary")
    host.failing.clear()
    reader.ends()


@pytest.mark.parametrize(
    ("change", "command"), [("--replicas 0", "scale"), ("--https-maintenance true", "maintenance")]
)
def test_route(swarm, reader, change, command):
    swarm.start("web", ROUTED)
    swarm.shoal(f"service update {change} web")
    reader.finds("route")
    reader.follow(command)
    reader.ends()


def test_slow(swarm, reader):
    host = swarm.start("web", ROUTED)
    host.reports.slow_service = swarm.store.view.service_named("web")
    reader.finds("slow")
    reader.follow("accept")
    reader.ends()


def test_certificate(swarm, reader):
    now_ns = swarm.store.clock.now_ns()
    authority = create_authority("own", now_ns)
    swarm.shoal("secret create chain -", issue(authority, "web.test", now_ns - (CERTIFICATE_DAYS - 1) * DAY_NS))
    swarm.start("web", f"{ROUTED} --https-certificate secret:chain")
    reader.finds("certificate")
    reader.follow("secret update", issue(authority, "web.test", now_ns), FILE="-")
    reader.ends()


def test_gateway(swarm, reader):
    host = swarm.start("web", ROUTED)
    host.described["gateway_error"] = "port 443 is in use"
    swarm.reboot(host)
    reader.finds("gateway")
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
    reader.finds("node")
    reader.follow("drain")
    reader.ends()


def test_clone(swarm, reader):
    """The finding ends when the clone stops asking. tests/sim/host_copies.py has real ones."""
    clone = Clone(node_id="node2", address="10.0.0.99")
    swarm.apply(CLONES.put(swarm.store.view, clone.key, clone))
    reader.finds("clone")
    reader.ends()


def test_quorum(swarm, reader):
    reader.finds("quorum")
    for name in ("h2", "h3"):
        reader.follow("promote", NODE=name)
    reader.ends()


def test_address(swarm, reader):
    swarm.shoal("swarm update --address 192.0.2.1")
    swarm.pass_seconds(20)
    reader.finds("address")
    reader.follow("--address", ADDRESS="10.0.0.100")
    reader.ends()
    assert len(swarm.world.holders()) == 1


def test_loop(swarm, reader):
    swarm.start("web")
    with mock.patch("shoal.manager.loops.reconcilers.plan_reaping", side_effect=KeyError):
        swarm.shoal("service update --force web")
        reader.finds("loop")
    swarm.forgive("KeyError")
    reader.ends()


def test_disk(swarm, reader):
    swarm.hosts["h2"].reports.disk.other_bytes = 95
    reader.finds("disk")
    swarm.hosts["h2"].reports.disk.other_bytes = 50
    reader.ends()


def lasts_while_reported(swarm, reader, kind, problems):
    """There is no kernel here. `test_texts.py` reads the remedies that a real one leads to."""
    swarm.hosts["h2"].reports.problems = problems
    reader.finds(kind)
    swarm.hosts["h2"].reports.problems = []
    reader.ends()


def test_memory(swarm, reader):
    lasts_while_reported(swarm, reader, "memory", [Problem(kind="memory", about="host", text="ran out of memory")])


def test_path(swarm, reader):
    lasts_while_reported(swarm, reader, "path", [Problem(kind="path", about="3", text="no answer")])


def test_host(swarm, reader):
    lasts_while_reported(swarm, reader, "host", list(host_problems(examine_reboot("there is a new kernel"))))


def test_unchecked(swarm, reader):
    lasts_while_reported(swarm, reader, "unchecked", None)


def test_subnet(swarm, reader):
    swarm.hosts["h2"].described["routed_networks"] = ("10.0.0.0/24",)
    swarm.reboot(swarm.hosts["h2"])
    reader.finds("subnet")
    swarm.shoal("network rm ingress", "y\n")
    reader.follow("network create")
    reader.ends()
    assert "subnet" not in {each.kind for each in swarm.findings()}


def test_heartbeat(swarm, reader):
    swarm.shoal("secret create hook -", "https://hook.test/")
    swarm.shoal("secret create beat -", "https://broken.test/")
    swarm.shoal("swarm update --notify hook")
    reader.finds("heartbeat")
    reader.follow("--notify-heartbeat", SECRET="beat")
    reader.finds("heartbeat", "fails")
    reader.follow("secret update", "https://beat.test/")
    reader.ends()


def test_notify(swarm, reader):
    swarm.shoal("secret create hook -", "https://broken.test/")
    swarm.shoal("swarm update --notify hook")
    swarm.hosts["h2"].power_off()
    reader.finds("notify")
    swarm.shoal("secret update hook -", "https://hook.test/")
    reader.follow("test-notify")
    reader.ends()


def test_data(swarm, reader):
    swarm.database(is_backed_up=True).power_off()
    reader.finds("data")
    reader.follow("restore", NODE=next(name for name in ("h2", "h3") if swarm.hosts[name].is_up))
    reader.ends()
    swarm.has_rows()


def test_data_that_was_left_behind(swarm, reader):
    host = swarm.database("--stateful=false")
    host.power_off()
    (stand_in,) = swarm.until(lambda: swarm.places("db"))
    swarm.switch_on(host)
    swarm.pass_seconds(20)
    reader.finds("data")
    reader.follow("--constraint-add")
    stand_in.volumes.lose("data")
    swarm.reboot(stand_in)
    swarm.pass_seconds(20)
    reader.finds("data")
    reader.follow("--force")
    reader.ends()
    swarm.has_rows()


def test_unprotected(swarm, reader):
    swarm.database()
    reader.finds("unprotected")
    reader.follow("--backup-repository", SECRET="backups", SERVICE="db")
    reader.ends()
    swarm.shoal("volume backup data")
    assert ROWS in [rows for _, rows in swarm.world.repository]


@pytest.mark.parametrize("command", ["service update", "swarm update"])
def test_data_risk(swarm, reader, command):
    swarm.shoal("swarm update --stateful-by-default=false")
    swarm.database()
    reader.finds("data-risk")
    reader.follow(command)
    reader.ends()
    swarm.has_rows()


def test_move(swarm, reader):
    host = swarm.database()
    with mock.patch.object(Daemon, "_check_target", side_effect=Conflict("no space")):
        swarm.shoal(f"node update --availability drain {host.name}")
        reader.finds("move")
    reader.follow("node drain")
    reader.ends()
    swarm.has_rows()
    assert swarm.places("db") != [host]


def test_backup(swarm, reader):
    swarm.database("--backup-repository backups")
    with mock.patch.object(Daemon, "_save_snapshots", side_effect=Conflict("no space")):
        swarm.shoal("volume backup data", fails=True)
    reader.finds("backup", "no space")
    reader.follow("volume backup")
    reader.ends()
    assert ROWS in [rows for _, rows in swarm.world.repository]


def test_backup_ended(swarm, reader):
    swarm.database(is_backed_up=True)
    swarm.shoal("service update --label-rm shoal.backup.repository db")
    reader.finds("backup-ended")
    reader.follow("accept")
    reader.ends()
    swarm.has_rows()


def test_exposed(swarm, reader):
    swarm.database("--publish 5432:5432 --env PORT=5432")
    reader.finds("exposed")
    swarm.shoal("service update --publish-rm 5432 db")
    reader.ends()
    swarm.has_rows()


@pytest.mark.parametrize("is_manager", [False, True])
def test_rotation(swarm, reader, is_manager):
    if is_manager:
        swarm.promote("h2", "h3")
    swarm.hosts["h3"].power_off()
    swarm.shoal("node update --availability drain h3")
    swarm.shoal("swarm ca --rotate --detach")
    reader.finds("rotation")
    if is_manager:
        reader.follow("demote")
        swarm.pass_seconds(2)
    reader.follow("node rm")
    reader.ends()


def test_token(swarm, reader):
    swarm.shoal("token create --role admin --expires 2d --base64 ci")
    reader.finds("token")
    reader.follow("token rm")
    reader.ends()
