from __future__ import annotations

import asyncio
import json

import pytest
from aiohttp import web

from shoal.core.settings.swarm import NOTIFY, NOTIFY_AFTER
from shoal.core.status.notifications import ledger
from shoal.core.status.notifications.formats import TEST, WebhookRequest, render
from shoal.core.status.notifications.ledger import (
    ENTRIES,
    UNSENT,
    Notification,
    delivery_finding,
    plan_forgetting,
    plan_notifications,
)
from shoal.core.status.notifications.settings import NotifySettings, parse_address, settings_of
from shoal.core.validation.swarm import prepare_cluster
from shoal.errors import InvalidArgument, Unavailable
from shoal.manager.control.notify_checks import check_notify_labels, check_notify_secret
from shoal.manager.status.webhook import post
from shoal.model.actions import Create, Replace
from shoal.model.base import replace
from shoal.model.objects import Cluster, Secret
from shoal.model.specs import ClusterSpec, SecretSpec
from shoal.model.status.finding import Finding, undecided
from tests.doubles.registry import Servers
from tests.doubles.swarm import SECOND, PureSwarm

DOWN = Finding(kind="node", subject_id="n", subject="n", text="down", remedy="start it", over_text="up", may_pass=True)
ROLLED_BACK = Finding(kind="release", subject_id="s", text="rolled back", over_text="fixed", occurrence=1)


