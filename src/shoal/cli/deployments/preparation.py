"""Everything that comes before a deployment's first write. `prepare_deployment` lists the steps.

A plan takes the same steps as a deployment, except that it builds no images and sends no files.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

import click

from shoal.cli.deployments.effects.consent import Consent, has_person, says_yes
from shoal.cli.deployments.effects.output import print_summary
from shoal.cli.deployments.effects.own_checks import with_own_checks
from shoal.cli.deployments.plan import plan_deploy
from shoal.cli.deployments.ports import opened_ports
from shoal.cli.deployments.recording import Account, Recording
from shoal.cli.deployments.writing import apply_changes
from shoal.cli.session import connect
from shoal.cli.stacks.build_images import build_images
from shoal.cli.stacks.check import StackCheckResult, check_with_swarm
from shoal.cli.stacks.files import load_stack
from shoal.cli.stacks.image_choices import ImageChoices, choose_images
from shoal.cli.stacks.losses.comparison import ReleaseComparison, deployed_mount_names, read_live_release
from shoal.cli.stacks.losses.outcome import ComparisonOutcome, compare_release
from shoal.cli.stacks.options import StackOptions
from shoal.cli.stacks.project_files.deliveries import decide_deliveries
from shoal.cli.stacks.project_files.private_files import private_file_remarks
from shoal.cli.stacks.project_files.read_only import with_project_files
from shoal.cli.stacks.project_files.uploads import MountContent, Upload, send_files
from shoal.cli.stacks.project_files.writable import WritableMounts
from shoal.cli.stacks.recipes import recipe_builds, recipe_obstacles
from shoal.cli.stacks.relative_folders import with_stack_folders
from shoal.cli.stacks.secret_commands import with_command_outputs
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.cli.stacks.state import CurrentStack
from shoal.cli.stacks.stored_env_file import announce_stored
from shoal.cli.stacks.validation import raise_file_errors, split_invalid
from shoal.cli.windows import local_path
from shoal.client.connection import Client
from shoal.compose.builds import ImageBuild
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.converting.pre_start import dropped_steps, steps_of
from shoal.compose.loading.project import Project
from shoal.compose.loading.selection import is_switched_on
from shoal.compose.plan import KEEP, PlannedChange
from shoal.compose.problems import Problems, without_repeats
from shoal.compose.pull_policies import Building
from shoal.compose.stack import Stack, with_deployed_values
from shoal.core.effects.wording import lines_to_store, summary_lines
from shoal.errors import InvalidArgument, ShoalError
from shoal.model.base import replace
from shoal.model.deployments import LiveRelease, Remark
from shoal.model.stacks.effects import Effect
from shoal.model.variables import StoredVariables

RESOLVES = ("always", "changed", "never")
QUESTION, NOT_DEPLOYED = "Deploy anyway?", "nothing was deployed"


class Request(NamedTuple):
    """What a command asks for. `stored`: the stack's variables, if the swarm has any.

    A command that doesn't change services needs consent only to overwrite a node's version of a file.
    """

    options: StackOptions
    stack: str
    consent: Consent
    is_stack_named: bool = False
    stored: StoredVariables | None = None
    needs_services: bool = False
    changes_services: bool = True


class PreparedDeployment(NamedTuple):
    """A stack as the files and the swarm have it, the specs to send, the changes, and the credentials for nodes."""

    desired: Stack
    current: CurrentStack
    specs: Mapping[str, Mapping[str, Any]]
    changes: list[PlannedChange]
    findings: StackCheckResult
    logins: SentLogins
    project: Project
    comparison: ComparisonOutcome
    effects: Sequence[Effect]
    consent: Consent

    def refusals(self) -> list[str]:
        """Return the lines that say why nothing may be deployed."""
        return [*self.lines(self.findings.obstacles), *self.consent.refusals(self.effects)]

    def announce(self) -> None:
        """Print the effects and the warnings. Raises InvalidArgument if there are obstacles, or there is no consent."""
        self.warn(self.findings.warnings)
        if refusals := self.refusals():
            raise InvalidArgument("\n".join([f"{NOT_DEPLOYED}:", *refusals]))
        print_summary(self.desired.name, self.effects)
        self.consent.obtain(self.effects, QUESTION, NOT_DEPLOYED)
        self.logins.announce()
        # nodes may be added or labelled later, so these tasks just wait
        self.warn(self.findings.shortages)
        for path, where in self.findings.folders:
            click.echo(f"Creating {self.kind_of(path)} {path} on {where}")
        for notice in self.findings.notices:
            click.echo(notice)

    def kind_of(self, path: str) -> str:
        """Say what a node creates at a path. That may be where a colleague's checkout has it, and not this one."""
        name = next((name for name, stored in self.desired.relative_folders.items() if stored == path), path)
        return "file" if Path(local_path(posixpath.join(self.project.directory, name))).is_file() else "folder"

    def write(self, recording: Recording) -> None:
        services = (change.name for change in self.changes if change.kind == "service")
        written = [name for name in services if name not in self.current.unchanged_at]
        # otherwise, the next deployment would be told of the same losses, or of a hotfix that the files have now
        has_changes_by_hand = any(change.by_hand is not None for change in self.changes)
        has_new_sources = self.findings.has_other_files or self.comparison.is_news
        is_news = has_new_sources or has_changes_by_hand or any(not effect.service for effect in self.effects)
        lines = lines_to_store(summary_lines(self.desired.name, self.effects))
        account = Account(self.comparison.sources, self.comparison.origins, lines)
        with recording.writing(self.project, self.desired, written, account, is_news=is_news):
            apply_changes(self.current, self.desired, self.specs, self.changes, self.logins)

    def announce_ports(self) -> None:
        for phrase in opened_ports(self.current, self.desired):
            click.echo(f"Publishing {phrase}")

    def warn(self, remarks: Iterable[Remark]) -> None:
        for line in without_repeats(self.lines(remarks)):
            click.echo(f"warning: {line}", err=True)

    def lines(self, remarks: Iterable[Remark]) -> list[str]:
        """Return remarks with the lines of the files that they are about."""
        return list(dict.fromkeys(map(self.desired.places.describe, remarks)))


