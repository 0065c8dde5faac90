"""Everything that comes before a deployment's first write. `prepare_deployment` lists the steps.

A plan takes the same steps as a deployment, except that it builds no images and sends no files.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

import click

from shoal.cli.deployments.plan import plan_deploy
from shoal.cli.deployments.ports import opened_databases, opened_ports
from shoal.cli.deployments.recording import Recording
from shoal.cli.deployments.writing import apply_changes
from shoal.cli.registry_logins import Logins, read_logins
from shoal.cli.session import connect
from shoal.cli.stacks.build_images import build_images
from shoal.cli.stacks.check import StackCheckResult, check_with_swarm
from shoal.cli.stacks.files import load_stack
from shoal.cli.stacks.image_choices import ImageChoices, choose_images
from shoal.cli.stacks.losses.comparison import ReleaseComparison, read_live_release
from shoal.cli.stacks.losses.outcome import ComparisonOutcome, compare_release
from shoal.cli.stacks.losses.report import is_refused, planned_losses, print_losses, refusal_lines
from shoal.cli.stacks.options import ProjectSelection, StackOptions
from shoal.cli.stacks.project_files.deliveries import decide_deliveries
from shoal.cli.stacks.project_files.read_only import with_project_files
from shoal.cli.stacks.project_files.uploads import MountContent, Upload, send_files
from shoal.cli.stacks.project_files.writable import WritableMounts
from shoal.cli.stacks.recipes import recipe_builds, recipe_obstacles
from shoal.cli.stacks.relative_folders import with_stack_folders
from shoal.cli.stacks.state import CurrentStack
from shoal.cli.stacks.validation import raise_file_errors, split_invalid
from shoal.cli.windows import local_path
from shoal.client.connection import Client
from shoal.compose.builds import ImageBuild
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.converting.pre_start import dropped_steps, steps_of
from shoal.compose.loading.project import Project
from shoal.compose.loading.selection import is_switched_on
from shoal.compose.plan import KEEP, UPDATE, PlannedChange
from shoal.compose.problems import Problems, without_repeats
from shoal.compose.pull_policies import Building
from shoal.compose.stack import Stack
from shoal.core.losses.loss import ACCEPT_FLAG, Loss
from shoal.errors import InvalidArgument, ShoalError
from shoal.model.base import replace
from shoal.model.deployments import LiveRelease, Remark

RESOLVES = ("always", "changed", "never")


class LossCheck(NamedTuple):
    """Only `shoal deploy` checks what production would lose. `last`: what a manager of Shoal 0.6 tells about it."""

    are_accepted: bool = False
    is_stack_named: bool = False
    last: LiveRelease = LiveRelease()


class PreparedDeployment(NamedTuple):
    """A stack as the files and the swarm have it, the specs to send, the changes, and the credentials for nodes."""

    desired: Stack
    current: CurrentStack
    specs: Mapping[str, Mapping[str, Any]]
    changes: list[PlannedChange]
    findings: StackCheckResult
    logins: Logins | None
    project: Project
    # it reads the checkout and asks the swarm, which a `stack deploy` without changes has no need of
    compare: Callable[[], ComparisonOutcome]
    losses: Sequence[Loss] = ()
    check: LossCheck | None = None

    def refusals(self) -> list[str]:
        """Return the lines that say why nothing may be deployed."""
        is_accepted = self.check is not None and self.check.are_accepted
        lines = self.lines(self.findings.obstacles)
        if is_refused(self.losses) and not is_accepted:
            lines += refusal_lines(self.losses)
        return lines

    def announce(self) -> None:
        """Print the warnings. Raises InvalidArgument if there are obstacles, or losses that aren't accepted."""
        self.warn(self.findings.warnings)
        if refusals := self.refusals():
            raise InvalidArgument("\n".join(["nothing was deployed:", *refusals]))
        print_losses(self.losses)
        # nodes may be added or labelled later, so these tasks just wait
        self.warn(self.findings.shortages)
        for path, where in self.findings.folders:
            kind = "file" if Path(local_path(path)).is_file() else "folder"
            click.echo(f"Creating {kind} {path} on {where}")
        for notice in self.findings.notices:
            click.echo(notice)

    def write(self, recording: Recording) -> dict[str, str]:
        """Carry out the changes, and return the ids of the stack's services by their names."""
        services = (change.name for change in self.changes if change.kind == "service")
        written = [name for name in services if name not in self.current.unchanged_at]
        is_news = self.findings.has_other_files
        if self.check is not None:
            # otherwise, the next deployment would be told of the same losses, or of a hotfix that the files have now
            has_changes_by_hand = any(change.by_hand is not None for change in self.changes)
            is_news = is_news or bool(self.losses) or has_changes_by_hand or self.compare().is_news
        with recording.writing(self.project, self.desired, written, lambda: self.compare().sources, is_news=is_news):
            return apply_changes(self.current, self.desired, self.specs, self.changes, self.logins)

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
    options: StackOptions,
    name: str,
    *,
    will_deploy: bool = False,
    check: LossCheck | None = None,
    build: Callable[[Client, Sequence[ImageBuild]], frozenset[str]] | None = None,
) -> PreparedDeployment:
    """Compare the files with the swarm. Images are built and files are sent only if the caller `will_deploy`.

    With `check`, also list what production would lose, and guard shared storage.
    """
    _check_options(options)
    draft = _read_draft(options, name, check, will_deploy=will_deploy)
    desired, current = draft.desired, draft.current
    if check is not None:
        _check_has_services(draft)
    compare = cache(partial(_compare_with_live_release, draft, options.selection, check or LossCheck()))

    mount_obstacles = _mount_obstacles(draft, check)
    losses = _losses_of_checkout(draft, check, compare)
    is_stopped = check is not None and is_refused(losses) and not check.are_accepted

    if is_stopped:
        _assume_new_images(draft)
    elif will_deploy and not current.obstacles:
        current.renewed = (build or build_images)(current.client, draft.builds)
    may_send = will_deploy and not is_stopped and not mount_obstacles
    for upload in draft.uploads:
        send_files(current, name, desired.services, upload, is_plan=not may_send)

    logins = read_logins() if options.sends_registry_logins else None
    specs = draft.images.specs(current, desired, options.resolve_image, logins, quiet=not will_deploy)
    file_changes = {} if will_deploy else compare().file_changes
    changes, refusals = plan_deploy(current, desired, specs, logins, removed=draft.removed, files=file_changes)

    findings = _findings_about_changes(draft, changes, mount_obstacles)
    if check is not None:
        losses += _losses_of_changes(changes, compare)
    # The manager's dry run would repeat these obstacles. A real deployment gets its errors from the writes.
    if not findings.obstacles and not will_deploy:
        findings = findings._replace(obstacles=refusals)
    return PreparedDeployment(desired, current, specs, changes, findings, logins, draft.project, compare, losses, check)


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


