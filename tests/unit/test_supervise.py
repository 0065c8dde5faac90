"""A cancellation is never swallowed."""

import ast
import asyncio
import gc
from pathlib import Path

import pytest
from structlog.testing import capture_logs

import shoal
from shoal.engine.work import ContainerWork
from shoal.errors import NotFound
from shoal.lib.supervise import gather, shielded
from tests.unit.event_loop import on_uvloop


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


async def after(event, outcome):
    await event.wait()
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


async def leave(work):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await shielded(work)


@pytest.mark.parametrize(
    ("outcome", "levels"), [(str, []), (NotFound, ["warning"]), (ConnectionError, ["warning"]), (KeyError, ["error"])]
)
@on_uvloop
async def test_abandoned_work_logs_an_error_only_for_a_bug(outcome, levels):
    may_end, crashes = asyncio.Event(), []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: crashes.append(context))
    with capture_logs() as logged:
        work = asyncio.create_task(after(may_end, outcome("gone")))
        await leave(work)
        await leave(work)
        may_end.set()
        await asyncio.wait({work})
    del work
    gc.collect()
    assert [line["log_level"] for line in logged] == levels
    assert not crashes


@on_uvloop
async def test_a_caller_who_stays_gets_the_result_of_shared_work():
    may_end = asyncio.Event()
    work = asyncio.create_task(after(may_end, "image"))
    await leave(work)
    may_end.set()
    assert await shielded(work) == "image"
    with pytest.raises(NotFound):
        await shielded(after(may_end, NotFound("gone")))


@pytest.mark.parametrize(("failure", "level"), [(NotFound, "warning"), (KeyError, "error")])
@on_uvloop
async def test_a_failure_of_work_on_a_container_is_logged_once_and_only_if_nobody_gets_it(failure, level):
    work, may_end = ContainerWork(layout=None), asyncio.Event()
    with capture_logs() as logged:
        work.spawn(after(may_end, failure("nobody waits")))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await work.to_the_end(after(may_end, failure("its caller leaves")))
        may_end.set()
        with pytest.raises(failure):
            await work.to_the_end(after(may_end, failure("its caller stays")))
        await work.finish()
    work.close()
    assert [line["log_level"] for line in logged] == [level, level]
