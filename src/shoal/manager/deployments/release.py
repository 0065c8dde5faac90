"""Plans a release as one change of the store: its objects, its record, and what to tell its sender (docs/adr/0026)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from shoal.core.data.volumes.relative_folders import plan_folder_record
from shoal.core.deployments import history
from shoal.core.deployments.deployed_services import plan_guards
from shoal.core.deployments.early_removals import reason_to_go_first
from shoal.core.deployments.site_checks import with_statuses_before
from shoal.core.effects.harm import harmful, is_harmful
from shoal.core.effects.keys import salt_of
from shoal.core.effects.wording import lines_to_store, summary_lines
from shoal.core.losses.live import changed_by_hand, live_release
from shoal.core.losses.project_records import plan_project_record
from shoal.core.orchestrate.comparison import is_same_release
from shoal.core.services.kinds import has_clients
from shoal.core.services.stack import stack_label
from shoal.errors import Conflict, InvalidArgument
from shoal.lib.ids import Ids
from shoal.manager.control.dry_run.forecast import ServiceForecast, forecast_of
from shoal.manager.control.dry_run.stage import Stage, StagedEntry
from shoal.manager.control.effects import (
    effects_of_deployment,
    plan_ledger_after_writes,
    plan_ledger_before_writes,
    plan_password_records,
)
from shoal.manager.control.service_plans import ended_protections
from shoal.manager.control.spec_warnings import spec_warnings
from shoal.manager.deployments.recording import draft_of, finished_record, is_worth_recording
from shoal.manager.deployments.release_writes import ReleaseWrites
from shoal.manager.deployments.restoring import unused_project_files
from shoal.model.actions import Action, Remove
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.releases import ReleasePlan, ReleaseRequest
from shoal.model.routes import SiteAnswer
from shoal.model.stacks.effects import Effect, Kind, caution, hint
from shoal.store.store import Planned
from shoal.store.view import View

NOT_DEPLOYED = "nothing was deployed"


class Sending(NamedTuple):
    """A release as the leader has received it. `answers`: of the stack's routes, by address."""

    stack: str
    release: ReleaseRequest
    actor: str
    answers: Mapping[str, SiteAnswer | None] = {}


class Preview(NamedTuple):
    """The plan gets the forecasts in the form of the API."""

    plan: ReleasePlan
    forecasts: Sequence[ServiceForecast]


def plan_dry_run(view: View, sending: Sending, ids: Ids, now_ns: int) -> Planned[Preview]:
    """The actions only serve to check the sender's rights. Raises Conflict, InvalidArgument."""
    staged = _StagedRelease(view, sending, ids, now_ns, is_dry_run=True)
    return Planned(staged.entry.actions, staged.preview())


def plan_release(view: View, sending: Sending, ids: Ids, now_ns: int) -> Planned[int]:
    """Return all writes, with the number of the deployment; 0 if none is recorded. Raises Conflict, InvalidArgument."""
    staged = _StagedRelease(view, sending, ids, now_ns, is_dry_run=False)
    if refusals := staged.entry.refusals:
        lines = (f"{refusal.object_kind} {refusal.name}: {refusal.text}" for refusal in refusals)
        raise InvalidArgument("\n".join([f"{NOT_DEPLOYED}:", *lines]))
    if _as_shown(staged.effects) != _as_shown(sending.release.shown_effects):
        raise Conflict(f"{NOT_DEPLOYED}, because its effects are no longer those that were shown: deploy again")
    return staged.with_record()


def _as_shown(effects: Sequence[Effect]) -> set[tuple[object, ...]]:
    """Cautions and hints may name the time, and need no consent."""
    of_change = (effect for effect in effects if effect.kind not in (Kind.CAUTION, Kind.HINT))
    return {(effect.kind, effect.service, effect.text, effect.loss, effect.evidence) for effect in of_change}


def number_if_written(view: View, stack: str, client_id: str) -> int:
    """Return the deployment of a client that has got no answer, and sends its release again; else 0."""
    own = (head for head in history.heads_of(view, stack) if client_id and head.state.client_id == client_id)
    return next((head.number for head in own), 0)


