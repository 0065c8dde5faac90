"""A cancellation is never swallowed."""

import ast
import asyncio
from pathlib import Path

import pytest

import shoal
from shoal.lib.supervise import gather


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_cancellation_wins_over_an_error_in_the_same_moment(is_cancelled):
    async def scene():
        failing, waiting = asyncio.Future(), asyncio.Future()
        task = asyncio.create_task(gather(failing, waiting))
        await asyncio.sleep(0)
        failing.set_exception(OSError("the link is closed"))
        if is_cancelled:
            task.cancel()
        await asyncio.wait({task})
        return task.cancelled() or task.exception()

    outcome = asyncio.run(scene())
    assert outcome is True if is_cancelled else isinstance(outcome, OSError)


def test_nothing_else_waits_in_a_way_that_can_lose_a_cancellation():
    """`asyncio.wait_for` can before Python 3.12, and `asyncio.gather` unless it returns the errors."""
    found = [
        f"{path}:{node.lineno}"
        for path in Path(shoal.__file__).parent.rglob("*.py")
        if path.name != "supervise.py" and "asyncio." in (text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and ast.unparse(node.func) in ("asyncio.gather", "asyncio.wait_for")
        if not any(keyword.arg == "return_exceptions" for keyword in node.keywords)
    ]
    assert found == []
