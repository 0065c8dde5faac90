"""The steps of `stack deploy`, `plan` and `config`, from the files to the output."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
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
from shoal.cli.stacks.files import load_project, load_stack
from shoal.cli.stacks.image_choices import ImageChoices, choose_images
from shoal.cli.stacks.losses.comparison import ReleaseComparison, read_live_release
from shoal.cli.stacks.losses.outcome import ComparisonOutcome, compare_release
from shoal.cli.stacks.losses.report import is_refused, planned_losses, print_losses, refusal_lines
from shoal.cli.stacks.project_files.deliveries import decide_deliveries
from shoal.cli.stacks.project_files.read_only import with_project_files
from shoal.cli.stacks.project_files.uploads import MountContent, Upload, send_files
from shoal.cli.stacks.project_files.writable import WritableMounts
from shoal.cli.stacks.recipes import recipe_builds, recipe_obstacles
from shoal.cli.stacks.relative_folders import with_stack_folders
from shoal.cli.stacks.state import CurrentStack
from shoal.cli.stacks.validation import split_invalid
from shoal.cli.windows import local_path
from shoal.client.connection import Client
from shoal.compose.builds import ImageBuild
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.converting.pre_start import dropped_steps, steps_of
from shoal.compose.loading.project import Project
from shoal.compose.loading.selection import is_switched_on
from shoal.compose.output import project_text
from shoal.compose.plan import CREATE, KEEP, REMOVE, UPDATE, PlannedChange
from shoal.compose.problems import Problems, without_repeats
from shoal.compose.stack import Stack, check_keys
from shoal.core.losses.loss import ACCEPT_FLAG, Loss
from shoal.errors import InvalidArgument, ShoalError
from shoal.model.base import replace
from shoal.model.deployments import LiveRelease, Remark

RESOLVES = ("always", "changed", "never")
_MARKS = {CREATE: "+", UPDATE: "~", KEEP: " ", REMOVE: "-"}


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
        lost = refusal_lines(self.losses) if is_refused(self.losses) and not is_accepted else []
        return [*self.lines(self.findings.obstacles), *lost]

    def announce(self) -> None:
        """Print the warnings. Raises InvalidArgument if there are obstacles, or losses that aren't accepted."""
        self.warn(self.findings.warnings)
        if refusals := self.refusals():
            raise InvalidArgument("\n".join(["nothing was deployed:", *refusals]))
        print_losses(self.losses)
        # nodes may be added or labelled later, so these tasks just wait
        self.warn(self.findings.shortages)
        for path, where in self.findings.folders:
            click.echo(f"Creating {'file' if Path(local_path(path)).is_file() else 'folder'} {path} on {where}")
        for notice in self.findings.notices:
            click.echo(notice)

    def write(self, recording: Recording) -> dict[str, str]:
        """Carry out the changes, and return the ids of the stack's services by their names."""
        services = (each.name for each in self.changes if each.kind == "service")
        written = [each for each in services if each not in self.current.unchanged_at]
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
    given: dict[str, Any],
    name: str,
    *,
    will_deploy: bool = False,
    check: LossCheck | None = None,
    build: Callable[[Client, Sequence[ImageBuild]], frozenset[str]] | None = None,
) -> PreparedDeployment:
    """Compare the files with the swarm, after building images if that is asked for and the plan is carried out.

    With `check`, also list what production would lose, and guard shared storage.
    """
    resolve = given["resolve_image"] and _checked_resolve(given["resolve_image"])
    draft = _draft(given, name, check, will_deploy=will_deploy)
    desired, current, findings, writable = draft.desired, draft.current, draft.findings, draft.writable

    def compare_with(live: LiveRelease) -> ReleaseComparison:
        return ReleaseComparison(
            given, draft.project, desired, current, live, draft.mounts, draft.builds, draft.removed
        )

    @cache
    def compare() -> ComparisonOutcome:
        asked = check or LossCheck()
        live = read_live_release(current.client, name) or asked.last
        return compare_release(live, compare_with, is_stack_named=asked.is_stack_named)

    obstacles, losses = list(writable.obstacles), list[Loss]()
    if check is None:
        remedy = f"`shoal deploy {ACCEPT_FLAG}` overwrites it once"
        obstacles += [
            Remark(kind="stack", name=name, text=f"it would lose {each.text}; {remedy}") for each in writable.conflicts
        ]
    else:
        losses = [*dict.fromkeys(compare().losses), *writable.conflicts]
    is_stopped = check is not None and is_refused(losses) and not check.are_accepted
    if is_stopped:
        # Nothing is built from such a checkout. The list must still have what new images would cost.
        current.run_again = [*current.run_again, *(scoped_name(name, each.service) for each in draft.builds)]
    elif will_deploy and not current.obstacles:
        current.renewed = (build or build_images)(current.client, draft.builds)
    for upload in draft.uploads:
        send_files(current, name, desired.services, upload, is_plan=not will_deploy or is_stopped or bool(obstacles))
    logins = read_logins() if given["with_registry_auth"] else None
    specs = draft.images.specs(current, desired, resolve, logins, quiet=not will_deploy)
    files = {} if will_deploy else compare().file_changes
    changes, refusals = plan_deploy(current, desired, specs, logins, removed=draft.removed, files=files)
    unchanged = {change.name for change in changes if change.kind == "service" and change.action == KEEP}
    findings = findings.without(unchanged)
    warnings = [*findings.warnings, *writable.warnings, *opened_databases(current, desired)]
    findings = findings._replace(obstacles=[*findings.obstacles, *obstacles], warnings=warnings)
    if check is not None:
        losses += planned_losses(changes)
        if any(change.kind == "service" and change.action == UPDATE for change in changes):
            losses += compare().possible_losses
    # The manager's dry run would repeat these obstacles. A real deployment gets its errors from the writes.
    if not findings.obstacles and not will_deploy:
        findings = findings._replace(obstacles=refusals)
    return PreparedDeployment(desired, current, specs, changes, findings, logins, draft.project, compare, losses, check)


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


