"""The heartbeat, the message of a manager without a majority, and logs in messages."""

from __future__ import annotations

import asyncio
import contextlib
import re

import pytest
from aiohttp import web

from shoal.core.settings.swarm import HEARTBEAT, HEARTBEAT_INTERVAL, NOTIFY, NOTIFY_AFTER, NOTIFY_LOGS
from shoal.core.status.majority import majority_notification
from shoal.core.status.notifications import heartbeat
from shoal.core.status.notifications.ledger import UNSENT, Notification
from shoal.core.validation.swarm import prepare_cluster
from shoal.errors import InvalidArgument, Unavailable
from shoal.manager.control.notify_checks import check_notify_secret
from shoal.manager.status.notifier import send_to
from shoal.manager.status.webhook import ping
from shoal.model.actions import Create
from shoal.model.base import replace
from shoal.model.objects import Secret
from shoal.model.specs import ClusterSpec, SecretSpec
from tests.doubles.registry import Servers
from tests.doubles.swarm import SECOND, service_spec
from tests.unit.status.watched import WatchedSwarm

MESSAGE = Notification(id="1", state="raised", kind="job", subject="a", text="failed")


def with_secret() -> WatchedSwarm:
    swarm = WatchedSwarm()
    swarm.apply(Create(object=Secret(id="h", spec=SecretSpec(name="hook", data=b"http://127.0.0.1/"))))
    return swarm


@pytest.mark.parametrize(
    ("status", "body", "error"),
    [
        (200, "OK", ""),
        (200, '{"ok":true}', ""),
        (200, "OK (not found)", "not found"),
        (404, '{"ok":false}', "404"),
        (302, "", "302"),
    ],
)
def test_the_answers_of_healthchecks_and_uptime_kuma(status, body, error) -> None:
    path, asked = "/api/push/token?status=up&msg=OK&ping=", []

    async def answer(request: web.BaseRequest) -> web.Response:
        asked.append((request.method, request.path_qs))
        return web.Response(status=status, text=body, headers={"Location": "/"})

    async def call() -> None:
        async with Servers() as servers:
            await ping(f"http://{await servers.serve(answer)}{path}")

    with pytest.raises(Unavailable, match=error) if error else contextlib.nullcontext():
        asyncio.run(call())
    assert asked == [("GET", path)]


@pytest.mark.parametrize(
    ("labels", "message"),
    [
        ({HEARTBEAT.label: "http://127.0.0.1/token"}, "put it into a secret"),
        ({HEARTBEAT_INTERVAL.label: "0"}, "not a duration"),
        ({NOTIFY_AFTER.label: "0"}, "not a duration"),
        ({NOTIFY_LOGS.label: "some"}, "use true or false"),
    ],
)
def test_bad_settings_are_refused_and_stored_ones_ignored(labels, message) -> None:
    with pytest.raises(InvalidArgument, match=message):
        prepare_cluster(ClusterSpec(labels=labels), ClusterSpec())
    swarm = WatchedSwarm()
    swarm.label(labels)
    assert not swarm.findings()


def test_a_heartbeat_needs_its_secret() -> None:
    swarm, labels = with_secret(), {HEARTBEAT.label: "hook"}
    swarm.label(labels)
    with pytest.raises(InvalidArgument, match="--notify-heartbeat"):
        check_notify_secret(swarm.view, swarm.view.get(Secret, "h"), None)


def test_a_heartbeat_that_is_missing_or_fails() -> None:
    swarm = WatchedSwarm()
    swarm.label({NOTIFY.label: "hook"})
    assert "no heartbeat" in swarm.shown("risk")
    swarm.label({HEARTBEAT.label: "hook"})
    for error, state in (("refused", "raised"), ("", "resolved")):
        swarm.apply(*heartbeat.plan_result(swarm.view, error))
        assert not heartbeat.plan_result(swarm.view, error)
        assert swarm.watch(100) == [f"heartbeat swarm {state}"]


def test_it_stops_when_nothing_else_can_raise_an_alarm() -> None:
    swarm = WatchedSwarm()
    assert "fails to make" in heartbeat.reason_to_withhold(swarm.view, 200 * SECOND, 0)
    swarm.apply(UNSENT.put(swarm.view, "1", replace(MESSAGE, error="refused")))
    assert not heartbeat.reason_to_withhold(swarm.view, 0, 100 * SECOND)
    assert "can't be delivered" in heartbeat.reason_to_withhold(swarm.view, 0, 200 * SECOND)


def test_a_manager_without_a_leader_names_itself() -> None:
    swarm = WatchedSwarm(service_spec())
    swarm.promote(2)

    def said(has_leader: bool, seconds: int) -> str:
        message = majority_notification(swarm.view, 2, has_leader, swarm.now_ns, seconds * SECOND)
        return message.text if message else ""

    assert not said(False, 50)
    assert re.match("manager n2 has lost the majority.*affects web", said(False, 60))
    assert said(True, 60) == "manager n2 has a leader again"
    swarm.shut_down("n1")
    assert not said(False, 200)


@pytest.mark.parametrize("format_", ["json", "slack", "ntfy"])
@pytest.mark.parametrize("logs", ["", "true"])
def test_logs_are_sent_only_on_request(format_, logs) -> None:
    swarm, bodies = with_secret(), []
    swarm.label({NOTIFY.label: f"{format_}:hook", NOTIFY_LOGS.label: logs})

    async def post(_address, request) -> None:
        bodies.append(request.body)

    asyncio.run(send_to("https://hook.test/", swarm.view, post, MESSAGE, ["hunter2"]))
    assert (b"hunter2" in bodies[0]) == bool(logs)
