"""Which tests the gate runs again with standby copies (`tests/standby_switch.py`), and which can't hold with them.

Each reason is a difference that users meet too, and that docs/reference/standby.md lists.
"""

from __future__ import annotations

import pytest

from tests import standby_switch

# those about data: volumes, backups, project files, uploads, moves, imports, migration, upgrades, random histories
MODULES = (
    "tests/conformance/containers/test_volumes.py",
    "tests/sim/decisions/test_anonymous_volumes.py",
    "tests/sim/decisions/test_backups_of_volumes.py",
    "tests/sim/decisions/test_data.py",
    "tests/sim/decisions/test_emptied_data.py",
    "tests/sim/decisions/test_one_copy.py",
    "tests/sim/decisions/test_random_",
    "tests/sim/decisions/test_shared_storage.py",
    "tests/sim/decisions/test_silent_hosts.py",
    "tests/sim/migrate/",
    "tests/sim/releases/",
    "tests/sim/remedies/test_data_findings.py",
    "tests/sim/storage/",
    "tests/sim/test_backups_sim.py",
    "tests/sim/test_volumes_sim.py",
    "tests/system/backups/",
    "tests/system/chaos/test_upgrade.py",
    "tests/system/fleet/test_migrate",
    "tests/system/fleet/test_switch.py",
    "tests/system/services/test_compose_files.py",
    "tests/system/services/test_daily_work.py",
    "tests/system/services/test_data.py",
    "tests/system/services/test_image_upgrade.py",
    "tests/system/services/test_releases.py",
    "tests/system/services/test_uploads.py",
    "tests/system/test_saved_releases.py",
    "tests/system/test_upgrade.py",
    "tests/system/volumes/",
)
_NO_LOCAL_COPY = "a backup reads a snapshot, so it neither pauses a service nor copies its files first"
_COPY_GOES_FIRST = "while a standby copy is all that is left, a restore needs --snapshot, and status offers a failover"
DIFFERING = {
    "test_backups.py::test_a_backup_that_fails_while_the_service_is_stopped_starts_it_again": _NO_LOCAL_COPY,
    "test_backups.py::test_a_pause_ends_without_the_daemon": _NO_LOCAL_COPY,
    "test_all_data.py::test_a_restore_that_fails_halfway_changes_nothing": "a folder's data is on the pool's disk",
    "test_all_data.py::test_folders_and_anonymous_volumes": _COPY_GOES_FIRST,
    "test_rehearsals.py::test_a_rehearsal_is_refused_if_it_would_fill_the_disk": "the pool gives its free space back",
    "test_hard_moves.py::test_a_drain_that_fails_leaves_the_task_running": "a drain to the standby node needs no room",
    "test_backups_of_volumes.py::test_a_new_volume_inherits_neither_backup_nor_proof": _COPY_GOES_FIRST,
    "test_backups_of_volumes.py::test_the_uploads_beside_a_dump_are_saved_and_come_back_with_it": _COPY_GOES_FIRST,
    "test_one_copy.py::test_a_node_whose_data_nobody_misses_is_removed_without_force[restored]": _COPY_GOES_FIRST,
    "test_data_findings.py::test_data": _COPY_GOES_FIRST,
    "test_data_findings.py::test_lost_data_is_offered_its_backup": _COPY_GOES_FIRST,
}


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    def differs(item: pytest.Item) -> bool:
        names = (item.name, item.name.partition("[")[0])
        return any(f"{item.path.name}::{name}" in DIFFERING for name in names)

    if standby_switch.IS_ON:
        config.hook.pytest_deselected(items=list(filter(differs, items)))
        items[:] = [item for item in items if not differs(item)]
