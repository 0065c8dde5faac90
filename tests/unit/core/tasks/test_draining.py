"""When a task has finished what it had begun."""

import pytest

from shoal.core.dispatch.assign import SentAssignments, diff
from shoal.core.settings.service import check_labels
from shoal.core.tasks.draining import any_active, drain_seconds, with_current_drain
from shoal.errors import InvalidArgument
from shoal.model.netstate import Connection
from shoal.model.objects import NetworkAttachment, Revision, Service, Task, TaskStatus, revision_id
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState
from tests.doubles.view import view_with


@pytest.mark.parametrize(
    ("since_sent_ms", "since_received_ms", "acknowledged_bytes", "received_bytes", "active"),
    [
        (100, 100, 9, 9, True),
        (10_000, 9_000, 9, 9, True),
        (9_000, 10_000, 9, 9, False),
        (600, 600, 9, 9, False),
        (600, 600, 1, 9, True),
        (600, 600, 1, 0, False),
        (400, 9_000, 9, 9, True),
    ],
)
def test_a_connection_is_active(
    since_sent_ms: int, since_received_ms: int, acknowledged_bytes: int, received_bytes: int, active: bool
) -> None:
    connection = Connection(
        since_sent_ms=since_sent_ms,
        since_received_ms=since_received_ms,
        acknowledged_bytes=acknowledged_bytes,
        received_bytes=received_bytes,
    )
    assert any_active([connection]) == active


def test_the_current_label_counts_and_is_sent_when_it_changes() -> None:
    attachments = (NetworkAttachment(network_id="n", addresses=("10.0.0.2/24",)),)
    status = TaskStatus(state=TaskState.RUNNING)
    task = Task(id="t", service_id="s", spec_version=1, attachments=attachments, status=status)
    first = ServiceSpec(labels={"shoal.drain": "1m"})
    revision = Revision(id=revision_id("s", 1), service_id="s", spec_version=1, spec=first)
    sent = SentAssignments()

    def told(spec: ServiceSpec | None) -> list[float]:
        service = Service(id="s", spec=spec) if spec is not None else None
        message = diff(
            sent,
            [with_current_drain(view_with(service=lambda _id: service), task)],
            view_with(revision_of=lambda _task: revision),
        )
        return [drain_seconds(first, each) for each in message.tasks] if message is not None else []

    assert told(first) == [60.0]
    assert told(first) == []
    assert told(ServiceSpec(labels={"shoal.drain": "0"})) == [0.0]
    assert told(ServiceSpec()) == [2.0]
    assert told(None) == [], "the tasks of a removed service keep the last limit"


def test_how_long() -> None:
    task = Task(
        id="t",
        service_id="s",
        spec_version=1,
        attachments=(NetworkAttachment(network_id="n", addresses=("10.0.0.2/24",)),),
    )
    assert drain_seconds(ServiceSpec(), task) == 2.0
    assert drain_seconds(ServiceSpec(labels={"shoal.drain": "1m"}), task) == 60.0
    assert drain_seconds(ServiceSpec(labels={"shoal.drain": "0"}), task) == 0.0
    assert drain_seconds(ServiceSpec(), Task(id="t", service_id="s", spec_version=1)) == 0.0
    with pytest.raises(InvalidArgument, match=r'shoal\.drain: "soon" is not a duration'):
        check_labels({"shoal.drain": "soon"})
