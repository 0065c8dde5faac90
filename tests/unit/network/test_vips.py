from shoal.network.overlay.vips import change_batch, full_table_batch, selector_of, selectors_of
from shoal.network.overlay_state import VipBackends
from tests.unit.network.test_port_rules import messages

BEGIN, END = 16, 17
NEW_CHAIN, NEW_RULE, NEW_ELEMENT, DELETE_ELEMENT = 3, 6, 12, 14
VIP = "10.0.1.2"


def balances(*addresses, by_source=False):
    return {VIP: VipBackends(virtual_ip=VIP, addresses=addresses, is_by_source=by_source)}


def test_ways_are_told_apart():
    random, source = balances("10.0.1.3", "10.0.1.4")[VIP], balances("10.0.1.3", "10.0.1.4", by_source=True)[VIP]
    six = VipBackends(virtual_ip="fd00::2", addresses=("fd00::3", "fd00::4"))
    selectors = [selector_of(balance) for balance in (random, source, six)]
    assert [selector.chain for selector in selectors] == ["random_2", "source_2", "random6_2"]
    assert len({selector.number for selector in selectors}) == 3
    none = selector_of(balances()[VIP])
    assert (none.chain, none.number) == ("refuse", 0)
    assert selectors_of([random, balances()[VIP]]) == {selectors[0]}


def test_a_change_holds_the_least_that_leads_there():
    two, three = balances("10.0.1.3", "10.0.1.4"), balances("10.0.1.3", "10.0.1.4", "10.0.1.5")
    assert messages(change_batch(two, three)) == [BEGIN, DELETE_ELEMENT, NEW_ELEMENT, NEW_ELEMENT, END]
    assert messages(change_batch(two, three, selectors_of(three.values()))) == [
        BEGIN, NEW_CHAIN, NEW_RULE, NEW_ELEMENT, DELETE_ELEMENT, NEW_ELEMENT, NEW_ELEMENT, END
    ]  # fmt: skip
    other = balances("10.0.1.3", "10.0.1.9")
    assert messages(change_batch(two, other)) == [BEGIN, DELETE_ELEMENT, NEW_ELEMENT, END]
    assert messages(change_batch(two, {})) == [BEGIN, DELETE_ELEMENT, DELETE_ELEMENT, END]
    assert change_batch(two, two).is_empty


def test_a_thousand_services_are_a_handful_of_messages():
    many = {}
    for number in range(1000):
        vip = f"10.1.{number // 250}.{number % 250}"
        addresses = tuple(f"10.2.{number // 250}.{number % 250}" for _ in range(1))
        many[vip] = VipBackends(virtual_ip=vip, addresses=addresses)
    assert len(messages(full_table_batch(many))) < 45
