"""What the swarm knows about a service of Shoal's deployments, beyond its spec.

None of it is in the spec, because a change there would show in every stack that is deployed already.
"""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Struct
from shoal.model.specs import ServiceSpec


class ServiceKind(StrEnum):
    """Whether a service's tasks are meant to end; see core/services/kinds.py."""

    SERVER = "server"
    ONE_SHOT = "one-shot"
    SCHEDULED = "scheduled"
    # its file allows an exit with 0, and it has yet to serve or to finish
    UNDECIDED = "undecided"


class Declaration(Struct):
    """What a deployment says about a service."""

    # it has no restart policy, `deploy`, ports or health check, so an exit with 0 means that it has finished
    may_finish: bool = False
    # another service waits for it to complete
    is_awaited: bool = False
    # the TCP ports of `expose`, or else those that the project's Dockerfile exposes
    exposed_ports: tuple[int, ...] = ()
    are_ports_of_image: bool = False
    # Shoal has created it, or `shoal deploy` has written it, so the safe defaults hold for every update
    is_always_guarded: bool = False
    # the context and the Dockerfile from which its stack builds its image; empty if it doesn't
    build: str = ""


class DeployedService(Struct):
    declaration: Declaration = Declaration()
    kind: ServiceKind = ServiceKind.UNDECIDED
    # the longest time for which a task was seen to keep running; 0: it has never served
    served_ns: int = 0
    # a task has outlasted that time and then exited with 0
    has_finished: bool = False
    # a task has opened a port
    has_listened: bool = False
    # it has taken a route or a port of a pruned server, and so must work as that one did, from its first release on
    is_successor: bool = False
    # nothing relies on its stopping first
    may_start_first: bool = False
    # its image has exposed ports since its first release, so these may decide the order of its updates
    began_with_image_ports: bool = False
    # unused, but stored services have it
    knows_of_outage: bool = False


class ManualChange(Struct):
    """When a person last changed a service without a deployment of Shoal; see core/deployments/manual_changes.py."""

    at_ns: int
    # when such a change last replaced its tasks; 0: never
    release_at_ns: int = 0
    # what it had when its stack's last deployment ended; None if only the data of secrets or configs has changed
    deployed_spec: ServiceSpec | None = None


class Withdrawn(Struct):
    """What the undo or rollback of its stack has taken from a service, although tags and secrets still mean it."""

    # digests
    images: tuple[str, ...] = ()
    # the `tagged_at_ns` of those that a deployment has built. Building the same image again makes it a new release
    builds_tagged_at_ns: tuple[int, ...] = ()
    # versions of data, by the ids of secrets and configs
    payloads: dict[str, int] = {}
    # It runs once, so it has kept the spec of the withdrawn release. Nothing of the earlier release waits for it.
    is_own_release: bool = False
    # a registry's image, with its tag and digest
    pulled_image: str = ""
