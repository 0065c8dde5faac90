"""Measure finding one line of a service's log, and printing all of them with their tasks' names, by the commands.

Run as root: python bench/log_search.py [--lines 1000000]; see versions.py. With DOCKER_PEER_SOCKET, it measures Docker
too. Two tasks write the lines of a web server at the same time. A command without --grep is piped through `grep`.
Docker's command can hang just before the end of such a log, so it only has to print 99% of the lines.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import time

from engines import Engine, shoal
from tables import number, print_columns
from versions import versions

TASKS, RUNS = 2, 3
WRITER = """awk 'BEGIN { for (n = 1; n <= %d; n++) {
    printf "10.0.%%d.%%d - - \\"GET /orders/%%d?page=%%d HTTP/1.1\\" 200 %%d \\"Mozilla/5.0 (X11; Linux)\\"\\n", \
        n %% 250, n %% 199, n, n %% 7, n * 31 %% 9000
    if (n == 1234) print "KeyError: tax"
} }'; echo last; exec sleep 9999"""


def write_log(engine: Engine, line_count: int) -> None:
    script = WRITER % (line_count // TASKS)
    container = {"Image": "busybox:latest", "Command": ["sh", "-c", script], "StopSignal": "KILL"}
    template = {"ContainerSpec": container, "LogDriver": {"Name": "json-file", "Options": {"max-size": "1g"}}}
    spec = {"Name": "chatty", "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": TASKS}}}
    engine.call("POST", "/services/create", spec)
    while (engine.call("GET", "/services/chatty/logs?stdout=1&tail=1") or b"").count(b"last\n") < TASKS:
        time.sleep(1)
    os.sync()


def seconds_of(command: str, expected_lines: int) -> str:
    times = []
    for _ in range(RUNS):
        begun = time.monotonic()
        counted = subprocess.check_output(f"{command} | wc -l", shell=True)
        times.append(time.monotonic() - begun)
        if int(counted) != expected_lines:
            raise RuntimeError(f"`{command}` has printed {int(counted)} lines instead of {expected_lines}")
    return f"{number(statistics.median(times))} s"


def measure(engine: Engine, program: str, line_count: int) -> dict[str, str]:
    write_log(engine, line_count)
    logs = f"{program} -H unix://{engine.path} service logs"
    can_search = "--grep" in subprocess.check_output(f"{logs} --help", shell=True, text=True)
    printing, printed_count = f"{logs} chatty", line_count + 2 * TASKS
    if program == "docker":
        printed_count = line_count * 99 // 100
        printing += f" | head -n {printed_count}"
    search = f"{logs} --grep KeyError chatty" if can_search else f"{printing} | grep KeyError"
    cells = {
        "find one line of each task": seconds_of(search, TASKS),
        "print all with their tasks' names": seconds_of(printing, printed_count),
    }
    engine.call("DELETE", "/services/chatty")
    return cells


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lines", type=int, default=1_000_000)
    line_count, columns = parser.parse_args().lines, {}
    for name, programs in versions().items():
        with shoal(name=name, program=str(programs / "shoald")) as engine:
            columns[name] = measure(engine, str(programs / "shoal"), line_count)
    if peer := os.environ.get("DOCKER_PEER_SOCKET"):
        columns["Docker"] = measure(Engine("Docker", peer), "docker", line_count)
    print_columns(f"a log of {line_count:,} lines", columns)


if __name__ == "__main__":
    main()
