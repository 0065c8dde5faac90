"""Chooses the services that a deployment removes."""

from __future__ import annotations

from shoal.cli.deployments.policy import DeploymentPolicy
from shoal.cli.stacks.state import CurrentStack
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.converting.pre_start import steps_of
from shoal.compose.loading.project import Project
from shoal.compose.loading.selection import is_switched_on
from shoal.compose.stack import Stack
from shoal.errors import InvalidArgument
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, hint

ORPHANS_VARIABLE = "COMPOSE_REMOVE_ORPHANS"


def services_to_prune(
    project: Project, stack: Stack, current: CurrentStack, flag: bool | None, policy: DeploymentPolicy
) -> list[str]:
    """As with Compose, a service that only lacks its profile is no orphan. Raises InvalidArgument."""
    if flag is None and project.variables.get(ORPHANS_VARIABLE):
        flag = is_switched_on(project.variables, ORPHANS_VARIABLE)
    present = current.by_kind["service"]
    inactive = {scoped_name(stack.name, name) for name in project.inactive_services}
    steps = steps_of(present, {*stack.services, *inactive})
    orphans = [name for name in present if name not in stack.services and name not in steps]
    removable = [name for name in orphans if name not in inactive]
    released = _released_services(current.live) if flag is None and policy.follows_files else set()
    removed = [name for name in removable if flag or name in released]
    if (removed or (flag and orphans)) and not stack.services:
        raise InvalidArgument(
            f"the files have no active service, so --prune would remove all of {stack.name}; "
            f"to remove the stack, use `shoal stack rm {stack.name}`"
        )
    if left := [name for name in removable if name not in removed]:
        text = f"not in the files, but left as they are: {', '.join(left)}; --prune removes such services"
        current.effects.append(hint(text))
    for name in sorted(inactive.intersection(orphans)) if flag else ():
        text = f"Keeping service {name}, whose profile is inactive; `shoal service rm {name}` removes it"
        current.effects.append(Effect(text=text))
    return removed


def _released_services(live: LiveRelease) -> set[str]:
    """A deployment that has failed, or was cut short, leaves its removals to the next one."""
    return {name for release in (live, *live.partly_live) for name in (*release.members, *release.to_prune)}
