"""The first step of a deployment: reads the files, and adapts them to the swarm. It builds and sends nothing."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, NoReturn

import click

from shoal.cli.deployments.effects.consent import Consent, has_person, says_yes
from shoal.cli.deployments.effects.own_checks import with_own_checks
from shoal.cli.deployments.policy import DeploymentPolicy
from shoal.cli.session import connect
from shoal.cli.stacks.build_ignored import without_ignored_files
from shoal.cli.stacks.check import StackCheckResult, check_with_swarm
from shoal.cli.stacks.files import load_stack
from shoal.cli.stacks.image_choices import ImageChoices, choose_images, read_image_wishes
from shoal.cli.stacks.losses.comparison import ReleaseComparison, deployed_mount_names
from shoal.cli.stacks.losses.outcome import ComparisonOutcome, compare_release
from shoal.cli.stacks.options import StackOptions
from shoal.cli.stacks.project_files.checkouts_on_nodes import exposed_file_obstacles
from shoal.cli.stacks.project_files.deliveries import decide_deliveries
from shoal.cli.stacks.project_files.left_out import announce_left_out, left_out_obstacles, left_out_of_mounts
from shoal.cli.stacks.project_files.private_files import private_file_remarks
from shoal.cli.stacks.project_files.read_only import with_project_files
from shoal.cli.stacks.project_files.uploads import MountContent, Upload
from shoal.cli.stacks.project_files.writable import WritableMounts
from shoal.cli.stacks.recipes import recipe_builds, recipe_obstacles
from shoal.cli.stacks.relative_folders import with_stack_folders
from shoal.cli.stacks.secret_commands import with_command_outputs
from shoal.cli.stacks.state import CurrentStack
from shoal.cli.stacks.stored_env_file import announce_stored
from shoal.cli.stacks.validation import raise_file_errors, split_invalid
from shoal.cli.stacks.warnings import is_new, print_warning_lines
from shoal.compose.builds import ImageBuild
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.converting.pre_start import dropped_steps, steps_of
from shoal.compose.loading.project import Project
from shoal.compose.loading.selection import is_switched_on
from shoal.compose.problems import Problems
from shoal.compose.pull_policies import Building
from shoal.compose.stack import Stack, with_deployed_values
from shoal.errors import InvalidArgument, ShoalError
from shoal.model.base import replace
from shoal.model.deployments import LiveRelease, Remark
from shoal.model.stacks.effects import Effect
from shoal.model.variables import StoredVariables

RESOLVES = ("always", "changed", "never")


class Request(NamedTuple):
    """What a command asks for. `stored`: the stack's variables, if the swarm has any.

    A command that doesn't change services needs consent only to overwrite a node's version of a file.
    """

    options: StackOptions
    policy: DeploymentPolicy
    stack: str
    consent: Consent
    is_stack_named: bool = False
    stored: StoredVariables | None = None
    changes_services: bool = True
    is_dry_run: bool = False


def _check_options(options: StackOptions) -> None:
    if options.resolve_image and options.resolve_image not in RESOLVES:
        raise InvalidArgument(f'--resolve-image "{options.resolve_image}": use {", ".join(RESOLVES)}')


class Draft(NamedTuple):
    """A stack as it would be deployed, before anything is built or sent.

    `removed`: the services to prune. `mount_obstacles`: they keep files from being sent.
    """

    request: Request
    project: Project
    desired: Stack
    current: CurrentStack
    findings: StackCheckResult
    images: ImageChoices
    builds: Sequence[ImageBuild]
    removed: list[str]
    writable: WritableMounts
    uploads: Sequence[Upload]
    mounts: Mapping[str, MountContent]
    mount_obstacles: Sequence[Remark]
    comparison: ComparisonOutcome = ComparisonOutcome(None)

    @property
    def checkout_effects(self) -> list[Effect]:
        """The effects that the leader can't find."""
        losses = self.comparison.losses if self.request.changes_services else ()
        return [*dict.fromkeys(losses), *self.writable.conflicts]

    @property
    def lasting_warnings(self) -> list[str]:
        """The warnings about what the files say and the swarm's advice, which only the first deployment prints."""
        return [*self.desired.warnings, *(remark.sentence for remark in self.findings.warnings if remark.is_advice)]

    @property
    def is_refused(self) -> bool:
        """Whether these effects already refuse a script."""
        return bool(self.request.consent.refusals(self.checkout_effects))


def read_draft(request: Request) -> Draft:
    """Raises InvalidArgument with all errors of the files."""
    _check_options(request.options)
    draft = _adapted_to_swarm(request)
    if request.policy.undoes_failure:
        _check_has_services(draft)
    comparison = _compare_with_live_release(draft, request)
    selection, current = request.options.selection, draft.current
    comparison = with_own_checks(comparison, selection, draft.project, draft.desired, current, current.live)
    draft = draft._replace(comparison=comparison)
    if draft.is_refused:
        _assume_new_images(draft)
    return draft


def _check_has_services(draft: Draft) -> None:
    """A stack without services has no deployments, so there would be no verdict to wait for."""
    if draft.desired.services or draft.current.by_kind["service"]:
        return
    profiles = sorted({profile for of_service in draft.project.inactive_services.values() for profile in of_service})
    if not profiles:
        raise InvalidArgument("services: the project has none; add one")
    raise InvalidArgument(
        f"no service is active: use --profile or COMPOSE_PROFILES to choose from {', '.join(profiles)}"
    )


