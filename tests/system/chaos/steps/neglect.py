"""Failures that Shoal can't repair. Each lasts until the witness has seen it for a minute, and has asked about it."""

from __future__ import annotations

from tests.system.chaos.operator import Operator
from tests.system.chaos.steps.data import back_up


def break_route(operator: Operator) -> None:
    """A firewall in the application's containers refuses all clients but its health check."""
    operator.excuse()
    operator.edit("refuse_clients shop_app add")
    operator.recovery.wait_for_outage("the route")
    operator.edit("refuse_clients shop_app delete")


def break_job(operator: Operator) -> None:
    operator.section("services", "report")["entrypoint"] = ["false"]
    operator.deploy(may_fail=True)
    operator.recovery.wait_for_outage("the job")
    del operator.section("services", "report")["entrypoint"]
    operator.deploy()


def unmount_repository(operator: Operator) -> None:
    operator.edit("mv repository unmounted; mkdir repository")
    with operator.backing_up(succeeds=False):
        command = operator.attempt("shoal volume backup shop_data")
    operator.expect(command, "ls repository", "the earlier backups")
    operator.recovery.wait_for_outage("backups")
    operator.edit("rm -r repository; mv unmounted repository")
    back_up(operator)


def lose_database_host(operator: Operator) -> None:
    _switch_off(operator, *operator.nodes_of("db"))


def lose_majority(operator: Operator) -> None:
    home = operator.nodes_of("db")
    survivor = operator.chance.choice([node for node in operator.managers if node not in home] or [""])
    _switch_off(operator, *(node for node in operator.nodes if node != survivor))


def _switch_off(operator: Operator, *nodes: str) -> None:
    operator.excuse()
    operator.edit(" && ".join(f"shoal lab kill {node}" for node in nodes))
    operator.recovery.wait_for_outage("orders")
    operator.edit(" && ".join(f"boot {node}" for node in nodes))
