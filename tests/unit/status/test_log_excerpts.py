"""The excerpt of a log has the cause of a crash, and no stored value."""

import pytest

from shoal.compose.loading.stored_variables import meant_values
from shoal.core.status.log_excerpts import excerpt, hidden
from shoal.model.variables import StoredVariables, Variable

NOISE = [f"request {number}" for number in range(40)]
NODE_FRAMES = ["    at Module._load (node:internal/modules/cjs/loader:1051:27)"] * 14
JAVA_FRAMES = ["\tat org.example.Shop.main(Shop.java:12)"] * 60
GO_FRAMES = ["main.(*Shop).open(0xc000012345)", "\t/src/main.go:12 +0x1d"] * 9
CRASHES = {
    "Error: Cannot find module 'dayjs'": [
        "{}",
        "Require stack:",
        *["- /app/a.js"] * 6,
        *NODE_FRAMES,
        "}",
        "",
        "Node.js v20",
    ],
    'error: column "x" does not exist': [
        "{}",
        *NODE_FRAMES,
        *[f"  field{each}: undefined," for each in range(18)],
        "}",
    ],
    "Caused by: java.net.ConnectException: refused": [
        "java.lang.IllegalStateException: no context",
        *JAVA_FRAMES,
        "{}",
        *JAVA_FRAMES,
        "\t... 31 more",
    ],
    "panic: no database": ["{}", *["", "goroutine 1 [running]:", *GO_FRAMES] * 4, "exit status 2"],
    "it says no": ["{}", *NODE_FRAMES, *NOISE],
    "KeyError: 'URL'": ["Traceback (most recent call last):", *['  File "a.py", line 1', "    main()"] * 20, "{}"],
}


@pytest.mark.parametrize("limit", [10, 20])
@pytest.mark.parametrize("cause", CRASHES)
def test_the_cause_and_the_end_are_shown(cause, limit):
    log = [*NOISE, *(cause if line == "{}" else line for line in CRASHES[cause])]
    shown = excerpt(log, limit)
    assert cause in shown
    assert len(shown) <= limit
    assert shown[-1] == log[-1] or "more lines of the stack trace" in shown[-1]


@pytest.mark.parametrize("log", [[], ["one"], ["Error: no", *NODE_FRAMES[:4]], NODE_FRAMES[:1]])
def test_a_short_log_stays_as_it_is(log):
    assert excerpt(log, 10) == log


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("no p@ss$word here", "no <PASSWORD> here"),
        ("at db://shop:p%40ss%24word@db", "at db://shop:<PASSWORD>@db"),
        ("amqp://u:p@ss$word@mq failed", "<BROKER> failed"),
        ("login other-secret refused", "login <CACHE> refused"),
        ("MIIEvQIBADANBg", "<KEY>"),
        ("port 1234567", "port 1234567"),
    ],
)
def test_stored_values_are_hidden(text, shown):
    values = {
        "PASSWORD": "p@ss$$word",
        "BROKER": "amqp://u:${PASSWORD}@mq",
        "CACHE": "redis://:other-secret@cache",
        "KEY": "-----BEGIN-----\nMIIEvQIBADANBg\n",
        "SHORT": "1234567",
        "BROKEN": "${UNSET:?}",
    }
    stored = StoredVariables(variables=tuple(Variable(name=name, value=value) for name, value in values.items()))
    assert hidden(text, meant_values(stored)) == shown
