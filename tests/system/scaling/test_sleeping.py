"""Services that sleep behind a real gateway, and scale by its requests."""

from __future__ import annotations

import contextlib
import subprocess
from pathlib import Path

import pytest

from tests.system.lab import nodes, running_lab
from tests.system.scaling.sleepers import create_sleeper, is_asleep, request
from tests.system.swarm import get, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root

PROGRAMS = """mkdir -p /www/cgi-bin; cd /www; touch health page
printf '#!/bin/sh\\necho; head -c $CONTENT_LENGTH | wc -c' > cgi-bin/count
printf '#!/bin/sh\\nsleep 25; echo; echo late' > cgi-bin/slow
chmod +x cgi-bin/*; sleep 1; exec httpd -f -p 80"""
# it listens a second after its start, and has no health check
SLOW_STARTER = ["sh", "-c", PROGRAMS]


def curl(name: str, path: str, *more: str) -> list[str]:
    place = ("--resolve", f"{name}.test:443:127.0.0.1", f"https://{name}.test{path}")
    return ["curl", "--silent", "--fail", "--insecure", "--noproxy", "*", *more, *place]


def test_a_service_sleeps_despite_its_monitor_and_a_request_wakes_it_under_a_new_leader(tmp_path: Path) -> None:
    with running_lab(3, 1) as lab:
        manager, entrance = lab.node("m2"), lab.node("w1")
        service_id = create_sleeper(manager, "nap", SLOW_STARTER, **{"shoal.autoscale.ignore": "/health"})
        wait_for(lambda: request(entrance, "nap", "/page")[0] == 200, "it answers", 40)
        wait_for(lambda: request(entrance, "nap", "/health")[0] == 200 and is_asleep(manager, "nap"), "it sleeps", 60)
        assert entrance.execute(*curl("nap", "/health")).stdout == "The service sleeps.\n"
        assert "it sleeps" in manager.shoal("service", "autoscale", "nap").stdout
        assert not [each for each in get(manager, "/shoal/status")["Alerts"] if each["Subject"] == "nap"]

        leader = next(each for each in nodes(manager).values() if each.get("ManagerStatus", {}).get("Leader"))
        lab.node(leader["Description"]["Hostname"]).restart()
        (tmp_path / "upload").write_bytes(bytes(5_000_000))
        upload = curl("nap", "/cgi-bin/count", "--data-binary", f"@{tmp_path / 'upload'}")
        assert entrance.execute(*upload).stdout.strip() == "5000000"
        # this takes longer than the service may be idle
        (task,) = running(manager, service_id)
        assert entrance.execute(*curl("nap", "/cgi-bin/slow")).stdout.strip() == "late"
        assert [each["ID"] for each in running(manager, service_id)] == [task["ID"]]
        assert len(get(manager, "/shoal/services/nap/history")) == 1
        assert "0 to 1: a request waits" in manager.shoal("service", "autoscale", "nap").stdout
        wait_for(lambda: is_asleep(manager, "nap"), "it sleeps again", 90)


def test_simultaneous_requests_wake_a_service_and_make_it_grow() -> None:
    with running_lab(1, 1) as lab, contextlib.ExitStack() as stack:
        manager = lab.node("m1")
        labels = {"shoal.autoscale": "0-5", "shoal.autoscale.requests": "2"}
        service_id = create_sleeper(manager, "busy", SLOW_STARTER, **labels)
        wait_for(lambda: is_asleep(manager, "busy"), "it sleeps", 60)
        commands = [node.command_line(*curl("busy", "/cgi-bin/slow")) for node in lab.nodes * 3]
        clients = [stack.enter_context(subprocess.Popen(each, stdout=subprocess.PIPE, text=True)) for each in commands]
        wait_for(lambda: len(running(manager, service_id)) == 3, "six requests on two nodes get three tasks", 40)
        assert [client.communicate()[0].strip() for client in clients] == ["late"] * 6
