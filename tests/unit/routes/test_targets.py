"""Which tasks are behind a route, through updates, canaries, rollbacks and lost nodes."""

from __future__ import annotations

import pytest

from shoal.core.dispatch.routes import routes_of
from shoal.core.tasks.draining import any_active
from shoal.model.actions import PatchTask, Remove
from shoal.model.base import replace
from shoal.model.netstate import Connection
from shoal.model.routes import HttpRoute
from shoal.model.specs import UpdateConfig
from shoal.model.states import NodeState, TaskState
from tests.doubles.releasing import ReleasingSwarm, container, labelled
from tests.doubles.swarm import service_spec
from tests.unit.routes.test_admission import add_secret, routed

ROUTE = {"shoal.https": "a.test"}


def launched(replicas: int | None, order: str = "start-first", **labels: str) -> tuple[ReleasingSwarm, str]:
    swarm = ReleasingSwarm(3)
    spec = replace(service_spec("web", replicas, "old"), labels=ROUTE | labels)
    return swarm, swarm.launch(replace(spec, update_config=UpdateConfig(parallelism=1, order=order)))


def route(swarm: ReleasingSwarm, id_: str) -> HttpRoute:
    (found,) = routes_of(swarm.view, swarm.service(id_))
    return found


def behind(swarm: ReleasingSwarm, id_: str, field: str) -> list[tuple[str, int]]:
    images = {task.id: swarm.image_of(task) for task in swarm.tasks(id_)}
    return sorted((images[each.task_id], getattr(each, field)) for each in route(swarm, id_).targets)


@pytest.mark.parametrize("replicas", [3, None])
def test_the_first_route_replaces_tasks_and_later_changes_do_not(replicas: int | None) -> None:
    swarm = ReleasingSwarm(3)
    id_ = swarm.launch(service_spec("web", replicas))
    assert routes_of(swarm.view, swarm.service(id_)) == ()
    swarm.send(id_, labelled(**ROUTE))
    swarm.pass_seconds(60)
    before = {each.task_id for each in route(swarm, id_).targets}
    assert len(before) == 3
    swarm.send(id_, labelled(**{"shoal.https": "b.test", "shoal.https.port": "81"}))
    swarm.pass_seconds(60)
    assert {(each.task_id, each.port) for each in route(swarm, id_).targets} == {(each, 81) for each in before}
    lost = swarm.running(id_)[0].node_id
    swarm.set_state(lost, NodeState.DOWN)
    assert {each.task_id for each in route(swarm, id_).targets} == {
        each.id for each in swarm.running(id_) if each.node_id != lost
    }


@pytest.mark.parametrize(
    ("share", "weights"), [("5%", (27, 256)), ("0", (0, 256)), ("100", (256, 0)), ("", (256, 256))]
)
def test_a_canary_gets_its_share_on_its_own_port(share: str, weights: tuple[int, int]) -> None:
    swarm, id_ = launched(3, **{"shoal.update.canary": "1"}, **({"shoal.https.canary-weight": share} if share else {}))
    assert behind(swarm, id_, "weight") == [("old", 256)] * 3
    swarm.send(id_, lambda spec: labelled(**{"shoal.https.port": "81"})(container(image="new")(spec)))
    swarm.pass_seconds(60)
    assert behind(swarm, id_, "weight") == [("new", weights[0]), ("old", weights[1]), ("old", weights[1])]
    assert behind(swarm, id_, "port") == [("new", 81), ("old", 80), ("old", 80)]
    swarm.go_back(id_)
    swarm.pass_seconds(60)
    assert behind(swarm, id_, "weight") == [("old", 256)] * 3


def test_blue_green_never_mixes_releases() -> None:
    swarm, id_ = launched(3, **{"shoal.update.strategy": "blue-green"})
    swarm.send(id_, container(image="new"))
    seen = [tuple(image for image, _ in behind(swarm, id_, "port")) for _ in swarm.rounds(swarm.now_ns + 60 * 10**9)]
    assert list(dict.fromkeys(seen)) == [("old",) * 3, ("new",) * 3]


def test_requests_also_wait_for_the_drain_of_an_only_task() -> None:
    swarm, id_ = launched(1, "stop-first")
    assert route(swarm, id_).wait_ms == 30_000
    swarm.apply(PatchTask(id=swarm.running(id_)[0].id, desired_state=TaskState.SHUTDOWN))
    assert (route(swarm, id_).targets, route(swarm, id_).wait_ms) == ((), 60_000)


def test_nobody_gets_in_without_the_secret() -> None:
    swarm = ReleasingSwarm()
    add_secret(swarm, "users", "ann:x")
    id_ = swarm.launch(routed("a", "a.test", auth="secret:users"))
    assert len(route(swarm, id_).logins) == 1
    swarm.apply(Remove(kind="secret", id="users"))
    assert route(swarm, id_).logins == ()
    add_secret(swarm, "users", "malformed")
    assert route(swarm, id_).logins == ()


def test_a_drain_waits_for_a_gateways_silent_response_but_not_for_its_websocket() -> None:
    silent = Connection(since_sent_ms=5000, since_received_ms=6000, acknowledged_bytes=9, gateway_port=40_000)
    chatty = Connection(since_sent_ms=0, since_received_ms=0, gateway_port=62_000)
    assert [any_active([each], has_routes=True) for each in (silent, chatty)] == [True, False]
    assert [any_active([each]) for each in (silent, chatty)] == [False, True]
