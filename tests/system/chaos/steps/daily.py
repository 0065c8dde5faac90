"""What people do between releases."""

from __future__ import annotations

from tests.system.chaos.operator import Operator


def run_one_off(operator: Operator) -> None:
    """Its output must reach the stack's log, and nothing else of it may stay."""
    mark = f"one-off-{operator.number}"
    command = operator.do(f"shoal service run --entrypoint echo shop_app {mark}")
    operator.expect(command, f"within 30 eval 'shoal stack logs --raw shop app | grep -x {mark}'", mark)
    operator.expect(command, "docker service ls -q --filter label=shoal.one-off", "")


def copy_file(operator: Operator) -> None:
    operator.edit(f"echo {operator.number} >note")
    command = operator.do("shoal cp note shop_proxy:/tmp/")
    operator.expect(command, "shoal cp shop_proxy:/tmp/note - | tar -xO", operator.number)


def forward_port(operator: Operator) -> None:
    command = operator.do("visit_forwarded shop_app 8000 /release >forwarded")
    operator.expect(command, "cat forwarded", f'"{operator.release}"')
