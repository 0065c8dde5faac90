"""Services that sleep behind a route, and requests to them; for tests and a benchmark."""

from __future__ import annotations

from tests.system.swarm import create, get, tasks_of

SERVER = ["httpd", "-f", "-p", "80", "-h", "/bin"]
LABELS = {"shoal.https.certificate": "internal", "shoal.autoscale": "0-1", "shoal.autoscale.down-after": "10s"}


def create_sleeper(manager, name: str, arguments: list[str] = SERVER, **labels: str) -> str:
    return create(manager, name, arguments, more={"Labels": {**LABELS, "shoal.https": f"{name}.test", **labels}})


def is_asleep(manager, name: str) -> bool:
    service = get(manager, f"/services/{name}")
    return not service["Spec"]["Mode"]["Replicated"].get("Replicas") and not tasks_of(manager, service["ID"])


def request(node, name: str, path: str = "/busybox", *more: str) -> tuple[int, float]:
    """Return the status of a request to a node's own gateway, and the seconds until the response began."""
    place = ("--insecure", "--noproxy", "*", "--resolve", f"{name}.test:443:127.0.0.1", f"https://{name}.test{path}")
    shown = ("--silent", "--output", "/dev/null", "--write-out", "%{http_code} %{time_starttransfer}")
    status, seconds = node.execute("curl", *shown, *more, *place, check=False).stdout.split()
    return int(status), float(seconds)


def timed_request(node, name: str) -> float:
    status, seconds = request(node, name, "/busybox", "--head")
    assert status == 200
    return seconds
