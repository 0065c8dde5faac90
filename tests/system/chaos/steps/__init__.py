"""What the operator does. To add a step, write a function that takes the operator, and list it in `STEPS`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from tests.system.chaos.operator import Operator
from tests.system.chaos.steps import edits, releases, upkeep


@dataclass(frozen=True)
class Step:
    """`weight`: how often it is drawn while it `applies`. `allows_fault`: its first command is safe to repeat."""

    take: Callable[[Operator], None]
    weight: int
    applies: Callable[[Operator], object] = lambda _: True
    allows_fault: bool = True


STEPS = {
    step.take.__name__: step
    for step in (
        Step(releases.release, 6),
        Step(releases.release_bad, 7),
        Step(releases.roll_back, 10, lambda operator: operator.rollback_to, allows_fault=False),
        Step(releases.crash_while_paused, 30, lambda operator: operator.paused, allows_fault=False),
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
        Step(edits.switch_health_check, 2),
        Step(edits.rotate_secret, 4, edits.pages),
        # half of this change needs a person: see the example's README
        Step(edits.rotate_password, 1, allows_fault=False),
        Step(upkeep.scale, 6, lambda operator: not operator.paused),
        Step(upkeep.change_load_target, 3),
        Step(upkeep.drain, 3),
        # a second host that fails would cost the majority
        Step(upkeep.reboot, 3, allows_fault=False),
        Step(upkeep.restart_daemon, 2, allows_fault=False),
        Step(upkeep.prune, 8),
        Step(upkeep.back_up, 2),
        Step(upkeep.try_notification, 3),
    )
}
