"""Real tests that the gate leaves to `scripts/test --variants`, because one of its own tests shows the same rule.

For example, the gate cuts the power of a move's source in one phase. The other phases are variants of that test.
"""

from __future__ import annotations

_DRILL = "chaos/test_drill.py::test_"
_KILLS = "fleet/test_migrate_kills.py::test_"
_CRASHES = "fleet/test_migrate.py::test_a_service_that_keeps_crashing_in_the_other_swarm_stays_where_it_works"
_UPGRADE = "chaos/test_upgrade_with_data.py::test_no_row_is_lost_and_no_task_is_replaced"
_CUT = "volumes/test_shop_data.py::test_a_power_cut_during_a_move_loses_no_order"
_RESTORE = "volumes/test_shop_data.py::test_the_how_to_brings_the_shop_back_from_nothing"
_REBOOT = "cluster/test_traffic.py::test_a_reboot_costs_no_request"
_PRUNING = "cluster/test_image_pruning.py::test_releases_do_not_fill_the_disk_and_the_last_ten_can_return"
_NETWORKS = "node/test_network_survival.py::test_killed_while_networks_come_and_go"
_LOAD = "node/test_survival.py::test_daemon_killed_under_load"
_OLDER_DISK = "postgres/test_one_member.py::test_the_advice_for_an_older_disk_ends_with_the_rows_of_the_archive"
_UNDONE = "fleet/test_chores.py::test_an_upgrade_is_undone_until_a_new_feature_is_used"
_BLIPS = "links/test_bad_links.py::test_blips_reset_nothing"
_MTU = "links/test_bad_links.py::test_open_connections_and_the_daemons_adapt_to_a_smaller_mtu"
_NODES = "cluster/test_many_nodes.py::test_"
_MIGRATE = "fleet/test_migrate.py::test_"
_ONE_MEMBER = "postgres/test_one_member.py::test_"
_LEAKS = "node/test_leaks.py::test_containers_leave_nothing"
_RETURN = "cluster/test_returning_manager.py::test_it_joins_again_if_it_was_demoted_and_promoted_meanwhile"
_SERVICE_LIFE = "services/test_service_life.py::test_"
_UNDER_LOAD = "test_upgrade.py::test_upgrade_under_load"

