"""Marks the tests that `scripts/test --quick` and `scripts/test` run. CI also runs all others that aren't `long`."""

from __future__ import annotations

import pytest

# One test with real daemons and containers for each feature that the README names, the slowest first.
FEATURES = {
    "no lost row in releases, rollbacks, drains and reboots": "system/chaos/test_drill.py::test_a_short_drill",
    "HTTPS": "system/routes/test_routes.py",
    "a primary and a floating address": "system/members/test_failover.py::test_clients_follow",
    "switching from Docker": "system/fleet/test_switch.py",
    "scaling": "system/scaling/test_sleeping.py::test_simultaneous_requests",
    "scheduled backups": "system/backups/test_backups.py::test_a_schedule_keeps",
    "moves and restores": "system/volumes/test_ordinary_day.py",
    "the dashboard": "system/dashboard/test_dashboard.py::test_the_page_follows_updates",
    "fleet": "system/fleet/test_fleet.py::test_hosts_are_checked_first",
    "a lab without root": "system/first_hour/test_users_labs.py::test_the_lab_of_the_readme",
    "status and notifications": "system/status/test_notifications.py::test_a_rollback_is_told",
    "tokens": "system/tokens/test_deploy_from_ci.py::test_a_job",
    "doctor": "system/cluster/test_doctor.py",
    "the docker command": "conformance/test_docker_command.py",
    "docker-py": "conformance/test_docker_py.py",
}
# unit tests that run whole swarms in memory
SLOW_UNITS = (
    "unit/manager/",
    "unit/cli/stacks/",
    "unit/raft/test_driver",
    "unit/core/schedule/test_data",
    "unit/core/services/test_dependencies",
    "unit/core/orchestrate/test_bad_releases",
    "unit/tokens/",
    "unit/scaling/",
    "unit/status/",
    "unit/test_",
)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    prefixes, ranks = tuple(FEATURES.values()), {}
    for item in items:
        name = item.nodeid.removeprefix("tests/")
        if name.startswith(prefixes):
            item.add_marker("feature")
            ranks[item.path] = next(rank for rank, prefix in enumerate(prefixes) if name.startswith(prefix))
        elif name.startswith("unit/") and not name.startswith(SLOW_UNITS) and not item.get_closest_marker("root"):
            item.add_marker("quick")
    items.sort(key=lambda item: ranks.get(item.path, len(prefixes)))