def prepare_deployment(
    request: Request,
    *,
    will_deploy: bool = False,
    build: Callable[[Client, Sequence[ImageBuild]], None] | None = None,
) -> PreparedDeployment:
    """Compare the files with the swarm. Images are built and files are sent only if the caller `will_deploy`."""
    options, consent = request.options, request.consent
    _check_options(options)
    draft = _read_draft(request, will_deploy=will_deploy)
    desired, current, mount_obstacles = draft.desired, draft.current, draft.mount_obstacles
    if request.needs_services:
        _check_has_services(draft)

    comparison = _compare_with_live_release(draft, request)
    comparison = with_own_checks(comparison, options.selection, draft.project, desired, current, draft.live)
    losses = comparison.losses if request.changes_services else ()
    effects = [*dict.fromkeys(losses), *draft.writable.conflicts]
    is_stopped = bool(consent.refusals(effects))
    if is_stopped:
        _assume_new_images(draft)
    elif will_deploy and not current.obstacles:
        if draft.builds and consent.asks:
            # a build takes long, and may fail for lack of these very files
            consent.obtain(effects, QUESTION, NOT_DEPLOYED)
        (build or build_images)(current.client, draft.builds)
    may_send = will_deploy and not is_stopped and not mount_obstacles
    for upload in draft.uploads:
        send_files(current, request.stack, desired.services, upload, is_plan=not may_send)

    logins = SentLogins(options.login_sending)
    specs = draft.images.specs(current, desired, options.resolve_image, logins, quiet=not will_deploy)
    files = {} if will_deploy else comparison.file_changes
    plan = plan_deploy(current, desired, specs, logins, removed=draft.removed, files=files, origins=comparison.origins)
    if request.changes_services:
        effects = [*plan.effects, *effects]

    findings = _findings_about_changes(draft, plan.changes, mount_obstacles)
    # The manager's dry run would repeat these obstacles. A real deployment gets its errors from the writes.
    if not findings.obstacles and not will_deploy:
        findings = findings._replace(obstacles=plan.refusals)
    return PreparedDeployment(
        desired, current, specs, plan.changes, findings, logins, draft.project, comparison, effects, consent
    )


