"""When certificates are ordered, and what the leader's loop makes of an ACME server's answers."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from josepy import JWKEC, b64encode

from shoal.api.views.route import route_views
from shoal.ca.acme_process import parse_retry_after_ns
from shoal.ca.web_certificates import issue, new_key, thumbprint_of
from shoal.core.routes import certificates
from shoal.core.routes import certificates as rules
from shoal.core.routes.certificates import CERTIFICATES, WEEK_NS, CertificateRecord, CertificateStep
from shoal.core.routes.findings import (
    CertificateStatus,
    certificate_finding,
    examine_gateway,
    good_certificates,
)
from shoal.errors import Conflict, NotFound
from shoal.lib.units import DAY_NS, HOUR_NS, MINUTE_NS
from shoal.manager.leader import Leader
from shoal.manager.routes import acme_server
from shoal.manager.routes.orders import plan_renewal
from shoal.manager.routes.statuses import certificate_statuses
from shoal.manager.status.findings import survey_store
from shoal.model.acme import AcmeResponse
from shoal.model.actions import PatchNode, Remove
from shoal.model.base import replace
from shoal.model.routes import RouteTraffic, WebCertificate
from tests.doubles.cluster import running_cluster
from tests.doubles.swarm import PureSwarm
from tests.unit.routes.test_admission import AUTHORITY, routed

START_NS = 1000 * DAY_NS


def valid(from_ns: int, days: int = 90) -> WebCertificate:
    return WebCertificate(bundle="", names=(), issuer="", not_before_ns=from_ns, not_after_ns=from_ns + days * DAY_NS)


def ordered(now_ns: int, record: CertificateRecord | None = None) -> CertificateRecord:
    return rules.issued(rules.with_order_started(record or CertificateRecord(), now_ns), valid(now_ns), now_ns)


@given(st.lists(st.tuples(st.sampled_from(["fails", "leader dies", "succeeds"]), st.booleans()), max_size=60))
def test_nothing_breaks_the_limits_of_lets_encrypt(history: list[tuple[str, bool]]) -> None:
    record, now_ns, failed, issued = CertificateRecord(), START_NS, [], []
    for outcome, is_impatient in history:
        if is_impatient and not record.is_ordering:
            now_ns = max(now_ns, rules.allowed_from_ns(record))
            record = rules.requested(record, "a", now_ns)
        while (step := rules.next_step(record, is_wanted=True))[0] is CertificateStep.ASK:
            now_ns = max(now_ns, step[1])
            record = rules.advised(record, now_ns + DAY_NS, now_ns)
        now_ns = max(now_ns, step[1])
        record = rules.with_order_started(record, now_ns)
        (issued if outcome == "succeeds" else failed).append(now_ns)
        if outcome != "leader dies":
            record = (
                rules.failed(record, "no", now_ns)
                if outcome == "fails"
                else rules.issued(record, valid(now_ns), now_ns)
            )
    assert all(later - earlier >= HOUR_NS for earlier, later in zip(failed, failed[5:], strict=False))
    assert all(later - earlier >= WEEK_NS for earlier, later in zip(issued, issued[5:], strict=False))


def test_failures_back_off_but_a_new_leader_goes_on_at_once() -> None:
    record, times = CertificateRecord(), [START_NS]
    assert rules.next_step(rules.with_order_started(record, START_NS), is_wanted=True) == (CertificateStep.ORDER, 0)
    for _ in range(5):
        record = rules.failed(rules.with_order_started(record, times[-1]), "no", times[-1])
        times.append(rules.next_step(record, is_wanted=True)[1])
    assert [(each - START_NS) // MINUTE_NS for each in times] == [0, 1, 5, 20, 80, 140]
    limited = rules.failed(
        rules.with_order_started(CertificateRecord(), START_NS), "no", START_NS, is_rate_limited=True
    )
    assert rules.next_step(limited, is_wanted=True)[1] == START_NS + 3 * HOUR_NS


def test_renewal_is_at_two_thirds_unless_the_server_wants_it_sooner() -> None:
    record = ordered(START_NS)
    assert rules.next_step(record, is_wanted=True) == (CertificateStep.ASK, START_NS)
    late = START_NS + 60 * DAY_NS - 1
    assert rules.next_step(rules.advised(record, None, late), is_wanted=True) == (CertificateStep.ORDER, late + 1)
    assert rules.next_step(rules.advised(record, START_NS, START_NS), is_wanted=True) == (
        CertificateStep.ORDER,
        START_NS,
    )
    assert rules.next_step(record, is_wanted=False) == (CertificateStep.FORGET, START_NS + 90 * DAY_NS)
    moved = rules.for_directory(record, "https://other")
    assert (moved.certificate, rules.next_step(moved, is_wanted=True)) == (
        record.certificate,
        (CertificateStep.ORDER, 0),
    )


def test_a_person_cannot_use_up_the_week() -> None:
    record = None
    for _ in range(4):
        record = ordered(START_NS, record)
    with pytest.raises(Conflict, match="try again in 10080 minutes"):
        rules.requested(record, "a", START_NS)


def test_the_thumbprint_is_the_one_that_the_library_computes() -> None:
    key = new_key()
    assert thumbprint_of(key) == b64encode(JWKEC(key=key).thumbprint()).decode()


@pytest.mark.parametrize(
    ("status", "level", "said"),
    [
        ({"source": "acme"}, "note", "none yet"),
        ({"source": "acme", "certificate": valid(START_NS - 80 * DAY_NS)}, "good", "10 more days"),
        ({"source": "acme", "certificate": valid(0), "error": "no"}, "problem", "expired; no"),
        ({"source": "secret:a", "certificate": valid(START_NS - 80 * DAY_NS)}, "problem", "10 more days"),
        ({"source": "secret:a", "certificate": valid(START_NS, 6)}, "good", "6 more days"),
        ({"source": "secret:a", "error": "gone"}, "problem", "gone"),
    ],
)
def test_findings_about_certificates(status: dict, level: str, said: str) -> None:
    finding = certificate_finding(CertificateStatus(host="a", **status), START_NS)
    assert (finding.level, said in finding.text) == (level, True)


def test_findings_about_nodes() -> None:
    swarm = PureSwarm(3)
    swarm.apply(PatchNode(id="n2", description=replace(swarm.node("n2").description, gateway_error="no HAProxy")))
    swarm.create(routed("shop", "a.test"))
    good = CertificateStatus(host="a.test", source="internal", certificate=valid(START_NS))
    assert not list(good_certificates([], START_NS))
    assert [each.text for each in good_certificates([good], START_NS)] == ["1 of 1 are in order"]
    (route,) = route_views(swarm.view, [good], survey_store(swarm.view, START_NS))
    assert sorted(route["Errors"]) == ["routes on n2: no HAProxy"]
    silent = RouteTraffic(address="a", service_id="", service_name="", silent_task_ids=("t",))
    assert [each.text for each in examine_gateway("taken", [silent])] == [
        "taken",
        "1 of its tasks accepts no connections",
    ]


def test_the_leader_orders_once_the_nodes_answer_and_its_successor_goes_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, orders = "shop.example.com", []

    async def scenario() -> None:
        async def server(request):
            if request.chain:
                assert "PRIVATE" not in request.chain
                return AcmeResponse()
            orders.append([bool(each.network.gateway.identities[host].thumbprint) for each in cluster.nodes])
            if len(orders) == 1:
                await asyncio.Future()
            return AcmeResponse(
                **{"error": "lost"} if len(orders) == 2 else {"bundle": issue(AUTHORITY, host, time.time_ns())}
            )

        monkeypatch.setattr(acme_server, "request_from_acme_server", server)
        async with running_cluster(tmp_path, 2) as cluster:
            view = cluster.store.view
            id_ = await cluster.create(routed("shop", f"{host},shop.test"))
            await cluster.until(lambda: orders, "an order begins")
            await cluster.leader.stop()
            cluster.leader = Leader(cluster.store, cluster.clock, cluster.ids)
            cluster.leader.start()
            await cluster.until(lambda: certificate_statuses(view)[0].error == "lost", "the next one fails")
            failing, private = route_views(view, certificate_statuses(view), survey_store(view, time.time_ns()))
            assert (failing["Errors"], failing["Certificate"]["Failures"]) == (
                ["certificate: there is none yet; lost"],
                2,
            )
            assert (private["Errors"], private["Certificate"]["Source"]) == ([], "internal")
            await cluster.store.update(lambda now: plan_renewal(now, host, time.time_ns()))
            await cluster.until(
                lambda: all(each.network.gateway.identities[host].bundle for each in cluster.nodes), "served"
            )
            await cluster.store.update(lambda _now: [Remove(kind="service", id=id_)])
            await cluster.until(
                lambda: not any(each.network.gateway.identities for each in cluster.nodes), "keys are gone"
            )
            with pytest.raises(NotFound):
                plan_renewal(view, host, 0)
            assert len(CERTIFICATES.all(view)) == 2
            await cluster.create(routed("again", host))
            await cluster.until(lambda: all(each.network.gateway.identities for each in cluster.nodes), "served again")
            assert cluster.nodes[0].network.gateway.identities[host].bundle

    asyncio.run(scenario())
    assert orders == [[True, True]] * 3


@pytest.mark.parametrize(
    ("header", "seconds"), [("5", 60), ("7200", 7200), ("Thu, 01 Jan 1970 01:00:00 GMT", 3600), ("x", 10800)]
)
def test_retry_after_is_honoured_within_the_own_limits(header: str, seconds: int) -> None:
    record = certificates.with_order_started(certificates.CertificateRecord(), 0)
    record = certificates.failed(record, "no", 0, is_rate_limited=True, retry_after_ns=parse_retry_after_ns(header, 0))
    assert certificates.next_step(record, is_wanted=True)[1] == seconds * 10**9


def test_the_advice_fits_the_failure() -> None:
    for facts, advice in (({"is_postponed": True}, "asked to wait"), ({"is_by_dns": True}, "--acme-dns")):
        assert advice in certificate_finding(CertificateStatus(host="a", source="acme", error="no", **facts), 0).remedy
