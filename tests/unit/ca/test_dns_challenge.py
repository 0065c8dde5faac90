"""Where the record of a DNS-01 challenge goes, and when it counts as published. Only the sockets are replaced."""

from __future__ import annotations

import dns.exception
import dns.message
import dns.rcode
import dns.rrset
import dns.update
import pytest
from lexicon._private.providers import route53

from shoal.ca import dns_challenge
from shoal.errors import Unavailable
from shoal.model.acme import DnsAccount

FIRST, SECOND, NAME = "127.0.0.98", "127.0.0.99", "_acme-challenge.shop.test"
ACCOUNT = DnsAccount(
    provider="ddns", resolver=FIRST, options={"ddns_server": FIRST, "auth_token": "hmac-sha256:k:YQ=="}
)


class Zone:
    """It has three name servers, of which the third has no address."""

    def __init__(self):
        self.records = {
            "shop.test.": {"SOA": ["a.test. b.test. 1 1 1 1 1"], "NS": ["a.test.", "b.test.", "gone.test."]},
            "a.test.": {"A": [FIRST]},
            "b.test.": {"A": [SECOND]},
        }
        self.second, self.update_code = "current", dns.rcode.NOERROR

    def respond(self, query, address, **_):
        response = dns.message.make_response(query)
        name, kind = str(query.question[0].name), query.question[0].rdtype.name
        found = self.records.get(name) or self.records.get(f"*.{name.partition('.')[2]}", {})
        state = self.second if address == SECOND else "current"
        if isinstance(query, dns.update.UpdateMessage):
            response.set_rcode(self.update_code)
            for change in query.update:
                self.records[f"{change.name}.{name}"] = {} if change.deleting else {"TXT": [str(change[0])]}
            return response
        if state == "dead":
            raise dns.exception.Timeout
        if state == "lame":
            response.set_rcode(dns.rcode.REFUSED)
        elif state == "current" and kind in found:
            response.answer.append(dns.rrset.from_text(name, 1, "IN", kind, *found[kind]))
        return dns.message.from_wire(response.to_wire())

    def published(self, account=ACCOUNT):
        with dns_challenge.published(account, NAME, "proof"):
            return [name for name, kinds in self.records.items() if "TXT" in kinds]


@pytest.fixture
def zone(monkeypatch):
    zone = Zone()
    for protocol in ("udp", "tcp"):
        monkeypatch.setattr(f"dns.query.{protocol}", zone.respond)
    monkeypatch.setattr("dns.resolver.default_resolver", None)
    monkeypatch.setattr(dns_challenge, "PROPAGATION_SECONDS", 0)
    monkeypatch.setattr(dns_challenge, "ANSWER_SECONDS", 1)
    return zone


def test_a_delegation_is_followed_but_no_wildcard(zone):
    zone.records["*.shop.test."] = {"CNAME": ["balancer.cloud.test."]}
    assert zone.published() == [f"{NAME}."]
    zone.records[f"{NAME}."] = {"CNAME": ["delegated.shop.test."]}
    assert zone.published() == ["delegated.shop.test."]


@pytest.mark.parametrize("state", ["dead", "lame"])
def test_a_server_that_does_not_answer_is_passed_over(zone, state):
    zone.second = state
    assert zone.published() == [f"{NAME}."]


def test_a_server_that_lags_is_awaited_and_one_must_answer(zone):
    zone.second = "behind"
    with pytest.raises(Unavailable, match=r": b\.test\. didn't serve it"):
        zone.published()
    zone.records["shop.test."]["NS"] = ["gone.test."]
    with pytest.raises(Unavailable, match="didn't answer"):
        zone.published()


def test_a_refused_update_is_reported_as_such(zone):
    zone.update_code = dns.rcode.REFUSED
    with pytest.raises(Unavailable, match=r"refused the update \(REFUSED\)"):
        zone.published()


def test_route_53_takes_the_public_zone_and_its_refusal_counts(zone, monkeypatch):
    chosen = []

    def authenticate(provider):
        zones = ({"Name": "shop.test.", "Config": {"PrivateZone": each}} for each in (True, False))
        chosen.extend(each["Config"] for each in zones if provider.filter_zone(each))

    monkeypatch.setattr("boto3.client", lambda *_, **__: None)
    monkeypatch.setattr(route53.Provider, "authenticate", authenticate)
    for method in ("create_record", "list_records", "delete_record"):
        monkeypatch.setattr(route53.Provider, method, lambda *_, **__: False)
    options = {"auth_access_key": "KEY", "auth_access_secret": "SECRET"}
    with pytest.raises(Unavailable, match="refused the record"):
        zone.published(DnsAccount(provider="route53", resolver=FIRST, options=options))
    assert chosen == [{"PrivateZone": False}]