# For a test of the gate, its variants. Each name is the beginning of a test's name below tests/system.
VARIANTS: dict[str, tuple[str, ...]] = {
    "postgres/test_three_members.py::test_the_life": (
        f"{_DRILL}the_replicated_shop",
        f"{_ONE_MEMBER}a_failed_upgrade",
        f"{_ONE_MEMBER}only_a_higher_generation",
    ),
    "postgres/test_how_to.py::test_the_way": (f"{_ONE_MEMBER}the_upgrade_from_17",),
    "postgres/test_safe_means_restorable.py::test_a_lost_segment": (
        f"{_ONE_MEMBER}a_hole_fails",
        f"{_ONE_MEMBER}lost_backups_are_made_again",
    ),
    "node/test_overload.py::test_a_stopped_daemon": ("node/test_overload.py::test_an_overloaded_host",),
    "status/test_sick_hosts.py::": (f"{_DRILL}sick_hosts",),
    f"{_DRILL}a_short_drill": (f"{_DRILL}the_script_repeats", "services/test_shop.py::test_no_acknowledged_order"),
    f"{_DRILL}faults_on_five_nodes[faults": (f"{_DRILL}faults_on_five_nodes[etcd",),
    f"{_KILLS}a_switch_that_is_killed": (
        f"{_KILLS}a_switch_ends_although",
        f"{_KILLS}three_managers_move",
        f"{_KILLS}a_stateless_service_answers",
    ),
    f"{_MIGRATE}networks_that_either_swarm_gets": (f"{_MIGRATE}a_copied_network_avoids",),
    f"{_MIGRATE}a_group_that_docker_cannot_run": (f"{_MIGRATE}a_service_that_was_down",),
    f"{_MIGRATE}slots_move_and_return": (f"{_MIGRATE}a_global_database",),
    f"{_UNDER_LOAD}[early release, old": (f"{_UNDER_LOAD}[early release, new", f"{_UNDER_LOAD}[0.4, old"),
    f"{_CRASHES}[with_data]": (f"{_CRASHES}[stateless]",),
    _UPGRADE: (
        f"{_UPGRADE}[35c98a59]",
        "services/test_shop_upgrade.py::test_no_row_is_lost",
        "services/test_rollout_upgrade.py::test_updates_go_on",
    ),
    f"{_RETURN}[raft-killed-True]": (f"{_RETURN}[raft-killed-False]",),
    f"{_RETURN}[etcd-killed-True]": (f"{_RETURN}[etcd-killed-False]", f"{_RETURN}[etcd-cut off-True]"),
    f"{_SERVICE_LIFE}tasks_move_to_a_node_that_has_returned[raft]": (
        f"{_SERVICE_LIFE}tasks_move_to_a_node_that_has_returned[etcd]",
    ),
    f"{_UNDONE}[0.4]": (f"{_UNDONE}[0.3]",),
    f"{_CUT}[source-finishing]": (f"{_CUT}[source-copying]", f"{_CUT}[source-stopping]"),
    f"{_CUT}[target-copying]": (f"{_CUT}[target-stopping]", f"{_CUT}[target-finishing]"),
    f"{_CUT}[leader-stopping]": (f"{_CUT}[leader-copying]", f"{_CUT}[leader-finishing]"),
    f"{_RESTORE}[on the manager": (f"{_RESTORE}[on a worker]",),
    f"{_REBOOT}[leader]": (f"{_REBOOT}[follower]", f"{_REBOOT}[one of two managers]"),
    f"{_PRUNING}[18]": (f"{_PRUNING}[50]",),
    f"{_LEAKS}[100]": (f"{_LEAKS}[500]",),
    f"{_NETWORKS}[0]": (f"{_NETWORKS}[1]", f"{_NETWORKS}[2]", f"{_NETWORKS}[3]"),
    f"{_LOAD}[raft-3]": (f"{_LOAD}[raft-20]", f"{_LOAD}[etcd-20]", f"{_LOAD}[etcd-3]"),
    f"{_OLDER_DISK}[shoal volume accept": (f"{_OLDER_DISK}[docker volume rm",),
    f"{_BLIPS}[encrypted]": (f"{_BLIPS}[plain]",),
    f"{_MTU}[encrypted]": (f"{_MTU}[plain]",),
    f"{_NODES}three_managers_and_a_worker[etcd-of-3]": (f"{_NODES}three_managers_and_a_worker[etcd]",),
    "test_lab_experiments.py::test_joining_leaving_and_roles[raft]": (
        "test_lab_experiments.py::test_joining_leaving_and_roles[etcd]",
    ),
    "test_lab_experiments.py::test_availability_and_roles[raft]": (
        "test_lab_experiments.py::test_availability_and_roles[etcd]",
    ),
    f"{_NODES}autolock[etcd]": (f"{_NODES}a_manager_that_was_down_while_the_unlock_key_was_rotated[etcd]",),
    f"{_NODES}what_ran_on_a_dead_leader_is_replaced[raft]": (f"{_NODES}what_ran_on_a_dead_leader_is_replaced[etcd]",),
    f"{_NODES}what_is_refused[raft]": (f"{_NODES}what_is_refused[etcd]",),
    f"{_NODES}the_root_is_rotated[raft]": (f"{_NODES}the_root_is_rotated[etcd]",),
}
_ALL = tuple(f"tests/system/{variant}" for variants in VARIANTS.values() for variant in variants)


def is_variant(test: str) -> bool:
    return test.startswith(_ALL)


def has_variants(module: str) -> bool:
    return any(variant.startswith(f"{module}::") for variant in _ALL)
