"""The stop signal reaches the program behind npm, and only a program that handles it gets more time."""

from __future__ import annotations

from signal import SIGINT, SIGTERM

import pytest

from shoal.core.containers.programs import Process, handles_signal, launched_programs

BOTH = frozenset({SIGINT, SIGTERM})
WORKER, PLAIN = ("node worker.js", BOTH), ("node server.js", frozenset())
SHELL, NPM, INIT = ("/bin/sh -c", frozenset({SIGINT})), ("npm run", BOTH), ("/sbin/docker-init --", frozenset())


def chain(*processes: tuple[str, frozenset[int]]) -> Process:
    children: tuple[Process, ...] = ()
    for pid, (command, caught) in reversed(list(enumerate(processes))):
        words = tuple(command.split())
        children = (Process(pid=pid, words=words, executable="".join(words[:1]), caught=caught, children=children),)
    return children[0]


@pytest.mark.parametrize(
    ("processes", "signalled", "is_handled"),
    [
        ((NPM, SHELL, WORKER), [2], True),
        ((NPM, SHELL, PLAIN), [2], False),
        ((INIT, SHELL, NPM, SHELL, NPM, WORKER, PLAIN), [5], True),
        ((("node /opt/yarn-v1.22.22/bin/yarn.js", BOTH), SHELL, WORKER), [2], True),
        ((("node /app/.yarn/releases/yarn-4.5.0.cjs", BOTH), WORKER), [1], True),
        ((("node /usr/local/bin/pnpm", BOTH), SHELL, WORKER), [2], True),
        ((NPM, ("sh /worker", BOTH), ("sleep 1", frozenset())), [1], True),
        ((("sh /entrypoint", BOTH), NPM, SHELL, WORKER), [], True),
        ((WORKER,), [], True),
        ((PLAIN,), [], False),
        ((SHELL, WORKER), [], False),
        ((INIT, WORKER), [], True),
        ((INIT, PLAIN), [], False),
        ((("", frozenset()),), [], False),
    ],
)
def test_who_gets_the_signal(processes, signalled, is_handled):
    main = chain(*processes)
    assert [each.pid for each in launched_programs(main)] == signalled
    assert handles_signal(main, main, SIGTERM) == handles_signal(main, main, SIGINT) == is_handled


@pytest.mark.parametrize(
    ("wrappers", "command", "is_handled"),
    [
        ((NPM, SHELL), "node worker.js", True),
        ((INIT,), "node worker.js", True),
        ((), "python worker.py", True),
        # it looks like one that never had a handler, and would hold up every release
        ((), "node worker.js", False),
    ],
)
def test_a_program_may_remove_its_handler_when_the_signal_arrives(wrappers, command, is_handled):
    before, after = chain(*wrappers, (command, BOTH)), chain(*wrappers, (command, frozenset()))
    assert handles_signal(before, after, SIGTERM) == is_handled


def test_a_program_that_has_ended_gets_no_time():
    assert not handles_signal(chain(INIT, WORKER), chain(INIT), SIGTERM)
