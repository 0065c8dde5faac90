"""How often nodes and managers show that they are alive."""

from shoal.core.dispatch.session_pace import (
    SIGNS_PER_SECOND,
    heartbeat_period_seconds,
    manager_silence_seconds,
    opening_seconds,
    report_delay_factor,
    tick_factor,
)


def test_a_small_swarm_keeps_its_settings():
    assert heartbeat_period_seconds(5.0, 3) == 5.0
    assert manager_silence_seconds(3) == 3.0


def test_a_leader_receives_a_limited_number_of_signs_of_life():
    for count in (1, 500, 501, 2_500, 5_000, 20_000, 65_535):
        assert count / heartbeat_period_seconds(1.0, count) <= SIGNS_PER_SECOND


def test_a_longer_configured_period_stays():
    assert heartbeat_period_seconds(60.0, 5_000) == 60.0
    assert heartbeat_period_seconds(5.0, 5_000) == 10.0


def test_reports_are_collected_longer_while_many_tasks_start():
    assert [report_delay_factor(count) for count in (0, 1, 4)] == [1, 1, 1]
    assert [report_delay_factor(count) for count in (10, 100, 1_000)] == [3, 20, 20]


def test_only_large_swarms_are_more_patient() -> None:
    assert [tick_factor(count) for count in (3, 500, 501, 5000, 60_000)] == [1, 1, 2, 5, 5]
    assert [opening_seconds(manager_silence_seconds(count)) for count in (3, 5000)] == [5, 30]
