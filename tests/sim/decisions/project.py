"""The services of a small project, and what its visitors would be answered."""

import contextlib
import inspect
import json
import re
from pathlib import Path
from unittest import mock

from shoal.client.connection import Client
from tests.sim.cluster.engine import slot_of

DATA = {"volumes": ["data:/data"]}
DATABASE = DATA | {"image": "postgres"}


def service(release, flaw="", variables=(), **settings):
    environment = [f"RELEASE={release}", "STOPS_IN=0.1", *variables, *([f"FLAW={flaw}"] if flaw else [])]
    return {"image": "busybox", "environment": environment, **settings}


def site(release, flaw="", port=80, routed_to=80, deploy=None, **settings):
    labels = {"shoal.https": "shop.localhost"} | ({"shoal.https.port": str(routed_to)} if routed_to else {})
    return service(
        release, flaw, [f"PORT={port}", "LISTENS_IN=0.1"], deploy={"labels": labels, **(deploy or {})}, **settings
    )


def _runs(swarm):
    for host in swarm.hosts.values():
        for container_id, run in host.engine.runs.items():
            variables = dict(each.split("=", 1) for each in host.engine.get(container_id).config.env)
            yield run, int(variables.get("RELEASE", 0))


def releases_of(swarm, name):
    """Return the releases in the containers that really run."""
    return sorted(release for run, release in _runs(swarm) if slot_of(run).startswith(f"shop_{name}."))


def answers(swarm):
    """Return the release behind each target of h1's gateway that accepts connections."""
    routes = swarm.hosts["h1"].kernel.gateway.routes.values()
    targets = {(target.task_id, target.port) for route in routes for target in route.targets}
    return sorted(release for run, release in _runs(swarm) if (run.task_id, run.port) in targets)


@contextlib.contextmanager
def watching(swarm):
    """Collect the time and the `answers`, ten times a second."""
    seen, loop, timers = [], swarm.world.loop, []

    def look():
        seen.append((loop.now, answers(swarm)))
        timers.append(loop.call_later(0.1, look, context=loop.neutral))

    look()
    yield seen
    timers[-1].cancel()


def write(**services):
    secrets = {"key": {"file": "key"}} if Path("key").exists() else {}
    project = {"name": "shop", "services": services, "volumes": {"data": {}}, "secrets": secrets}
    Path("compose.yaml").write_text(json.dumps(project))


def deploy(swarm, flags="", *, fails=False, **services):
    write(**services)
    return swarm.shoal(f"deploy --resolve-image never {flags}", fails=fails)


def outcomes(swarm):
    return [each["Outcome"] for each in reversed(swarm.get("/shoal/stacks/shop/deployments"))]


@contextlib.contextmanager
def at_request(pattern, happen, skip=0, *, lasts=False):
    """Let something happen before a request, such as `POST /services/create`; if it `lasts`, before all later ones."""
    send, matches = Client._send, []

    def intercepted(client, method, target, *rest):
        is_match = re.match(pattern, f"{method} {target}")
        matches.extend([target] if is_match else [])
        if len(matches) > skip if lasts else is_match and len(matches) == skip + 1:
            happen()
        # the swarm has put a bound method there, and another interception a function
        return send(client, method, target, *rest) if inspect.isfunction(send) else send(method, target, *rest)

    with mock.patch.object(Client, "_send", intercepted):
        yield
