"""What the operator does. To add a step, write a function that takes the operator, and list it in `STEPS`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from tests.system.chaos.operator import Operator
from tests.system.chaos.sickness import TRIALS, Sickness
from tests.system.chaos.steps import daily, data, edits, maintenance, neglect, releases


@dataclass(frozen=True)
class Step:
    """`weight`: how often it is drawn while it `applies`. `allows_fault`: its first command is safe to repeat.

    `is_trouble`: something goes wrong in it, so people may be notified.
    """

    take: Callable[[Operator], None]
    weight: float
    applies: Callable[[Operator], object] = lambda _: True
    allows_fault: bool = True
    is_trouble: bool = False


def _trouble(take: Callable[[Operator], None], weight: float, applies: Callable[[Operator], object] = bool) -> Step:
    return Step(take, weight, applies, allows_fault=False, is_trouble=True)


def _has_backup(operator: Operator) -> bool:
    return operator.backed_up_at is not None


def _is_steady(operator: Operator) -> bool:
    """Whether the application gets no new tasks by itself."""
    labels = operator.changes["services"].get("app", {}).get("deploy", {}).get("labels", {})
    return operator.is_deployed and "shoal.autoscale.cpu" not in labels


def _trial(trial: Callable[[Sickness], None]) -> Step:
    def take(operator: Operator) -> None:
        trial(operator.sickness())

    take.__name__ = trial.__name__
    return _trouble(take, 0.6, lambda operator: _is_steady(operator) and len(operator.managers) >= 3)


STEPS = {
    step.take.__name__: step
    for step in (
        Step(releases.release, 6),
        Step(releases.release_bad, 7, is_trouble=True),
        Step(releases.release_canary, 3, _is_steady, allows_fault=False),
        Step(releases.release_blue_green, 2, _is_steady, allows_fault=False),
        Step(releases.release_bad_in_stages, 2, _is_steady, is_trouble=True),
        Step(releases.roll_back, 10, lambda operator: operator.rollback_to, allows_fault=False),
        _trouble(releases.crash_while_paused, 30, lambda operator: operator.paused),
        Step(releases.undo_release, 3, lambda operator: operator.is_deployed, allows_fault=False),
        Step(daily.run_one_off, 2, _is_steady, allows_fault=False),
        Step(daily.use_token, 1, _is_steady, allows_fault=False),
        Step(daily.copy_file, 1, _is_steady, allows_fault=False),
        Step(daily.forward_port, 1, _is_steady, allows_fault=False),
        Step(releases.interrupt_release, 2),
        Step(releases.deploy_unchanged, 4),
        Step(releases.change_port, 2),
        # after a rollback, --force brings back the newest configs: see docs/how-to/rotate-a-secret.md
        Step(releases.restart_service, 2, lambda operator: operator.is_deployed),
        Step(edits.add_service, 6, lambda operator: len(edits.pages(operator)) < edits.MAX_PAGES),
        Step(edits.rename_service, 3, edits.pages),
        Step(edits.remove_service, 3, edits.pages),
        Step(edits.edit_network, 4),
        Step(edits.change_network_option, 3, lambda operator: operator.changes.get("networks"), allows_fault=False),
        Step(edits.edit_volume, 4, edits.pages),
        Step(edits.edit_label, 7),
        Step(edits.change_route_options, 5),
        Step(edits.switch_health_check, 2),
        Step(edits.rotate_secret, 4, edits.pages),
        # half of this change needs a person: see the example's README
        Step(edits.rotate_password, 1, allows_fault=False),
        Step(maintenance.scale, 6, lambda operator: not operator.paused),
        Step(maintenance.change_load_target, 3),
        Step(maintenance.drain, 3),
        # a second host that fails would cost the majority
        Step(maintenance.reboot, 3, allows_fault=False),
        Step(maintenance.restart_daemon, 2, allows_fault=False),
        _trouble(maintenance.leave_daemon_stopped, 1, lambda operator: len(operator.managers) >= 3),
        Step(maintenance.prune, 8),
        Step(maintenance.try_notification, 3),
        Step(data.back_up, 4),
        Step(data.switch_backup_method, 1),
        Step(data.move_data, 3),
        Step(data.rehearse, 1, _has_backup),
        Step(data.restore, 2, _has_backup, allows_fault=False),
        _trouble(data.lose_disk, 1, _has_backup),
        _trouble(data.restore_snapshot, 0.5),
        Step(data.deploy_second_checkout, 1, allows_fault=False),
        # only ever the last step
        _trouble(data.lose_everything, 0, _has_backup),
        # rare, as each takes more than a minute
        _trouble(neglect.break_route, 0.4, _is_steady),
        _trouble(neglect.break_job, 0.4),
        _trouble(neglect.unmount_repository, 0.4, _has_backup),
        _trouble(neglect.lose_database_host, 0.4),
        _trouble(neglect.lose_majority, 0.4),
        *map(_trial, TRIALS.values()),
    )
}
