"""The second step of a deployment: has the leader try the release, and turns its answer into lines about each object.

Comparing specs here wouldn't do. For example, new data in a secret restarts its services, although their specs in the
files are the same, and only the leader can compare that data.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from shoal.cli.deployments.outages import despite_outages
from shoal.cli.deployments.reading import Draft
from shoal.cli.deployments.release import release_of
from shoal.cli.deployments.turn import Turn
from shoal.cli.stacks.check import StackCheckResult, as_obstacles
from shoal.cli.stacks.git.checkout import Checkout
from shoal.cli.stacks.project_files.plan_lines import with_file_names
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.cli.windows import local_path
from shoal.compose.plan import (
    CREATE,
    KEEP,
    REFUSED,
    REMOVE,
    PlannedChange,
    forecast_change,
    new_service_change,
    payload_change,
)
from shoal.compose.wording import with_network_names
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.base import replace
from shoal.model.releases import ReleasePlan, ReleaseRequest
from shoal.model.stacks.effects import Effect, caution


class Plan(NamedTuple):
    """A release, and what the leader says about it. `specs`: of its services, by name."""

    draft: Draft
    specs: Mapping[str, ReadOnlyJson]
    logins: SentLogins
    release: ReleaseRequest
    answer: ReleasePlan
    changes: list[PlannedChange]
    findings: StackCheckResult

    @property
    def effects(self) -> list[Effect]:
        """All that the command has to say before it writes."""
        draft, found = self.draft, self.findings
        of_leader = (
            [*self.answer.effects, *map(caution, self.answer.warnings)] if draft.request.changes_services else ()
        )
        effects = draft.as_shown([*found.obstacles, *found.effects, *draft.current.effects, *of_leader])
        return [*effects, *draft.checkout_effects]

    @property
    def written(self) -> dict[str, ReadOnlyJson]:
        """The specs of the services that are created or updated."""
        return {name: spec for name, spec in self.specs.items() if name not in self.answer.unchanged}

    def refusals(self) -> list[str]:
        """Return the lines that say why nothing may be deployed."""
        return self.draft.request.consent.refusals(self.effects)

    def kind_of(self, path: str) -> str:
        """Say what a node creates at a path. That may be where a colleague's checkout has it, and not this one."""
        name = next((name for name, stored in self.draft.desired.relative_folders.items() if stored == path), path)
        return "file" if Path(local_path(posixpath.join(self.draft.project.directory, name))).is_file() else "folder"

    def renewed(self) -> Plan:
        """Return the plan of the same release for the swarm as it is now."""
        return _plan_of(self.draft, self.specs, self.logins, self.release)


def release_path(stack: str) -> str:
    return f"/shoal/stacks/{stack}/release"


def make_plan(draft: Draft, checkout: Checkout, turn: Turn | None = None) -> Plan:
    """The images must be built by now, unless it is a dry run."""
    logins = SentLogins(draft.request.options.login_sending)
    release, specs = release_of(draft, logins, checkout, turn)
    return _plan_of(draft, specs, logins, release)


def _plan_of(draft: Draft, specs: Mapping[str, ReadOnlyJson], logins: SentLogins, release: ReleaseRequest) -> Plan:
    path, body = release_path(draft.desired.name), msgspec.json.encode(release)
    found = despite_outages(lambda: draft.current.client.post(path, body, {"dryRun": True}))
    answer = msgspec.convert(found, ReleasePlan)
    changes = [*_changes_beside_services(draft, answer), *_service_changes(draft, answer)]
    return Plan(draft, specs, logins, release, answer, changes, _findings(draft, answer, changes))


def _changes_beside_services(draft: Draft, answer: ReleasePlan) -> Iterator[PlannedChange]:
    stack, present = draft.desired, draft.current.by_kind
    for name in draft.removed:
        yield PlannedChange(kind="service", name=name, action=REMOVE)
    for name in stack.networks:
        yield PlannedChange(kind="network", name=name, action=KEEP if name in present["network"] else CREATE)
    has_new_data = {(payload.kind, payload.name): payload.has_new_data for payload in answer.payloads}
    for kind, desired in (("secret", stack.secrets), ("config", stack.configs)):
        for name, body in desired.items():
            item = present[kind].get(name)
            yield payload_change(kind, body, item["Spec"] if item else None, has_new_data.get((kind, name)))


def _service_changes(draft: Draft, answer: ReleasePlan) -> Iterator[PlannedChange]:
    forecasts = {forecast["Name"]: forecast for forecast in answer.services}
    refused = {refusal.name for refusal in answer.refusals if refusal.object_kind == "service"}
    for name, spec in draft.desired.services.items():
        if name in refused:
            yield PlannedChange(kind="service", name=name, action=REFUSED)
            continue
        change = _update(draft, spec, forecasts[name]) if name in forecasts else new_service_change(spec)
        change = replace(change, by_hand=answer.changed_by_hand.get(name))
        yield with_file_names(change, draft.desired, draft.comparison.file_changes)
    for name, forecast in forecasts.items():
        if name not in draft.desired.services:
            yield forecast_change(forecast, is_outside=True)


def _update(draft: Draft, spec: ReadOnlyJson, forecast: ReadOnlyJson) -> PlannedChange:
    named = {key: with_network_names(forecast[key], draft.current.networks) for key in ("Before", "After")}
    return forecast_change(
        {**forecast, **named},
        is_built=spec["Labels"][IMAGE_LABEL] in draft.current.built,
        passwords=draft.desired.passwords,
        hides_variables=draft.desired.has_stored_variables,
    )


def _findings(draft: Draft, answer: ReleasePlan, changes: Iterable[PlannedChange]) -> StackCheckResult:
    """Return what the swarm has found about the services that change, together with what this client has found."""
    unchanged = {change.name for change in changes if change.kind == "service" and change.action == KEEP}
    findings = draft.findings.without(unchanged)
    # the refusals would repeat the obstacles, with less advice
    obstacles = [*findings.obstacles, *draft.mount_obstacles] or as_obstacles(answer.refusals)
    return findings._replace(obstacles=obstacles)
