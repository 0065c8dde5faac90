"""`stack build` and `stack run`: they use the next release, and leave the services as they are.

For example, `stack run web rake db:migrate` runs a migration with the new image and variables while the old release
still serves.
"""

from __future__ import annotations

import copy
import secrets
import sys
from collections.abc import Sequence
from contextlib import redirect_stdout

import click

from shoal.cli.deployments.effects.consent import Consent
from shoal.cli.deployments.plan import Plan, make_plan
from shoal.cli.deployments.policy import STACK_DEPLOY
from shoal.cli.deployments.reading import Request, read_draft
from shoal.cli.deployments.uploading import build_and_upload
from shoal.cli.effects import print_effects
from shoal.cli.services.one_off import one_off_request, run_one_off
from shoal.cli.session import connect
from shoal.cli.stacks.build_ignored import decided_builds
from shoal.cli.stacks.build_images import build_images
from shoal.cli.stacks.files import load_project, read_project
from shoal.cli.stacks.git.checkout import Checkout
from shoal.cli.stacks.image_choices import warn_of_replaced_images
from shoal.cli.stacks.options import LoginSending, project_selection, stack_options
from shoal.cli.stacks.project_files.uploads import deployed_files, shown
from shoal.cli.stacks.state import read_live_release
from shoal.cli.stacks.stored_env_file import announce_stored
from shoal.cli.stacks.stored_variables import stored_variables
from shoal.compose.builds import image_builds, with_bases
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.plan import CREATE, PlannedChange
from shoal.errors import InvalidArgument
from shoal.language.stack_labels import IMAGE_LABEL, RUN_COPY_LABEL
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.model.base import replace
from shoal.model.containers.project_files import (
    sent_files,
)
from shoal.model.stacks.effects import caution


def build_stack(given: Json, stack: str, services: Sequence[str]) -> None:
    project = load_project(*project_selection(given), name=stack, stored=stored_variables(stack))
    announce_stored(project)
    print_effects(project.advice)
    builds = {build.service: build for build in image_builds(project, stack)}
    for service in services:
        if service not in builds:
            raise InvalidArgument(
                f"the files have no active service {service} with a build section: check its name and --profile"
            )
    if not builds:
        click.echo("No service has a build section.")
    options = [option for option, key in (("--no-cache", "no_cache"), ("--pull", "pull")) if given[key]]
    chosen = with_bases(list(builds.values()), services or builds)
    chosen = decided_builds(project, chosen, read_live_release(connect(), stack))
    warn_of_replaced_images(connect(), project, chosen)
    build_images(connect(), (replace(build, arguments=(*options, *build.arguments)) for build in chosen))


def run_from_files(given: Json, stack: str, service: str, words: tuple[str, ...]) -> None:
    body, name = one_off_request(words, given), scoped_name(stack, service)
    stored = stored_variables(stack)
    # as with `docker compose run`, naming a service activates its profile
    project = read_project(given, stored)
    profiles = (*project.profiles, *project.inactive_services.get(service, ()))
    options = stack_options({**given, "profile": profiles, "prune": False}, STACK_DEPLOY.building, LoginSending.NEEDED)
    # standard output is the command's, which may be a dump
    with redirect_stdout(sys.stderr):
        consent = Consent({}, stack, is_dry_run=True)
        request = Request(
            options, STACK_DEPLOY, stack, consent, is_stack_named=True, stored=stored, changes_services=False
        )
        draft = read_draft(request)
        build_and_upload(draft)
        plan = make_plan(draft, Checkout())
        if name not in plan.specs:
            raise InvalidArgument(f"the files have no service {service}: check its name")
        if obstacles := plan.refusals():
            raise InvalidArgument("\n".join(["nothing was run, since the release would be refused:", *obstacles]))
        consent.report.show(draft.as_shown(draft.current.effects))
        spec = plan.specs[name]
        plan.logins.announce()
        _provide_objects(plan, spec)
        spec = _with_new_data(plan, spec)
        if not draft.current.by_kind["service"]:
            # the project may be live under another name, and a dump of empty volumes would succeed
            consequence = f"its volumes may be empty, and what {service} depends on isn't running"
            print_effects([caution(f"the stack {stack} isn't deployed, so {consequence}")])
    headers = plan.logins.headers(spec["Labels"][IMAGE_LABEL])
    body |= {"Spec": spec, "WithVolumes": True}
    # only a deployment may begin to write to a folder that exists
    created = [path for path, _ in plan.findings.folders if path in draft.desired.filled_paths]
    body |= {"Folders": draft.desired.relative_folders, "Filled": created}
    run_one_off(draft.current.client, f"/shoal/stacks/{stack}/run", body, headers)


def _provide_objects(plan: Plan, spec: ReadOnlyJson) -> None:
    """Create the networks, secrets and configs that are new. Changing one would restart the services that use it."""
    draft = plan.draft
    needed = [change for change in plan.changes if _is_needed(change, spec)]
    bodies = {"network": draft.desired.networks, "secret": draft.desired.secrets, "config": draft.desired.configs}
    for change in needed:
        if change.action == CREATE:
            click.echo(f"Creating {change.kind} {change.name}")
            draft.current.client.post(f"/{change.kind}s/create", bodies[change.kind][change.name])
    for files in sent_files(spec["TaskTemplate"]["ContainerSpec"].get("Labels") or {}).values():
        is_shared = not files.is_mounted and draft.current.by_kind["service"]
        if is_shared and files not in deployed_files(draft.current, files.name):
            print_effects([caution(f"the command gets {shown(files.name)} as it is before the release")])


def _with_new_data(plan: Plan, spec: ReadOnlyJson) -> ReadOnlyJson:
    """Return the spec with a copy in place of each changed secret or config. The leader removes unused copies."""
    draft, spec = plan.draft, copy.deepcopy(spec)
    bodies = {"secret": draft.desired.secrets, "config": draft.desired.configs}
    for change in plan.changes:
        if not change.has_new_data or not _is_needed(change, spec):
            continue
        click.echo(f"Creating a copy of {change.kind} {change.name} with its new data, for this command only")
        # a token may only create names that begin with its stack's
        name = f"{draft.desired.name[:50]}_run-{secrets.token_hex(4)}"
        body = bodies[change.kind][change.name]
        labels = {**body["Labels"], RUN_COPY_LABEL: change.name}
        draft.current.client.post(f"/{change.kind}s/create", {**body, "Name": name, "Labels": labels})
        for reference in _references_to(change, spec):
            reference[f"{change.kind.capitalize()}Name"] = name
    return spec


def _is_needed(change: PlannedChange, spec: ReadOnlyJson) -> bool:
    if change.kind == "network":
        return any(network["Target"] == change.name for network in spec["TaskTemplate"]["Networks"])
    return bool(_references_to(change, spec))


def _references_to(change: PlannedChange, spec: ReadOnlyJson) -> list[Json]:
    word = change.kind.capitalize()
    references = spec["TaskTemplate"]["ContainerSpec"].get(f"{word}s", ())
    return [reference for reference in references if reference[f"{word}Name"] == change.name]
