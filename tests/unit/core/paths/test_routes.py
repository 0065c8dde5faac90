import pytest

from shoal.core.paths.backends import NodePaths
from shoal.core.paths.overload import Overload, next_overload
from shoal.core.paths.routes import GatewayPaths, with_chosen_targets
from shoal.core.routes.task_load import Backlog, without_suspicions
from shoal.model.base import replace
from shoal.model.netstate import Backend
from shoal.model.route_steps import ForwardAuth, Login
from shoal.model.routes import GatewayState, HttpRoute, RouteTarget, RouteTraffic, TaskTraffic
from shoal.model.status.paths import FROM_DATA, FROM_SERVICE, PathState
from shoal.network.routes.near_tasks import NearTasks

ENDPOINTS = {f"10.0.0.{n}": Backend(task_id=f"t{n}", address=f"10.0.0.{n}", node_number=n) for n in (1, 2)}
FAR = GatewayPaths(own_number=1, paths=NodePaths(round_trips_ms={2: 100}), endpoints=ENDPOINTS)
BROKEN = GatewayPaths(own_number=1, paths=NodePaths(states={2: PathState.BROKEN}), endpoints=ENDPOINTS)


def state_with(weights=(256, 256), steps=()):
    targets = tuple(RouteTarget(task_id=f"t{n}", address=f"10.0.0.{n}", port=80, weight=weights[n - 1]) for n in (1, 2))
    route = HttpRoute(host="a", service_id="s", service_name="s", targets=targets, prefers_near=True, steps=steps)
    return GatewayState(routes={"a": route})


def weights_of(state):
    return [target.weight for target in state.routes["a"].targets]


@pytest.mark.parametrize(
    ("paths", "given", "expected"),
    [(FAR, (256, 256), [256, 1]), (FAR, (256, 28), [256, 28]), (BROKEN, (28, 256), [28]), (BROKEN, (0, 256), [0, 256])],
)
def test_weights(paths, given, expected):
    assert weights_of(with_chosen_targets(state_with(given), paths, ())) == expected


def test_authentication_avoids_a_broken_path_too():
    step = ForwardAuth(service="auth", port=80, path="/", addresses=tuple(ENDPOINTS))
    steps = with_chosen_targets(state_with(steps=(Login(), step)), BROKEN, ()).routes["a"].steps
    assert (steps[0], steps[1].addresses) == (Login(), ("10.0.0.1",))


@pytest.mark.parametrize(
    ("queued_before", "after", "spills"),
    [
        pytest.param(1, TaskTraffic(responses=10, in_progress=1), False, id="little traffic"),
        pytest.param(0, TaskTraffic(in_progress=20), False, id="one page's files"),
        pytest.param(20, TaskTraffic(responses=4000, in_progress=20), False, id="busy but quicker than the detour"),
        pytest.param(20, TaskTraffic(responses=40, in_progress=20), True, id="overloaded"),
        pytest.param(4, TaskTraffic(in_progress=5), True, id="frozen"),
        pytest.param(0, TaskTraffic(responses=4, errors=4), True, id="only errors"),
    ],
)
def test_a_route_spills_over_while_its_near_task_needs_help(queued_before, after, spills):
    near = NearTasks()
    near.paths = FAR
    near.choose(state_with(), ())

    def read(counters, seconds):
        near.note_traffic(
            [RouteTraffic(address="a", service_id="s", service_name="s", tasks={"t1": counters})], seconds
        )
        return weights_of(near.choose(state_with(), ()))

    read(TaskTraffic(in_progress=queued_before), 0)
    assert read(after, 2) == [256, 256 if spills else 1]
    assert read(TaskTraffic(responses=9000, errors=after.errors), 40) == [256, 1]


def test_a_change_of_paths_excuses_only_tasks_that_did_not_hang_before():
    hanging, suspect = (Backlog(start={}, last=TaskTraffic(), owed=5, is_hanging=hangs) for hangs in (True, False))
    assert without_suspicions({"a": {"t1": hanging, "t2": suspect}}) == {"a": {"t1": hanging}}


@pytest.mark.parametrize(
    ("paths", "stays"),
    [
        (NodePaths(states={2: PathState.RECOVERING}), True),
        (NodePaths(cut_off_tasks={"t2": FROM_SERVICE}), True),
        (NodePaths(cut_off_tasks={"t1": FROM_SERVICE, "t2": FROM_DATA}), True),
        (NodePaths(cut_off_tasks={"t2": FROM_DATA}), False),
    ],
)
def test_a_task_that_may_work_stays_for_sticky_sessions_and_for_need(paths, stays):
    gateway = GatewayPaths(own_number=1, paths=paths, endpoints=ENDPOINTS)
    assert weights_of(with_chosen_targets(state_with(), gateway, ())) == ([256, 0] if stays else [256])
    assert weights_of(with_chosen_targets(state_with(), gateway, {"a"})) == ([256, 256] if stays else [256])


def test_distance_does_not_count_while_the_near_task_leaves_connections_waiting():
    overload, far_weights = Overload(), []
    for seconds, queuing_ids in ((0, {"t1"}), (5, {"t1"}), (10, ()), (40, ())):
        overload = next_overload(overload, frozenset(queuing_ids), seconds)
        paths = replace(FAR.paths, overloaded_task_ids=frozenset(overload.until_seconds))
        far_weights.append(weights_of(with_chosen_targets(state_with(), replace(FAR, paths=paths), ()))[1])
    assert far_weights == [1, 256, 256, 1]
