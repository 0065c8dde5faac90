"""Says which command runs a test. The folder is the tier.

`scripts/test` runs `tests/unit` and the features below. CI adds all other tests without daemons, and the real tests
that are marked `ci`. The gate runs everything but the searches and the further virtual machines.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

UNIT_FOLDER = "tests/unit/"
REAL_FOLDERS = ("tests/system/", "tests/conformance/", "tests/hosts/")
IN_GATE = "not (search or hosts)"
IN_CI = f"{IN_GATE} and (ci or feature or not real)"
_MODULES = pytest.StashKey[set[Path]]()

# One test with real daemons and containers for each feature that the README names.
FEATURES = {
    "no lost row in releases, rollbacks, drains and reboots": "system/chaos/test_drill.py::test_a_short_drill",
    "HTTPS": "system/routes/test_routes.py::test_one_label_makes_every_node_answer",
    "a primary and a floating address": "system/members/test_failover.py::test_clients_follow",
    "switching from Docker": "system/fleet/test_switch.py",
    "scaling": "system/scaling/test_sleeping.py::test_simultaneous_requests",
    "scheduled backups": "system/backups/test_backups.py::test_a_schedule_keeps",
    "moves and restores": "system/volumes/test_ordinary_day.py",
    "the dashboard": "system/dashboard/test_dashboard.py::test_the_page_follows_updates",
    "fleet": "system/fleet/test_fleet.py::test_hosts_are_checked_first",
    "a lab without root": "system/first_hour/test_users_labs.py::test_the_lab_of_the_readme",
    "status and notifications": "system/status/test_notifications.py::test_a_rollback_is_told",
    "tokens": "system/tokens/test_deploy_from_ci.py::test_a_job_builds_and_deploys",
    "doctor": "system/cluster/test_doctor.py::test_a_swarm_that_is_well",
    "the docker command": "conformance/test_docker_command.py::test_service_life",
    "docker-py": "conformance/test_docker_py.py::test_services_and_tasks",
}


def may_be_default(module: str) -> bool:
    return module.startswith(UNIT_FOLDER) or any(f"tests/{test}".startswith(module) for test in FEATURES.values())


def may_be_in_ci(module: str) -> bool:
    return not module.startswith(REAL_FOLDERS) or may_be_default(module) or "mark.ci" in Path(module).read_text()


def pytest_configure(config: pytest.Config) -> None:
    """`run.py` names the modules in a variable: as arguments, each would make pytest read its folder again."""
    names = os.environ.get("SHOAL_TEST_MODULES", "").split()
    # taken out of the environment only where tests run, so that a pytest which they start collects as usual
    if not config.getoption("numprocesses", 0):
        os.environ.pop("SHOAL_TEST_MODULES", None)
    modules = [config.rootpath / name for name in names]
    config.stash[_MODULES] = {path for module in modules for path in (module, *module.parents)}


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    wanted = config.stash[_MODULES]
    return True if wanted and collection_path not in wanted else None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    features = tuple(f"tests/{test}" for test in FEATURES.values())
    for item in items:
        if item.nodeid.startswith(features):
            item.add_marker("feature")
        if item.nodeid.startswith(REAL_FOLDERS):
            item.add_marker("real")