def _draft(given: dict[str, Any], name: str, check: LossCheck | None, *, will_deploy: bool) -> _Draft:
    """Read the files, and adapt them to the swarm. Raises InvalidArgument with all their errors."""
    problems = Problems()
    files = (given["compose_file"], given["env_file"], given["profile"])
    project, desired = load_stack(name, *files, problems, builds=bool(given["build"]))
    if len(project.files) > len(given["compose_file"]):
        click.echo(f"Reading {', '.join(project.files)}")
    desired, invalid = split_invalid(desired)
    try:
        images = choose_images(connect(), project, desired, given, problems)
        builds = (*images.builds, *recipe_builds(connect(), project, renews=bool(given.get("renew_recipes"))))
        current = CurrentStack(connect(), desired, images.local_images | {each.image for each in builds})
        current.obstacles += recipe_obstacles(project, desired, current)
        removed = _pruned(project, desired, current, given["prune"])
        removed += dropped_steps(current.by_kind["service"], desired.services)
        deliveries = decide_deliveries(project, desired, current, are_losses_checked=check is not None)
        desired, uploads, copies = with_project_files(project, desired, current, deliveries)
        desired = with_stack_folders(current.client, project, desired, deliveries)
        desired, findings = check_with_swarm(current.client, desired, removed, gives_leases=check is not None)
        current.run_again = [name for name, reason in findings.completed_runs.items() if reason]
        new_folders, is_accepted = [path for path, _ in findings.folders], check is not None and check.are_accepted
        writable = WritableMounts(project, desired, current, new_folders, settles_conflicts=is_accepted)
        desired = replace(desired, filled_paths=tuple(writable.filled))
    except ShoalError:
        _raise_any(problems, desired, invalid)
        raise
    findings = findings._replace(obstacles=[*invalid, *current.obstacles, *findings.obstacles])
    if invalid and not problems.messages and not will_deploy:
        _fail_plan(map(desired.places.describe, findings.obstacles))
    if invalid or problems.messages:
        _raise_any(problems, desired, findings.obstacles)
    uploads, mounts = [*uploads, *writable.uploads], copies | writable.contents
    return _Draft(project, desired, current, findings, images, builds, removed, writable, uploads, mounts)


def _checked_resolve(resolve: str) -> str:
    if resolve not in RESOLVES:
        raise InvalidArgument(f'--resolve-image "{resolve}": use {", ".join(RESOLVES)}')
    return resolve


