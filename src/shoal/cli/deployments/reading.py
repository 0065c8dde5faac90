"""The first step of a deployment: reads the files, and adapts them to the swarm. It builds and sends nothing."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, NoReturn

import click

from shoal.cli.deployments.effects.consent import Consent, has_person, says_yes
from shoal.cli.deployments.effects.own_checks import with_own_checks
from shoal.cli.deployments.policy import DeploymentPolicy
from shoal.cli.deployments.pruning import services_to_prune
from shoal.cli.effects import refusal_lines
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
from shoal.cli.stacks.project_files.left_out import left_out_effects, left_out_of_mounts
from shoal.cli.stacks.project_files.private_files import private_file_effects
from shoal.cli.stacks.project_files.read_only import with_project_files
from shoal.cli.stacks.project_files.uploads import MountContent, Upload
from shoal.cli.stacks.project_files.writable import WritableMounts
from shoal.cli.stacks.recipes import recipe_builds, recipe_obstacles
from shoal.cli.stacks.relative_folders import with_stack_folders
from shoal.cli.stacks.secret_commands import with_command_outputs
from shoal.cli.stacks.state import CurrentStack
from shoal.cli.stacks.stored_env_file import announce_stored
from shoal.cli.stacks.validation import raise_file_errors, split_invalid
from shoal.compose.builds import ImageBuild
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.converting.pre_start import dropped_steps
from shoal.compose.loading.project import Project
from shoal.compose.problems import Problems
from shoal.compose.pull_policies import Building
from shoal.compose.stack import Stack, with_deployed_values
from shoal.core.effects.harm import at_level
from shoal.core.effects.keys import salt_of, salted
from shoal.errors import InvalidArgument, ShoalError
from shoal.model.base import replace
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, Level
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
    mount_obstacles: Sequence[Effect]
    comparison: ComparisonOutcome = ComparisonOutcome(None)

    @property
    def checkout_effects(self) -> list[Effect]:
        """The effects that the leader can't find."""
        losses = self.comparison.losses if self.request.changes_services else ()
        return self.as_shown([*dict.fromkeys(losses), *self.writable.conflicts])

    def as_shown(self, effects: Iterable[Effect]) -> list[Effect]:
        """Return effects with their places in the files, and with the keys that hold for the live release."""
        return salted(map(self.desired.places.placed, effects), self.desired.name, salt_of(self.current.live))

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
    # a build may fail for these very reasons
    request.consent.report.show(draft.as_shown(current.effects))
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
    report = request.consent.report
    shows_all_advice = request.is_dry_run or bool(problems.messages)
    if shows_all_advice:
        report.show(desired.advice)
    _announce_files(project, options)
    desired, invalid = split_invalid(_with_secret_values(desired, options, problems))
    wishes = read_image_wishes(project, desired, options.building, problems)
    try:
        current = CurrentStack(connect(), desired)
        report.earlier_keys = () if shows_all_advice else current.live.shown_keys
        report.show(desired.advice)
        images = choose_images(current, project, desired, wishes, problems)
        own_builds, left_out = without_ignored_files(project, desired.file_choices, images.builds, current.live)
        builds = (*own_builds, *recipe_builds(current.client, project, renews=options.renews_recipes))
        current.built = images.local_images | {build.image for build in builds}
        current.obstacles += recipe_obstacles(project, desired, current)
        removed = services_to_prune(project, desired, current, options.prunes, request.policy)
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
        fail_plan(refusal_lines([desired.places.placed(each) for each in findings.obstacles]))
    if invalid or problems.messages:
        raise_file_errors(problems, desired, findings.obstacles)
    uploads, mounts = [*uploads, *writable.uploads], copies | writable.contents
    deployed_mounts = deployed_mount_names(current, current.by_kind["service"])
    left_out += left_out_of_mounts(project, copies, deployed_mounts, current.live)
    of_files = [*writable.effects, *private_file_effects(mounts, deployed_mounts, current.live), *exposed]
    of_files += left_out_effects(left_out)
    obstacles = at_level(Level.REFUSAL, of_files)
    current.effects += [effect for effect in of_files if effect not in obstacles]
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


def fail_plan(lines: Iterable[str]) -> NoReturn:
    for line in lines:
        click.echo(f"! {line}")
    click.echo("The stack cannot be deployed like this.")
    raise SystemExit(1)
