"""Which tasks a gateway avoids and reports, and its limit on connections."""

import pytest

from shoal.core.routes.task_load import next_backlogs, reported_tasks, weight_limits, with_weight_limits
from shoal.model.routes import GatewayState, HttpRoute, RouteTarget, TaskTraffic
from shoal.network.routes.configuration import connection_limit


class Route:
    """Has the tasks a and b, whose counters are read every five seconds."""

    def __init__(self) -> None:
        self.counters, self.now = dict.fromkeys("ab", TaskTraffic()), 0
        self.backlogs = {"site": next_backlogs({}, self.counters, 0)}

    def serve(self, seconds: int, a: tuple[int, int], b: tuple[int, int] = (4, 4)) -> list[int]:
        """Add so many requests and responses before each reading; return the weights."""
        for _ in range(seconds // 5):
            self.now += 5
            self.counters = {
                name: TaskTraffic(requests=old.requests + more[0], responses=old.responses + more[1])
                for (name, old), more in zip(self.counters.items(), (a, b), strict=True)
            }
            self.backlogs = {"site": next_backlogs(self.backlogs["site"], self.counters, self.now)}
        targets = tuple(RouteTarget(task_id=name, address="", port=80) for name in "ab")
        state = GatewayState(routes={"site": HttpRoute(host="site", service_id="", service_name="", targets=targets)})
        limited = with_weight_limits(state, weight_limits(self.backlogs, self.now))
        return [each.weight for each in limited.routes["site"].targets]

    def reported(self) -> set[str]:
        return set(reported_tasks(self.backlogs, self.now))


@pytest.mark.parametrize("hang", [(4, 0), (30, 20)], ids=["all requests", "a third"])
@pytest.mark.parametrize("recovery", [(0, 15), (3, 3), (-900, -900)], ids=["catches up", "new answers", "new process"])
def test_a_hanging_task_is_avoided_reported_and_tried_again(hang, recovery) -> None:
    route = Route()
    route.serve(60, (200, 200))
    assert route.serve(10, hang) == [256, 256]
    assert route.serve(5, hang) == [1, 256]
    assert not route.reported()
    assert route.serve(20, (0, 0)) == [4, 256]
    assert route.reported() == {"a"}
    assert route.serve(3600, (0, 0)) == [256, 256]
    assert route.serve(5, (1, 0)) == [1, 256]
    assert route.serve(10, recovery) == [256, 256]
    assert not route.reported()


@pytest.mark.parametrize(
    ("a", "b"),
    [((4, 0), (4, 0)), ((4, 0), (0, 0)), ((20, 10), (20, 10)), ((100, 95), (4, 4))],
    ids=["all hang", "no other is asked", "long polls everywhere", "some clients give up"],
)
def test_no_task_is_blamed_when(a, b) -> None:
    assert Route().serve(300, a, b) == [256, 256]


def test_a_few_long_polls_at_one_task_are_not_reported() -> None:
    route = Route()
    route.serve(5, (4, 0))
    for _ in range(10):
        route.serve(20, (0, 0))
        assert not route.reported()
        assert route.serve(5, (4, 4)) == [256, 256]


def test_a_task_that_answers_again_is_not_blamed_for_an_outage_of_all() -> None:
    route = Route()
    route.serve(60, (4, 0), (4, 0))
    assert route.serve(5, (2, 2), (6, 6)) == [256, 256]
    assert not route.reported()


def test_a_task_that_accepts_no_connections_hangs_while_another_serves() -> None:
    backlogs = {}
    for count in range(0, 45, 5):
        frozen = TaskTraffic(requests=count, failed_attempts=count)
        backlogs = next_backlogs(backlogs, {"a": frozen, "b": TaskTraffic(requests=count, responses=count)}, count)
    assert reported_tasks({"route": backlogs}, 40) == {"a": 35}


def test_the_last_task_to_return_is_not_blamed_for_the_connections_that_all_refused() -> None:
    backlogs = {}
    for count in range(0, 65, 5):
        refusing = TaskTraffic(requests=count, failed_attempts=count)
        backlogs = next_backlogs(backlogs, {"a": refusing, "b": refusing}, count)
    late, back = (
        TaskTraffic(requests=65, failed_attempts=65),
        TaskTraffic(requests=70, responses=10, failed_attempts=60),
    )
    assert not next_backlogs(backlogs, {"a": late, "b": back}, 65)["a"].is_hanging


def test_the_limit_on_connections_follows_the_memory() -> None:
    assert [connection_limit(megabytes << 20) for megabytes in (200, 958, 1950, 64_000)] == [400, 1000, 2000, 8000]
