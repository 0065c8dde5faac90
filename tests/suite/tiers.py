"""Sorts the tests into tiers. CI runs `default`, which is `scripts/test`, and `rest`. The gate adds `gate`.

A test without daemons belongs to CI unless it is marked. A real test belongs to the gate unless it is listed here.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.suite.gate.variants import is_variant

TIERS_OF_CI = ("default", "rest")
TIERS = (*TIERS_OF_CI, "gate", "search", "hosts")
IN_CI = "feature or not (gate or long or search or hosts)"
IN_GATE = "not (search or hosts)"
REAL_FOLDERS = ("tests/system/", "tests/conformance/", "tests/hosts/")
QUICK_FOLDERS = ("unit/", "sim/decisions/")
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
# The real tests of CI, apart from those marked `long`. Each shows what no simulation can. When CI grows, one goes.
REAL_IN_CI = (
    # the API, as its clients see it
    "conformance/replies/",
    "conformance/test_docker_command.py",
    "conformance/test_docker_py.py",
    "conformance/test_shapes",
    "conformance/test_bad_input",
    "conformance/services/test_stacks.py::test_a_stack_comes",
    "conformance/services/test_stacks.py::test_shoal_and_docker",
    # runc, images and the kernel
    "system/engine/test_containers",
    "system/engine/test_host_mounts",
    "system/engine/test_image",
    "system/engine/test_registry_habits",
    "system/engine/test_survival",
    "conformance/images/test_build",
    "system/network/test_network.py",
    "system/network/test_subnets",
    "system/network/test_vxlan",
    "system/cluster/test_swarm_network.py::test_names_and_virtual_addresses",
    "system/cluster/test_swarm_network.py::test_published_ports",
    "system/cluster/test_swarm_network.py::test_a_dead_node",
    "system/cluster/test_swarm_network.py::test_an_encrypted_network",
    "system/links/test_path_mtu",
    # the programs that Shoal drives: HAProxy, rsync and PostgreSQL
    "system/routes/test_options",
    "system/routes/test_unanswered",
    "system/routes/test_routes.py::test_protocols",
    "system/routes/test_routes.py::test_forwarded_headers",
    "system/routes/test_routes.py::test_requests_wait_for_a_task",
    "system/routes/test_routes.py::test_a_certificate_is_ordered",
    "system/routes/test_spellings",
    "system/volumes/test_last_pass",
    "system/volumes/test_passes",
    "system/volumes/test_stamps",
    "system/postgres/test_safe_means_restorable",
    # the two promises
    "system/test_upgrade.py::test_upgrade_under_load",
    # these need no daemon
    "system/test_docs.py::test_links",
    "system/test_docs.py::test_the_chinese",
    "system/chaos/test_witness",
)
# tests in those folders that run many swarms in memory, or other programs; CI runs them
SLOW_UNITS = (
    "sim/decisions/test_anonymous_volumes",
    "sim/decisions/test_as_in_docker",
    "sim/decisions/test_bad_paths",
    "sim/decisions/test_deployments",
    "sim/decisions/test_emptied_data",
    "sim/decisions/test_identity",
    "sim/decisions/test_instructions",
    "sim/decisions/test_mix_ups",
    "sim/decisions/test_notifications",
    "sim/decisions/test_one_entry",
    "sim/decisions/test_pre_start",
    "sim/decisions/test_random_",
    "sim/decisions/test_restart_policies",
    "sim/decisions/test_safe_updates",
    "sim/decisions/test_schedule_label",
    "sim/decisions/test_shared_storage",
    "sim/decisions/test_silent_hosts",
    "unit/backups/test_passwords",
    "unit/builder/",
    "unit/cli/stacks/",
    "unit/client/test_connection",
    "unit/core/orchestrate/test_bad_releases",
    "unit/core/orchestrate/test_rollouts",
    "unit/core/schedule/test_data",
    "unit/core/services/test_dependencies",
    "unit/daemon/test_logs",
    "unit/daemon/test_unused_features",
    "unit/engine/test_log_rotation",
    "unit/fleet/test_client_anywhere",
    "unit/manager/",
    "unit/migrate/test_migration_outcomes",
    "unit/raft/test_driver",
    "unit/recipes/",
    "unit/rpc/test_node_port",
    "unit/scaling/",
    "unit/status/",
    "unit/test_",
    "unit/tokens/",
    "unit/volumes/test_stamps",
    "unit/volumes/test_switch",
)


def is_quick(module: str) -> bool:
    name = module.removeprefix("tests/")
    return name.startswith(QUICK_FOLDERS) and not name.startswith(SLOW_UNITS)


def may_be_default(module: str) -> bool:
    return is_quick(module) or any(f"tests/{test}".startswith(module) for test in FEATURES.values())


def may_be_in_ci(module: str) -> bool:
    has_listed_test = any(f"tests/{test}".startswith(module) for test in REAL_IN_CI)
    return has_listed_test or not _is_real_of_gate(module) or may_be_default(module)


def _is_real_of_gate(test: str) -> bool:
    return test.startswith(REAL_FOLDERS) and not test.removeprefix("tests/").startswith(REAL_IN_CI)


def tier_of(item: pytest.Item) -> str:
    marks = {mark.name for mark in item.iter_markers()}
    if marks & {"feature", "quick"}:
        return "default"
    if "long" in marks:
        marks.add("gate")
    return next((tier for tier in ("hosts", "search", "gate") if tier in marks), "rest")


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
        elif is_variant(item.nodeid):
            item.add_marker("search")
        elif _is_real_of_gate(item.nodeid):
            item.add_marker("gate")
        elif is_quick(item.nodeid) and not any(mark.name in ("root", "long") for mark in item.iter_markers()):
            item.add_marker("quick")
