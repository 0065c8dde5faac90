"""Which changes of a service are a person's, and which of those a deployment undoes."""

from types import SimpleNamespace

import msgspec
import pytest

from shoal.core.effects.by_hand import changed_settings, changes_by_hand
from shoal.core.losses.live import changed_by_hand, live_release
from shoal.model.deployments import DEPLOYMENTS, DeploymentPhase, DeploymentState, ServiceChange, StackDeployment
from shoal.model.objects import Meta, Record, Revision, Service
from shoal.model.specs import ServiceSpec


def spec(*variables, replicas=1, restarts=0, labels=()):
    fields = {
        "Name": "web",
        "Labels": {"com.docker.stack.namespace": "shop", **dict(labels)},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {"ForceUpdate": restarts, "ContainerSpec": {"Image": "a", "Env": variables}},
    }
    return msgspec.convert(fields, ServiceSpec)


def deployment(at_ns, after=None, phase=DeploymentPhase.LIVE, note=""):
    changes = {} if after is None else {"web": ServiceChange(before=None, after=after)}
    state = DeploymentState(phase=phase, phase_since_ns=1)
    return StackDeployment(
        stack="shop", number=at_ns, at_ns=at_ns, author="ci", changes=changes, members=("web",), state=state, note=note
    )


def revisions(*steps):
    return [
        Revision(id="", service_id="", spec_version=at_ns, spec=written, meta=Meta(created_at_ns=at_ns), author=author)
        for at_ns, written, author in steps
    ]


FIRST, FIX = (11, spec(), "ci"), (25, spec("FIX=1"), "ann")
FAILED = deployment(30, spec("FIX=2"), DeploymentPhase.UNDONE)


@pytest.mark.parametrize(
    ("deployments", "steps", "after", "expected"),
    [
        ([], [FIRST, FIX], spec(), None),
        ([deployment(10, spec())], [FIRST, (25, spec(restarts=1), "ann")], spec(), None),
        ([deployment(10, spec())], [FIRST, (25, spec("FIX=1"), "")], spec(), None),
        ([deployment(10, spec())], [FIRST, FIX], spec(), (("Env.FIX",), ("ann",))),
        ([deployment(10, spec())], [FIRST, FIX], spec("FIX=1", "B=1"), ((), ())),
        ([deployment(10, spec())], [FIRST, FIX, (26, spec(), "bob")], spec("B=1"), None),
        (
            [deployment(10, spec())],
            [FIRST, FIX, (26, spec("FIX=1", replicas=3), "bob")],
            spec("FIX=1"),
            (("Replicas",), ("bob",)),
        ),
        ([deployment(20)], [FIRST, FIX], spec(), (("Env.FIX",), ("ann",))),
        ([deployment(10, spec()), deployment(20)], [FIX], spec(), (("Env.FIX",), ("ann",))),
        ([deployment(10, spec()), deployment(30)], [FIRST, FIX], spec(), None),
        ([deployment(10, spec()), deployment(30, note="rollback")], [FIRST, FIX], spec(), (("Env.FIX",), ("ann",))),
        ([deployment(10, spec()), FAILED], [FIRST, (31, spec("FIX=2"), "ci")], spec(), None),
        (
            [deployment(10, spec()), FAILED],
            [FIRST, FIX, (31, spec("FIX=2"), "ci"), (32, spec("FIX=1"), "ci")],
            spec(),
            (("Env.FIX",), ("ann",)),
        ),
    ],
)
def test_changes_by_hand(deployments, steps, after, expected):
    found = changes_by_hand(deployments, revisions(*steps), steps[-1][1], after)
    assert (found and (found.lost, found.authors)) == expected


def test_a_scheduled_run_is_no_scaling():
    labels = {"shoal.schedule": "* * * * *"}
    fields = msgspec.to_builtins(spec(labels=labels))
    fields["TaskTemplate"]["RestartPolicy"] = {"Condition": "none"}
    idle, running = (
        msgspec.convert(fields | {"Mode": {"Replicated": {"Replicas": count}}}, ServiceSpec) for count in (0, 1)
    )
    assert changed_settings(idle, running) == set()


def test_what_is_read_from_the_store():
    stored = [deployment(10, spec()), FAILED]
    records = [
        Record(id=f"{DEPLOYMENTS.topic}/{each.key}", topic=DEPLOYMENTS.topic, data=msgspec.msgpack.encode(each))
        for each in stored
    ]
    service = Service(id="web", spec=spec("FIX=1"))
    view = SimpleNamespace(
        records=lambda _topic: records,
        record={record.id: record for record in records}.get,
        services=lambda: [service],
        service_named=lambda _name: service,
        revisions_of=lambda _id: revisions(FIRST, FIX),
    )
    assert [live_release(view, stack).number for stack in ("shop", "other")] == [10, 0]
    found = changed_by_hand(view, [(spec(), spec()), (service.spec, spec())])
    assert (found["web"].authors, found["web"].lost) == (("ann",), ("Env.FIX",))
