"""Finds out whether a service must be forced to take a new build. Since Shoal 0.8, the leader sees that by itself."""

from __future__ import annotations

from contextlib import suppress

from shoal.cli.session import filter_query
from shoal.cli.stacks.state import CurrentStack
from shoal.client.connection import RemoteError


def needs_force(current: CurrentStack, name: str, image: str, *, is_renewed: bool) -> bool:
    """The name has a registry and no digest, so the spec doesn't show that its image has changed."""
    with suppress(RemoteError):
        if "DigestAtBuild" in current.client.get(f"/shoal/distribution/{image}/sources"):
            return False
    return _runs_other_image(current, name, image, if_unknown=is_renewed)


def _runs_other_image(current: CurrentStack, name: str, image: str, *, if_unknown: bool) -> bool:
    """Whether a service's newest task has another image than the tag. A task that runs counts first."""
    client, service = current.client, current.by_kind["service"][name]
    tasks = client.get("/tasks", filter_query((f"service={service['ID']}",)))
    started = sorted(
        (task for task in tasks if "ContainerStatus" in task["Status"]),
        key=lambda task: (task["Status"]["State"] == "running", task["CreatedAt"]),
    )
    for task in reversed(started):
        # its node may be down
        with suppress(RemoteError):
            return bool(
                client.get(f"/containers/{task['ID']}/json")["Image"] != client.get(f"/images/{image}/json")["Id"]
            )
    return if_unknown