def _adapted_to_swarm(request: Request) -> Draft:
    options, name, problems = request.options, request.stack, Problems()
    builds_named_images = options.building in (Building.USUAL, Building.EVERYTHING)
    project, desired = load_stack(name, *options.selection, problems, builds=builds_named_images, stored=request.stored)
    shows_all_warnings = request.is_dry_run or bool(problems.messages)
    if shows_all_warnings:
        print_warning_lines(desired.warnings)
    _announce_files(project, options)
    desired, invalid = split_invalid(_with_secret_values(desired, options, problems))
    wishes = read_image_wishes(project, desired, options.building, problems)
    try:
        current = CurrentStack(connect(), desired)
        if not shows_all_warnings:
            print_warning_lines(warning for warning in desired.warnings if is_new(warning, current.live))
        images = choose_images(current, project, desired, wishes, problems)
        own_builds, left_out = without_ignored_files(project, desired.file_choices, images.builds, current.live)
        builds = (*own_builds, *recipe_builds(current.client, project, renews=options.renews_recipes))
        current.built = images.local_images | {build.image for build in builds}
        current.obstacles += recipe_obstacles(project, desired, current)
        removed = _services_to_prune(project, desired, current, options.prunes)
        removed += dropped_steps(current.by_kind["service"], desired.services)
        # relative mounts become copies, or get the paths that the stack has on its nodes
        deliveries = decide_deliveries(project, desired, current, needs_consent=request.changes_services)
        desired, uploads, copies = with_project_files(project, desired, current, deliveries)
        desired = with_stack_folders(current.client, project, desired, deliveries)
        desired, findings = check_with_swarm(current.client, desired, removed)
        current.run_again = [name for name, reason in findings.completed_runs.items() if reason]
        # only now is it known which folders are new, and so may be filled without asking
        new_folders = [path for path, _ in findings.folders]
        writable = WritableMounts(project, desired, current, new_folders)
        desired = replace(desired, filled_paths=tuple(writable.filled))
        exposed = exposed_file_obstacles(project, desired, current)
    except ShoalError:
        # an error in the files may be the cause, so it comes first
        raise_file_errors(problems, desired, invalid)
        raise
    findings = findings._replace(obstacles=[*invalid, *current.obstacles, *findings.obstacles])
    if invalid and not problems.messages and request.is_dry_run:
        fail_plan(map(desired.places.describe, findings.obstacles))
    if invalid or problems.messages:
        raise_file_errors(problems, desired, findings.obstacles)
    uploads, mounts = [*uploads, *writable.uploads], copies | writable.contents
    deployed_mounts = deployed_mount_names(current, current.by_kind["service"])
    undecided, warnings = private_file_remarks(mounts, deployed_mounts, current.live)
    left_out += left_out_of_mounts(project, copies, deployed_mounts, current.live)
    announce_left_out(left_out)
    findings = findings._replace(warnings=[*findings.warnings, *warnings])
    obstacles = [*writable.obstacles, *undecided, *exposed, *left_out_obstacles(left_out)]
    return Draft(
        request, project, desired, current, findings, images, builds, removed, writable, uploads, mounts, obstacles
    )


def _announce_files(project: Project, options: StackOptions) -> None:
    announce_stored(project)
    if len(project.files) > len(options.selection.compose_files):
        click.echo(f"Reading {', '.join(project.files)}")


def _with_secret_values(stack: Stack, options: StackOptions, problems: Problems) -> Stack:
    if options.allows_commands is None or problems.messages:
        return with_deployed_values(stack)
    return with_command_outputs(stack, says_yes if has_person() else None, is_allowed=options.allows_commands)


def _compare_with_live_release(draft: Draft, request: Request) -> ComparisonOutcome:
    selection = request.options.selection

    def compare_with(release: LiveRelease) -> ReleaseComparison:
        return ReleaseComparison(
            selection, draft.project, draft.desired, draft.current, release, draft.mounts, draft.builds, draft.removed
        )

    return compare_release(draft.current.live, compare_with, is_stack_named=request.is_stack_named)


def _assume_new_images(draft: Draft) -> None:
    """Nothing is built from a refused checkout. The list of losses must still have what new images would cost."""
    rebuilt = [scoped_name(draft.desired.name, build.service) for build in draft.builds]
    draft.current.run_again = [*draft.current.run_again, *rebuilt]


def _services_to_prune(project: Project, stack: Stack, current: CurrentStack, wanted: bool | None) -> list[str]:
    """Return the services to remove. As with Compose, one that only lacks its profile is no orphan."""
    prunes = is_switched_on(project.variables, "COMPOSE_REMOVE_ORPHANS") if wanted is None else wanted
    inactive = {scoped_name(stack.name, name) for name in project.inactive_services}
    steps = steps_of(current.by_kind["service"], {*stack.services, *inactive})
    orphans = [name for name in current.by_kind["service"] if name not in stack.services and name not in steps]
    removable = [name for name in orphans if name not in inactive]
    if not prunes:
        if removable:
            warning = f"not in the files, but left as they are: {', '.join(removable)}; --prune removes such services"
            click.echo(f"warning: {warning}", err=True)
        return []
    if orphans and not stack.services:
        raise InvalidArgument(
            f"the files have no active service, so --prune would remove all of {stack.name}; "
            f"to remove the stack, use `shoal stack rm {stack.name}`"
        )
    for name in sorted(inactive.intersection(orphans)):
        click.echo(f"Keeping service {name}, whose profile is inactive; `shoal service rm {name}` removes it")
    return removable


def fail_plan(lines: Iterable[str]) -> NoReturn:
    for line in lines:
        click.echo(f"! {line}")
    click.echo("The stack cannot be deployed like this.")
    raise SystemExit(1)
