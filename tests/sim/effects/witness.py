"""The rule: whatever differs for a visitor, a task or its data after a command was named by that command beforehand.

The witness looks at gateways and containers, and knows nothing of Shoal's plans.
"""

from __future__ import annotations

import contextlib
import posixpath
import sys
from typing import NamedTuple

from tests.sim.cluster.engine import slot_of
from tests.sim.decisions.project import at_request

FIRST_WRITE = "-- the first write"
WRITES = r"(POST|DELETE) \S*/(services/(?!fit)|secrets/|configs/|(rollback|release)(?!.*dryRun=(1|true)))"


class Fact(NamedTuple):
    """`word`: what a command must say if the fact changes."""

    subject: str
    word: str
    service: str = ""


def facts_of(swarm) -> dict[Fact, object]:
    facts: dict[Fact, object] = {}
    gateway = swarm.hosts["h1"].kernel.gateway
    for address, route in gateway.routes.items() if gateway is not None else ():
        facts[Fact("route", address)] = bool(route.logins)
    for host in swarm.hosts.values():
        for container_id, run in host.engine.runs.items():
            service = slot_of(run).partition(".")[0].removeprefix("shop_")
            if service in ("web", "worker", "db"):
                facts |= _facts_of_container(service, host.engine.get(container_id))
                replicas = Fact("replicas", "replica", service)
                facts[replicas] = facts.get(replicas, 0) + 1
    return facts


def _facts_of_container(service: str, container) -> dict[Fact, object]:
    config = container.config
    facts: dict[Fact, object] = {Fact("image", "image", service): container.image_id}
    for name, _, value in (line.partition("=") for line in config.env):
        if name != "HOSTNAME":
            facts[Fact("variable", name, service)] = value
    for file in config.files:
        fact = (
            Fact("files", "./site", service) if file.is_archive else Fact("key", posixpath.basename(file.path), service)
        )
        facts[fact] = file.content
    for mount in config.mounts:
        facts[Fact("mount", mount.target, service)] = mount.source
    return facts


def unnamed_changes(before: dict[Fact, object], after: dict[Fact, object], printed: str) -> list[str]:
    """A service that comes or goes needs only its name."""
    said = printed.partition(FIRST_WRITE)[0]
    lasting = {"", *({fact.service for fact in before} & {fact.service for fact in after})}
    unnamed = []
    for fact in sorted(before.keys() | after.keys()):
        word = fact.word if fact.service in lasting else fact.service
        if before.get(fact) != after.get(fact) and word not in said:
            unnamed.append(f"{fact.subject}: {word} has changed without a word")
    return unnamed


@contextlib.contextmanager
def marking_the_first_write():
    with at_request(WRITES, lambda: print(FIRST_WRITE, file=sys.stderr)):
        yield