class Ledger(PureSwarm):
    def last(self, seconds: int, *alerts: Finding) -> None:
        for _ in range(seconds // 10):
            self.apply(*plan_notifications(self.view, alerts, 60 * SECOND, self.now_ns))
            self.now_ns += 10 * SECOND

    def told(self) -> list[str]:
        return [each.state for _, each in sorted(UNSENT.all(self.view).items())]


def test_one_message_when_it_begins_and_one_when_it_is_over() -> None:
    swarm = Ledger()
    swarm.last(50, DOWN)
    swarm.last(3650)
    assert (swarm.told(), ENTRIES.all(swarm.view)) == ([], {}), "it has passed by itself"
    swarm.last(600, DOWN)
    swarm.last(30)
    swarm.last(600, replace(DOWN, text="still down"))
    assert swarm.told() == ["raised"]
    swarm.last(4000)
    assert swarm.told() == ["raised", "resolved"]
    assert not ENTRIES.all(swarm.view)


def test_what_is_undecided_neither_ends_nor_begins() -> None:
    swarm = Ledger()
    swarm.last(100, undecided("node", "n"))
    swarm.last(50, DOWN)
    swarm.last(100, undecided("node", "n"))
    swarm.last(50, DOWN)
    assert swarm.told() == []
    swarm.last(50, DOWN)
    swarm.last(600, undecided("node", "n"))
    assert swarm.told() == ["raised"]


def test_two_short_recoveries_do_not_add_up() -> None:
    swarm = Ledger()
    swarm.last(100, DOWN)
    for _ in range(3):
        swarm.last(40)
        swarm.last(40, undecided("node", "n"))
    assert swarm.told() == ["raised"]


def test_each_failed_release_is_told_at_once() -> None:
    swarm = Ledger()
    for occurrence in range(1, 5):
        swarm.last(10, replace(ROLLED_BACK, occurrence=occurrence))
        assert swarm.told() == ["raised"] * occurrence
        swarm.last(100, undecided("release", "s"))


def test_flapping_is_summarized() -> None:
    swarm = Ledger()
    for _ in range(30):
        swarm.last(120, DOWN)
        swarm.last(120)
    assert swarm.told() == ["raised", "resolved", "raised", "resolved", "flapping"]
    swarm.last(1800)
    unsent = UNSENT.all(swarm.view)
    assert unsent[max(unsent)].text == "up; it came back 27 more times since the last message"


def test_a_dead_receiver_fills_no_memory_and_learns_later_what_still_holds() -> None:
    swarm = Ledger()
    many = [replace(DOWN, subject_id=f"n{number}") for number in range(ledger.MAX_UNSENT + 50)]
    swarm.last(200, *many)
    unsent = UNSENT.all(swarm.view)
    assert len(unsent) == ledger.MAX_UNSENT
    assert delivery_finding(swarm.view) is None
    swarm.apply(UNSENT.put(swarm.view, min(unsent), replace(unsent[min(unsent)], error="refused")))
    assert delivery_finding(swarm.view).text == "200 notifications could not be delivered yet: refused"
    swarm.apply(*(UNSENT.remove(swarm.view, key) for key in unsent))
    swarm.last(20, *many)
    assert len(swarm.told()) == 50
    while actions := plan_forgetting(swarm.view):
        swarm.apply(*actions)
    assert not swarm.tables.records.rows


HOSTILE = Notification(
    id="1",
    state="raised",
    kind="crashes",
    subject="web",
    text="<!channel> *a* & @here\r\nX-Evil: 1 https://bob:secret@registry/ " + "\N{PILE OF POO}" * 5000,
    remedy="see `logs`",
)


def test_slack_gets_no_markup_and_no_mentions() -> None:
    document = json.loads(render("slack", HOSTILE, "swarm").body)
    assert document["mrkdwn"] is False
    assert document["text"].startswith("&lt;!channel&gt; *a* &amp; @\u200bhere\\r\\nX-Evil")


def test_ntfy_gets_texts_in_a_body_that_stays_a_message() -> None:
    request = render("ntfy", HOSTILE, "swarm")
    assert (request.headers["Title"], request.headers["Priority"]) == ("<!channel> *a* & @here\\r\\nX-Evil", "high")
    assert all(value.isascii() and value.isprintable() for value in request.headers.values())
    assert len(request.body) <= 4096
    assert request.body.endswith(b"\nsee `logs`")
    assert b"secret" not in request.body
    assert render("ntfy", replace(HOSTILE, state=TEST, remedy=""), "swarm").headers["Title"] == "Shoal: test"


@pytest.mark.parametrize(
    ("text", "title"),
    [
        ("shop.example.com is down. node h2 is down: no heartbeat", "shop.example.com is down"),
        ("node h2 is down: no heartbeat. db.1 waits", "node h2 is down"),
        ("service web: it crashes; see its log", "service web: it crashes"),
        ("café is down", "=?UTF-8?B?Y2Fmw6kgaXMgZG93bg==?="),
        ("=?UTF-8?Q?a?=", "=?UTF-8?B?PT9VVEYtOD9RP2E/PQ==?="),
    ],
)
def test_the_title_says_what_has_happened(text: str, title: str) -> None:
    assert render("ntfy", replace(HOSTILE, text=text), "swarm").headers["Title"] == title


def test_json_has_fields_for_programs() -> None:
    document = json.loads(render("json", replace(HOSTILE, text="a"), "s").body)
    assert document == {
        "id": "1", "swarm": "s", "time": "1970-01-01T00:00:00Z", "state": "raised", "kind": "crashes", "subject": "web",
        "title": "a", "text": "a", "remedy": "see `logs`",
    }  # fmt: skip


def test_only_success_counts_and_no_error_has_the_address() -> None:
    async def answer(request: web.BaseRequest) -> web.Response:
        return web.Response(status=int(request.path[1:4]), headers={"Location": "/200"})

    async def run() -> None:
        request = WebhookRequest(headers={}, body=b"a")
        async with Servers() as servers:
            address = await servers.serve(answer)
            await post(f"http://{address}/204", request)
            for status in (302, 429, 500):
                with pytest.raises(Unavailable, match=f"^the receiver answered with status {status}$"):
                    await post(f"http://{address}/{status}", request)
            with pytest.raises(Unavailable, match="TLS"):
                await post(f"https://{address}/200", request)
        with pytest.raises(Unavailable, match=r"^the receiver cannot be reached: Connection refused$"):
            await post(f"http://{address}/token", request)

    asyncio.run(run())


@pytest.mark.parametrize(
    ("labels", "message"),
    [
        ({NOTIFY.label: "mail:hook"}, "use FORMAT:SECRET with one of json, slack, ntfy"),
        ({NOTIFY.label: "slack:"}, "use FORMAT:SECRET"),
        ({NOTIFY.label: "http://127.0.0.1/token"}, "put it into a secret"),
        ({NOTIFY_AFTER.label: "soon"}, "not a duration from 1s to 24h"),
        ({NOTIFY_AFTER.label: "0s"}, "not a duration from 1s to 24h"),
    ],
)
def test_bad_settings_are_refused(labels: dict[str, str], message: str) -> None:
    with pytest.raises(InvalidArgument, match=message) as refusal:
        prepare_cluster(ClusterSpec(labels=labels), ClusterSpec())
    assert "token" not in refusal.value.message
    assert settings_of(Cluster(id="c", spec=ClusterSpec(labels=labels))) is None


def test_settings_stay_until_they_are_emptied() -> None:
    assert settings_of(Cluster(id="c", spec=ClusterSpec(labels={NOTIFY.label: "hook"}))) == NotifySettings(
        format="json", secret_name="hook"
    )
    current = ClusterSpec(labels={NOTIFY.label: "ntfy:hook"})
    assert prepare_cluster(ClusterSpec(), current).labels == current.labels
    assert prepare_cluster(ClusterSpec(labels={NOTIFY.label: ""}), current).labels == {}
    with pytest.raises(InvalidArgument, match="a new swarm has no secret yet"):
        prepare_cluster(current)


@pytest.mark.parametrize(
    "data", [b"", b"ftp://a/b", b"http://", b"http://a:x/", b"http://a/b c", b"http://a\n/b", b"\xff"]
)
def test_a_secret_without_an_address_is_refused(data: bytes) -> None:
    assert parse_address("hook", b"http://127.0.0.1/b\n") == "http://127.0.0.1/b"
    with pytest.raises(InvalidArgument, match=r"secret hook(, line 1 is not text| must contain the address)"):
        parse_address("hook", data)


def test_the_secret_must_exist_and_stay() -> None:
    swarm, labels = PureSwarm(), {NOTIFY.label: "hook"}
    with pytest.raises(InvalidArgument, match="there is no secret hook"):
        check_notify_labels(swarm.view, labels)
    swarm.apply(Create(object=Secret(id="h", spec=SecretSpec(name="hook", data=b"http://127.0.0.1/"))))
    check_notify_labels(swarm.view, labels)
    swarm.apply(Replace(object=Cluster(id="c", spec=ClusterSpec(labels=labels))))
    for data, message in ((None, "turn them off"), (b"nonsense", "must contain the address")):
        with pytest.raises(InvalidArgument, match=message):
            check_notify_secret(swarm.view, swarm.view.get(Secret, "h"), data)