def _pruned(project: Project, stack: Stack, current: CurrentStack, wanted: bool | None) -> list[str]:
    """Return the services to remove. As with Compose, one that only lacks its profile is no orphan."""
    prunes = is_switched_on(project.variables, "COMPOSE_REMOVE_ORPHANS") if wanted is None else wanted
    inactive = {scoped_name(stack.name, each) for each in project.inactive_services}
    steps = steps_of(current.by_kind["service"], {*stack.services, *inactive})
    orphans = [each for each in current.by_kind["service"] if each not in stack.services and each not in steps]
    if not prunes:
        if left := [each for each in orphans if each not in inactive]:
            warning = f"not in the files, but left as they are: {', '.join(left)}; --prune removes such services"
            click.echo(f"warning: {warning}", err=True)
        return []
    if orphans and not stack.services:
        raise InvalidArgument(
            f"the files have no active service, so --prune would remove all of {stack.name}; "
            f"to remove the stack, use `shoal stack rm {stack.name}`"
        )
    for name in sorted(inactive.intersection(orphans)):
        click.echo(f"Keeping service {name}, whose profile is inactive; `shoal service rm {name}` removes it")
    return [each for each in orphans if each not in inactive]


def _raise_any(problems: Problems, stack: Stack, obstacles: Iterable[Remark]) -> None:
    """Raise InvalidArgument with the errors in the files and these obstacles, if there are any."""
    for obstacle in obstacles:
        if not problems.is_unknown(stack.places.where(obstacle)):
            problems.add(stack.places.describe(obstacle))
    problems.raise_any()


def _fail_plan(lines: Iterable[str]) -> NoReturn:
    for line in lines:
        click.echo(f"! {line}")
    click.echo("The stack cannot be deployed like this.")
    raise SystemExit(1)


def show_plan(plan: PreparedDeployment) -> None:
    """Print a plan, and exit with 1 if the deployment would be refused."""
    for path, where in plan.findings.folders:
        click.echo(f"+ folder {path} is created on {where}")
    for phrase in opened_ports(plan.current, plan.desired):
        click.echo(f"+ publishes {phrase}")
    _print_changes(plan.changes)
    for notice in plan.findings.notices:
        click.echo(notice)
    plan.warn(plan.findings.warnings)
    # a service that is refused has no tasks to find room for
    refused = {each.name for each in plan.findings.obstacles}
    shortages = plan.lines(each for each in plan.findings.shortages if each.name not in refused)
    if refusals := plan.refusals():
        _fail_plan([*refusals, *shortages])
    print_losses(plan.losses)
    for line in shortages:
        click.echo(f"! {line}")
    if not shortages and any(change.kind == "service" and change.action in (CREATE, UPDATE) for change in plan.changes):
        click.echo("There is room for all tasks.")


def _outcome_text(change: PlannedChange) -> str:
    what = {CREATE: "is created", UPDATE: "is updated", KEEP: "is kept", REMOVE: "is removed"}[change.action]
    if change.is_run:
        return f"{what}: the job runs" if change.action == CREATE else f"{what}: the job runs again"
    if change.kind != "service" or change.action != UPDATE:
        return what
    if not change.replaces_tasks:
        return f"{what}: its tasks are kept"
    return f"{what}: {'some of ' if change.keeps_tasks else ''}its tasks are replaced"


def _print_changes(changes: list[PlannedChange]) -> None:
    for change in changes:
        click.echo(f"{_MARKS[change.action]} {change.kind} {change.name} {_outcome_text(change)}")
        for line in (*change.fields, *change.effects):
            click.echo(f"      {line}")
        for warning in change.warnings:
            click.echo(f"! {change.name}: {warning}")
    counted = Counter(change.action for change in changes)
    click.echo(
        f"{counted[CREATE]} to create, {counted[UPDATE]} to update, {counted[KEEP]} to keep, "
        f"{counted[REMOVE]} to remove"
    )


def print_project(given: dict[str, Any], *, skip_interpolation: bool) -> None:
    files, problems = (given["compose_file"], given["env_file"], given["profile"]), Problems()
    if skip_interpolation:
        project = load_project(*files, replaces_variables=False, problems=problems)
        check_keys(project, problems)
        for warning in project.warnings:
            click.echo(f"warning: {warning}", err=True)
    else:
        project, stack = load_stack("", *files, problems, builds=True)
        from shoal.cli.stacks.feature_checks import feature_refusals

        stack, invalid = split_invalid(stack)
        _raise_any(problems, stack, invalid or list(feature_refusals(stack)))
    problems.raise_any()
    click.echo(project_text(project, escapes_variables=not skip_interpolation), nl=False)