def _check_options(options: StackOptions) -> None:
    if options.resolve_image and options.resolve_image not in RESOLVES:
        raise InvalidArgument(f'--resolve-image "{options.resolve_image}": use {", ".join(RESOLVES)}')


class _Draft(NamedTuple):
    """A stack as it would be deployed, before anything is built or sent. `removed`: the services to prune."""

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
    live: LiveRelease
    mount_obstacles: Sequence[Remark]


def _check_has_services(draft: _Draft) -> None:
    """A stack without services has no deployments, so there would be no verdict to wait for."""
    if draft.desired.services or draft.current.by_kind["service"]:
        return
    profiles = sorted({profile for of_service in draft.project.inactive_services.values() for profile in of_service})
    if not profiles:
        raise InvalidArgument("services: the project has none; add one")
    raise InvalidArgument(
        f"no service is active: use --profile or COMPOSE_PROFILES to choose from {', '.join(profiles)}"
    )


def _read_draft(request: Request, *, will_deploy: bool) -> _Draft:
    """Read the files, and adapt them to the swarm. Raises InvalidArgument with all their errors."""
    options, name, problems = request.options, request.stack, Problems()
    builds_named_images = options.building in (Building.USUAL, Building.EVERYTHING)
    project, desired = load_stack(name, *options.selection, problems, builds=builds_named_images, stored=request.stored)
    announce_stored(project)
    if len(project.files) > len(options.selection.compose_files):
        click.echo(f"Reading {', '.join(project.files)}")
    if options.allows_commands is None or problems.messages:
        desired = with_deployed_values(desired)
    else:
        ask = says_yes if has_person() else None
        desired = with_command_outputs(desired, ask, is_allowed=options.allows_commands)
    desired, invalid = split_invalid(desired)
    try:
        images = choose_images(connect(), project, desired, options.building, problems)
        builds = (*images.builds, *recipe_builds(connect(), project, renews=options.renews_recipes))
        current = CurrentStack(connect(), desired, images.local_images | {build.image for build in builds})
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
    except ShoalError:
        # an error in the files may be the cause, so it comes first
        raise_file_errors(problems, desired, invalid)
        raise
    findings = findings._replace(obstacles=[*invalid, *current.obstacles, *findings.obstacles])
    if invalid and not problems.messages and not will_deploy:
        fail_plan(map(desired.places.describe, findings.obstacles))
    if invalid or problems.messages:
        raise_file_errors(problems, desired, findings.obstacles)
    uploads, mounts = [*uploads, *writable.uploads], copies | writable.contents
    live = read_live_release(current.client, desired.name)
    undecided, warnings = private_file_remarks(mounts, deployed_mount_names(current, current.by_kind["service"]), live)
    findings, obstacles = findings._replace(warnings=[*findings.warnings, *warnings]), [*writable.obstacles, *undecided]
    return _Draft(
        project, desired, current, findings, images, builds, removed, writable, uploads, mounts, live, obstacles
    )


def _compare_with_live_release(draft: _Draft, request: Request) -> ComparisonOutcome:
    selection = request.options.selection

    def compare_with(release: LiveRelease) -> ReleaseComparison:
        return ReleaseComparison(
            selection, draft.project, draft.desired, draft.current, release, draft.mounts, draft.builds, draft.removed
        )

    return compare_release(draft.live, compare_with, is_stack_named=request.is_stack_named)


def _assume_new_images(draft: _Draft) -> None:
    """Nothing is built from a refused checkout. The list of losses must still have what new images would cost."""
    rebuilt = [scoped_name(draft.desired.name, build.service) for build in draft.builds]
    draft.current.run_again = [*draft.current.run_again, *rebuilt]


def _findings_about_changes(
    draft: _Draft, changes: Sequence[PlannedChange], mount_obstacles: Sequence[Remark]
) -> StackCheckResult:
    """Return what the swarm has found about the services that change, together with what this client has found."""
    unchanged = {change.name for change in changes if change.kind == "service" and change.action == KEEP}
    findings = draft.findings.without(unchanged)
    warnings = [*findings.warnings, *draft.writable.warnings]
    return findings._replace(obstacles=[*findings.obstacles, *mount_obstacles], warnings=warnings)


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