class _StagedRelease:
    """A release that has been written to a copy of the store, as far as nothing refuses it."""

    def __init__(self, view: View, sending: Sending, ids: Ids, now_ns: int, *, is_dry_run: bool) -> None:
        self._before, self._sending, self._ids, self._now_ns = view, sending, ids, now_ns
        stack, release = sending.stack, sending.release
        _check_is_next(view, stack, release)
        present = {service.spec.name: service for service in history.services_of(view, stack)}
        pruned = [service for name, service in present.items() if name in release.removed]
        reasons = {each.spec.name: reason_to_go_first(each.spec, release.services, present) for each in pruned}
        # only a deployment that the leader would undo keeps services until its verdict
        self._to_prune = [each for each in pruned if release.undoes_failure and not reasons[each.spec.name]]
        self._removed = [each for each in pruned if each not in self._to_prune]
        self._gaps = list(_gaps(self._removed, reasons)) if release.undoes_failure else []
        removed_names = [service.spec.name for service in self._removed]
        self._draft = draft_of(view, stack, release, removed_names, self._to_prune, now_ns)

        self.entry = StagedEntry(view, now_ns)
        self.entry.apply(history.plan_storing(view, self._draft))
        self.entry.write(_removals(self._removed))
        self._writes = ReleaseWrites(self.entry, release, ids.new, now_ns, is_dry_run=is_dry_run)
        self._writes.write_all()
        self._updates = list(self._updated_services())
        self.effects = self._find_effects()

    def _updated_services(self) -> Iterator[tuple[Service, Service]]:
        """Yield the existing services before and after. Those outside the release may get its secrets or configs."""
        for before in self._before.services():
            name, after = before.spec.name, self.entry.view.service(before.id)
            if after is not None and (name in self._writes.written or after.spec_version != before.spec_version):
                yield before, after

    def _find_effects(self) -> list[Effect]:
        pruned = Stage(self.entry.view, self._now_ns)
        pruned.apply(_removals(self._to_prune))
        stack, origins = self._sending.stack, self._sending.release.provenance.values
        names = [after.spec.name for _, after in self._updates]
        effects = effects_of_deployment(self._before, pruned.view, stack, origins, names)
        for before, after in self._updates:
            if before.spec != after.spec:
                effects += ended_protections(self._before, before, after)
            if after.kept_run is not None and not is_same_release(before.spec, after.spec):
                effects.append(Effect(service=after.spec.name, text="gets that with its next run"))
        return effects

    def _compared_services(self) -> list[tuple[Service, Service]]:
        unchanged = self._writes.unchanged.values()
        return [*self._updates, *((self._before.service(after.id) or after, after) for after in unchanged)]

    def preview(self) -> Preview:
        view, writes, compared = self.entry.view, self._writes, self._compared_services()
        written = [spec for spec in self._sending.release.services if spec.name in writes.written]
        of_specs = [replace(hint(text), change=spec.name) for spec in written for text in spec_warnings(view, spec)]
        plan = ReleasePlan(
            payloads=tuple(writes.payloads),
            unchanged=tuple(writes.unchanged),
            changed_by_hand=changed_by_hand(self._before, [(before.spec, after.spec) for before, after in compared]),
            to_prune=tuple(service.spec.name for service in self._to_prune),
            effects=(*self.effects, *self._gaps, *of_specs, *writes.effects),
            refusals=tuple(self.entry.refusals),
        )
        forecasts = [forecast_of(view, before, after, self._now_ns) for before, after in compared]
        return Preview(plan, forecasts)

    def with_record(self) -> Planned[int]:
        before, entry, (stack, release, actor, answers) = self._before, self.entry, self._sending
        removed = (service.spec.name for service in self._removed)
        updated = (after.spec.name for _, after in self._updates)
        written = list(dict.fromkeys((*removed, *self._writes.written, *updated)))
        record, of_last = finished_record(before, entry.view, self._draft, written, release)
        effects = [*self.effects, *release.checkout_effects]
        entry.write(plan_folder_record(entry.view, stack, release.folders, release.filled))
        entry.write(plan_project_record(before, stack, release.provenance.project))
        if not self._is_news(effects) and not is_worth_recording(before, record, release, written):
            return Planned(entry.actions, 0)

        state = with_statuses_before(replace(record.state, actor=actor), answers)
        record = replace(record, state=state, effects=lines_to_store(summary_lines(stack, effects)))
        live = live_release(before, stack)
        salt = str(self._now_ns) if harmful(effects) else salt_of(live)
        record = replace(record, shown_keys=live.shown_keys, key_salt=salt)
        if release.undoes_failure:
            entry.write(plan_guards(entry.view, self._writes.unchanged, self._now_ns))
        entry.write(plan_ledger_before_writes(before, stack, self._ids.new_hex()))
        entry.write(plan_ledger_after_writes(entry.view, stack, release.provenance.values, record.author))
        entry.write(plan_password_records(entry.view, history.services_of(entry.view, stack)))
        # the record takes the place of the draft, which the store has never had
        entry.apply(history.plan_storing(entry.view, record))
        entry.write(unused_project_files(entry.view, stack))
        return Planned([*entry.actions, *of_last, *history.plan_storing(before, record)], record.number)

    def _is_news(self, effects: Sequence[Effect]) -> bool:
        """Unless it is recorded, the next deployment would be told of the same losses, or of a hotfix that is gone."""
        specs = [(before.spec, after.spec) for before, after in self._compared_services()]
        has_effects_on_stack = any(not effect.service or is_harmful(effect) for effect in effects)
        is_new = self._sending.release.provenance.is_news
        return is_new or has_effects_on_stack or bool(changed_by_hand(self._before, specs))


def _check_is_next(view: View, stack: str, release: ReleaseRequest) -> None:
    last = history.last_deployment(view, stack)
    if last is not None and release.after not in (None, last.number):
        raise Conflict(f"{NOT_DEPLOYED}, because {last.author} has changed stack {stack} meanwhile: deploy again")
    for spec in release.services:
        if stack_label(spec) != stack:
            raise InvalidArgument(f"service {spec.name} lacks the label of stack {stack}")
        if spec.name in release.removed:
            raise InvalidArgument(f"service {spec.name} is both in the release and among those to remove")


def _removals(services: Sequence[Service]) -> list[Action]:
    return [Remove(kind="service", id=service.id) for service in services]


def _gaps(removed: Sequence[Service], reasons: Mapping[str, str]) -> Iterator[Effect]:
    gap = "its routes and ports don't answer until another service has them and works"
    for spec in (service.spec for service in removed if has_clients(service.spec)):
        yield caution(f"{spec.name} is removed first, because {reasons[spec.name]}; {gap}")
