"""Which changes cause events: those requested by users and those Docker reports, not the managers' bookkeeping."""

from msgspec.structs import replace

from shoal.model.objects import Endpoint, Service, UpdateStatus
from shoal.model.specs import ServiceSpec
from shoal.store.apply import Change
from shoal.store.events import events_of

BEFORE = Service(id="s", spec=ServiceSpec(name="web"))


def told(after: Service, actor: str) -> list[tuple[str, dict[str, str]]]:
    events = events_of([Change(kind="service", id="s", old=BEFORE, new=after)], 1, 2, actor, {}.get)
    return [(event.action, event.attributes) for event in events]


def test_an_allocated_address_causes_no_event():
    assert told(replace(BEFORE, endpoint=Endpoint(mode="vip")), actor="") == []


def test_a_request_without_visible_changes_causes_an_event():
    assert told(replace(BEFORE, endpoint=Endpoint(mode="vip")), actor="uid:0") == [("update", {"name": "web"})]


def test_the_progress_of_an_update_causes_events():
    after = replace(BEFORE, update_status=UpdateStatus(state="updating"))
    assert told(after, actor="") == [("update", {"name": "web", "updatestate.new": "updating"})]
