"""What a deployment does for recipes: it builds their images once, and refuses files that would hide their data.

For example, `compose.yaml` has a plain `db`, and a second file turns it into the recipe for PostgreSQL. A deployment
that forgets the second file would put an empty database in its place.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cli.stacks.image_sources import sources_of
from shoal.cli.stacks.state import CurrentStack
from shoal.client.connection import Client
from shoal.compose.builds import ImageBuild
from shoal.compose.loading.project import Project
from shoal.compose.object_names import declared_name
from shoal.compose.recipes.postgres import BUILD_KEY, CHECK, LEFT_OUT_LABEL
from shoal.compose.stack import Stack
from shoal.core.settings.service import QUORUM
from shoal.language.stack_labels import RECIPE_LABEL, RECIPE_MEMBER
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.stacks.effects import Effect, obstacle
from shoal.recipes import postgres


def role_of(spec: ReadOnlyJson) -> str:
    return str((spec.get("Labels") or {}).get(RECIPE_LABEL, ""))


def recipe_builds(client: Client, project: Project, *, renews: bool) -> Iterator[ImageBuild]:
    """A new image restarts the database, so neither `--build` nor a later `shoal` makes one."""
    for name, service in (project.values.get("services") or {}).items():
        if not isinstance(service, dict) or "image" not in service:
            continue
        build = service.get(BUILD_KEY)
        if isinstance(build, dict) and (renews or not _is_in_swarm(client, service["image"])):
            arguments = ["--tag", service["image"], "--build-arg", f"PACKAGES={build.get('packages', '')}"]
            if renews:
                arguments += ["--pull", "--no-cache"]
            yield ImageBuild(service=name, image=service["image"], arguments=(*arguments, postgres.__path__[0]))


def _is_in_swarm(client: Client, image: str) -> bool:
    found = sources_of(client, [image])[image]
    return found.built or found.loaded or bool(found.pulled_digest)


def recipe_obstacles(project: Project, stack: Stack, current: CurrentStack) -> Iterator[Effect]:
    for name, spec in stack.services.items():
        present = current.by_kind["service"].get(name, {}).get("Spec", {})
        if role_of(present) == RECIPE_MEMBER:
            text = _obstacle_to_change(current.client, present, spec)
        elif role_of(spec) == RECIPE_MEMBER:
            text = _left_out_data(project, stack, current, name)
        else:
            continue
        if text:
            yield obstacle(object_kind="service", name=name, text=text)


def _obstacle_to_change(client: Client, present: ReadOnlyJson, desired: ReadOnlyJson) -> str:
    """Return why a running recipe must not become a plain service, or go from three members to one; or nothing."""
    if role_of(desired) != RECIPE_MEMBER:
        return (
            "it runs a recipe, and these files would put other data in its place; add the file with its provider or, "
            f"to leave the recipe's data behind, first run `shoal service rm {desired['Name']}`"
        )
    if QUORUM.of(present["Labels"]) and not QUORUM.of(desired["Labels"]):
        tasks = client.get("/tasks", {"filters": {"service": [desired["Name"]]}})
        # after a deployment that its check has refused, the further members have never started
        has_others = any(task["Slot"] > 1 and task.get("NodeID") for task in tasks)
        # after a failed way to three, they have never become ready; the check knows whether it is really so
        ready = {task["Slot"] for task in tasks if task["Status"]["State"] == task["DesiredState"] == "running"}
        if has_others and ready != {1}:
            return "it has three members, and the first may lack the latest rows; write members: 3"
    return ""


def _left_out_data(project: Project, stack: Stack, current: CurrentStack, name: str) -> str:
    """Return why a new recipe must not start empty: the plain service that it replaces may have data."""
    source = stack.services.get(f"{name}-{CHECK}", {}).get("Labels", {}).get(LEFT_OUT_LABEL)
    if source is None:
        return ""
    remedy = "to keep its data, add the option import: volume; to start empty,"
    if name in current.by_kind["service"]:
        return f"the recipe would replace this service by an empty database; {remedy} remove the service first"
    if not source:
        return ""
    volume = declared_name(stack.name, "volume", source, (project.values.get("volumes") or {}).get(source))
    existing = {listed_volume["Name"] for listed_volume in current.client.get("/shoal/volumes")}
    # nodes don't list their folders
    may_have_data = volume in existing or source.startswith("/")
    if may_have_data and f"{name}-1" not in existing:
        return (
            f"the recipe doesn't use {source}; {remedy} or from the archive, write volumes: !reset [] beside provider"
        )
    return ""
