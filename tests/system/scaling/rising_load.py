"""A service in a lab whose load rises fivefold and falls again; for a test and a benchmark."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from shoal.lab.node import LabNode
from tests.system.swarm import get, running
from tests.waiting import wait_for

RATE_PER_SECOND = 8
DOWN_AFTER = "20s"
WORK = "#!/bin/sh\ni=0; while [ $i -lt 2500 ]; do i=$((i+1)); done; printf 'Content-Type: text/plain\\n\\ndone'"
SERVER = (
    'mkdir -p /www/cgi-bin; cd /www; touch up; echo "$WORK" > cgi-bin/work; chmod +x cgi-bin/work; exec httpd -f -p 80'
)


class Outcome(NamedTuple):
    """`met_seconds`: from the rise until enough tasks ran. `shrunk_seconds`: from the fall until they were gone."""

    met_seconds: float
    shrunk_seconds: float
    most_replicas: int
    steps: list[str]
    sent: int
    failures: list[str]


def rise_and_fall(manager: LabNode, met_replicas: int = 9, shrunk_replicas: int = 3) -> Outcome:
    """The first load keeps two tasks at their target, so five times as much is met by ten, less the tolerance."""
    manager.shoal(
        *("service", "create", "--name=web", "--publish=8080:80", "--no-resolve-image", f"--env=WORK={WORK}"),
        *("--health-cmd=wget -qO /dev/null 127.0.0.1/up", "--health-start-period=10s", "--health-start-interval=200ms"),
        *("--stop-grace-period=1s", "--update-monitor=1s", "--autoscale=2-12", "--autoscale-cpu=100"),
        *(f"--autoscale-down-after={DOWN_AFTER}", "busybox", "sh", "-c", SERVER),
    )
    service_id = get(manager, "/services/web")["ID"]
    script = str(Path(__file__).with_name("steady_requests.py"))
    command = manager.command_line(sys.executable, script, f"{manager.address}:8080", "/cgi-bin/work")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:

        def change(factor: int, is_done) -> float:
            print(RATE_PER_SECOND * factor, file=client.stdin, flush=True)
            began = time.monotonic()
            wait_for(lambda: time.sleep(0.2) or is_done(len(running(manager, service_id))), f"{factor} x the load", 120)
            return time.monotonic() - began

        try:
            print(RATE_PER_SECOND, file=client.stdin, flush=True)
            manager.shoal("service", "update", "--detach", f"--autoscale-cpu={_cores_per_task(manager)}", "web")
            met_seconds = change(5, lambda count: count >= met_replicas)
            most_replicas = len(running(manager, service_id))
            shrunk_seconds = change(1, lambda count: count <= shrunk_replicas)
            wait_for(lambda: len(get(manager, "/tasks")) <= shrunk_replicas, "the others have stopped", 60)
        finally:
            counts = json.loads(client.communicate()[0])
    events = manager.docker(
        "events", "--since=1", f"--until={time.time()}", "--filter=type=service", "--format=json"
    ).stdout
    reasons = (json.loads(line)["Actor"]["Attributes"].get("reason") for line in events.splitlines())
    return Outcome(met_seconds, shrunk_seconds, most_replicas, list(filter(None, reasons)), **counts)


def _cores_per_task(manager: LabNode) -> str:
    """Return what the first load costs on this machine, once the leader's average is all of that load."""
    seen: list[str] = []

    def look() -> bool:
        match = re.match(r"CPU ([\d.]+) per task, target 100$", get(manager, "/shoal/services/web/autoscale")["Reason"])
        if match and float(match[1]):
            seen.append(match[1])
        time.sleep(1)
        return len(seen) >= 20

    wait_for(look, "the load is measured", 90)
    return seen[-1]