def _read_draft(options: StackOptions, name: str, check: LossCheck | None, *, will_deploy: bool) -> _Draft:
    """Read the files, and adapt them to the swarm. Raises InvalidArgument with all their errors."""
    problems = Problems()
    builds_named_images = options.building in (Building.USUAL, Building.EVERYTHING)
    project, desired = load_stack(name, *options.selection, problems, builds=builds_named_images)
    if len(project.files) > len(options.selection.compose_files):
        click.echo(f"Reading {', '.join(project.files)}")
    desired, invalid = split_invalid(desired)
    try:
        images = choose_images(connect(), project, desired, options.building, problems)
        builds = (*images.builds, *recipe_builds(connect(), project, renews=options.renews_recipes))
        current = CurrentStack(connect(), desired, images.local_images | {build.image for build in builds})
        current.obstacles += recipe_obstacles(project, desired, current)
        removed = _services_to_prune(project, desired, current, options.prunes)
        removed += dropped_steps(current.by_kind["service"], desired.services)
        # relative mounts become copies, or get the paths that the stack has on its nodes
        deliveries = decide_deliveries(project, desired, current, are_losses_checked=check is not None)
        desired, uploads, copies = with_project_files(project, desired, current, deliveries)
        desired = with_stack_folders(current.client, project, desired, deliveries)
        desired, findings = check_with_swarm(current.client, desired, removed, gives_leases=check is not None)
        current.run_again = [name for name, reason in findings.completed_runs.items() if reason]
        # only now is it known which folders are new, and so may be filled without asking
        new_folders = [path for path, _ in findings.folders]
        is_accepted = check is not None and check.are_accepted
        writable = WritableMounts(project, desired, current, new_folders, settles_conflicts=is_accepted)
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
    return _Draft(project, desired, current, findings, images, builds, removed, writable, uploads, mounts)


def _compare_with_live_release(draft: _Draft, selection: ProjectSelection, check: LossCheck) -> ComparisonOutcome:
    def compare_with(release: LiveRelease) -> ReleaseComparison:
        return ReleaseComparison(
            selection, draft.project, draft.desired, draft.current, release, draft.mounts, draft.builds, draft.removed
        )

    live = read_live_release(draft.current.client, draft.desired.name) or check.last
    return compare_release(live, compare_with, is_stack_named=check.is_stack_named)


def _mount_obstacles(draft: _Draft, check: LossCheck | None) -> list[Remark]:
    """Return the obstacles of writable mounts. Their conflicts are among them if the command can't accept losses."""
    obstacles = list(draft.writable.obstacles)
    if check is None:
        for conflict in draft.writable.conflicts:
            text = f"it would lose {conflict.text}; `shoal deploy {ACCEPT_FLAG}` overwrites it once"
            obstacles.append(Remark(kind="stack", name=draft.desired.name, text=text))
    return obstacles


def _losses_of_checkout(draft: _Draft, check: LossCheck | None, compare: Callable[[], ComparisonOutcome]) -> list[Loss]:
    """Return the losses that are known before anything is built."""
    if check is None:
        return []
    return [*dict.fromkeys(compare().losses), *draft.writable.conflicts]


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
    warnings = [*findings.warnings, *draft.writable.warnings, *opened_databases(draft.current, draft.desired)]
    return findings._replace(obstacles=[*findings.obstacles, *mount_obstacles], warnings=warnings)


def _losses_of_changes(changes: list[PlannedChange], compare: Callable[[], ComparisonOutcome]) -> list[Loss]:
    """Return the losses that only show once the manager has said which services change."""
    losses = list(planned_losses(changes))
    if any(change.kind == "service" and change.action == UPDATE for change in changes):
        losses += compare().possible_losses
    return losses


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
