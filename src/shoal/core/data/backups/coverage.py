"""Notices that the backups of data end while it still exists, whichever client, rollback or removal has caused that.

For example, somebody adds backups with `service update`, and the next deployment drops those labels. No backup fails,
since none is due. So each volume has a record of the `best` protection that it has had, and gets a finding while the
`current` one is less.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from shoal.core.data.backups.retention import retention_warnings
from shoal.core.data.backups.subject import SWARM, Subject
from shoal.core.data.backups.subjects import subjects, subjects_of
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.kinds import named_mounts
from shoal.core.orchestrate.plan import Plan
from shoal.core.services.data_sources import is_volume_name, mounted_data, sources_of
from shoal.core.services.kept_mounts import kept_mounts
from shoal.core.settings.service import BACKUP_REPOSITORY, BACKUP_SKIP
from shoal.core.view import SwarmView
from shoal.model.backups import COVERAGES, SAVED_DATA, Coverage, Protection
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.findings.cause import filled
from shoal.model.objects import Service
from shoal.model.status.finding import Finding
from shoal.model.status.remedies import as_prose
from shoal.model.volumes.records import CopyState


def plan_coverage(
    plan: Plan, view: SwarmView, backed_up: Iterable[Subject], left_out: Collection[str], now_ns: int
) -> None:
    """Record how all data is protected, and forget the data that is gone. `left_out`: names of services to skip."""
    stored, present = COVERAGES.all(view), _coverage_by(backed_up)
    for name in sorted(stored.keys() | present.keys()):
        before = stored.get(name) or present[name]
        if before.service_name in left_out:
            continue
        after = present.get(name) or replace(before, current=Protection.NONE)
        dropped_at_ns = now_ns if after.current < before.current else before.dropped_at_ns
        after = replace(after, best=max(before.best, after.current), dropped_at_ns=dropped_at_ns)
        if name not in present and after.is_by_default and name != SWARM and not _is_mounted(view, name):
            # nobody had asked for its backups, and it no longer changes
            after = replace(after, best=Protection.NONE)
        if name not in present and not _may_exist(view, name, after):
            plan.add(COVERAGES.remove(view, name), f"{name}: its data is gone")
        elif after != stored.get(name):
            plan.add(COVERAGES.put(view, name, after), f"{name}: its protection has changed")
    for name in sorted(SAVED_DATA.all(view).keys() - stored.keys() - present.keys()):
        # the next volume of that name has no backup
        plan.add(SAVED_DATA.remove(view, name), f"{name}: its data is gone")


def coverage_findings(view: SwarmView) -> Iterator[Finding]:
    """Yield a finding for all data that has less protection than it had."""
    for name, coverage in sorted(COVERAGES.all(view).items()):
        if coverage.current < coverage.best and _may_exist(view, name, coverage):
            what = "the swarm's state" if name == SWARM else f"{name} of service {coverage.service_name}"
            has_service = name == SWARM or view.service_named(coverage.service_name) is not None
            yield causes.ENDED_BACKUPS.about(
                _subject(name),
                coverage.dropped_at_ns,
                id=name,
                what=what,
                labelled=_subject(name) if has_service else "",
                orphaned="" if has_service else _subject(name),
                loss=_loss_text(coverage.current),
                occurrence=coverage.dropped_at_ns,
                services=() if name == SWARM else (coverage.service_name,),
            )


def ended_backups(view: SwarmView, before: Service | None, after: Service) -> list[str]:
    """Return a warning for all data that has less protection after an update, or with a new service, than it had."""
    return _coverage_warnings(view, before, after) + retention_warnings(view, before, after)


def backups_of_removed(view: SwarmView, after: SwarmView, removed: Collection[Service]) -> list[str]:
    """Return the data whose backups end with these services, even if none has been made yet."""
    own = _coverage_by(subject for service in removed for subject in subjects_of(view, service))
    return sorted(own.keys() - _coverage_by(subjects(after)).keys()) if own else []


def _coverage_warnings(view: SwarmView, before: Service | None, after: Service) -> list[str]:
    if before is not None:
        earlier = _coverage_by(subjects_of(view, before))
    else:
        # a new service may take up the data of a removed one
        earlier = {}
        for source in sources_of(after.spec, after.id, 1):
            recorded = COVERAGES.get(view, source.name)
            if recorded is not None and _may_exist(view, source.name, recorded):
                earlier[source.name] = recorded
    own = _coverage_by(subjects_of(view, after))
    gives_less = any(name not in own or own[name].current < coverage.best for name, coverage in earlier.items())
    skips_more = not set(BACKUP_SKIP.of(after.spec.labels)) <= set(BACKUP_SKIP.of(before.spec.labels if before else {}))
    # only then is it worth asking all services
    if not gives_less and not skips_more:
        return []
    present = _coverage_by(subjects(view))
    # its label also counts for the volumes that other services save, and theirs for those of this one
    mounted = mounted_data(after.spec, after.id, 1)
    earlier = {name: coverage for name, coverage in earlier.items() if before is None or name in present}
    earlier |= {name: present[name] for name in mounted if name in present and name not in earlier}
    left = {name: coverage.current for name, coverage in _coverage_by(subjects(view, changed=after)).items()}
    # a slot that has yet to run is in no list
    left |= {name: own[name].current for name in own.keys() - left.keys() - present.keys()}
    renamed = {mount.kept.former_name for mount in kept_mounts(after.spec) if mount.kept is not None}
    warnings = []
    for name, coverage in earlier.items():
        current = left.get(name, Protection.NONE)
        if current < coverage.best and name not in renamed:
            warnings.append(f"service {after.spec.name}: {name} {_loss_text(current)}; {_remedy(name)}")
    return warnings


def _coverage_by(backed_up: Iterable[Subject]) -> dict[str, Coverage]:
    """Return the protection that these backups give, by the name of the data."""
    found, chosen = {}, set()
    # of services that share a volume, the best counts
    for subject in sorted(backed_up, key=lambda subject: (subject.settings.schedule is not None, subject.name)):
        level = Protection.BY_HAND if subject.settings.schedule is None else Protection.SCHEDULED
        for name in subject.volumes or subject.names:
            if subject.service is not None and BACKUP_REPOSITORY.is_set(subject.service.spec.labels):
                chosen.add(name)
            is_volume = bool(subject.volumes) and is_volume_name(name)
            found[name] = Coverage(
                service_name=subject.name,
                current=level,
                best=level,
                is_volume=is_volume,
                is_by_default=name not in chosen,
            )
    return found


def _is_mounted(view: SwarmView, name: str) -> bool:
    return any(name in dict(named_mounts(service)) for service in view.services_mounting(name))


def _may_exist(view: SwarmView, name: str, coverage: Coverage) -> bool:
    """Whether data may still be there to protect. Nodes don't list folders, so a folder always may."""
    if coverage.is_volume:
        is_listed = any(name in (node.volumes or ()) for node in view.nodes())
        return is_listed or any(copy.state != CopyState.LOST for copy in Catalog(view).copies(name))
    # a dump of a service without volumes has the name of that service
    return name == SWARM or name != coverage.service_name or view.service_named(name) is not None


def _subject(name: str) -> str:
    return "swarm" if name == SWARM else name


def _loss_text(current: Protection) -> str:
    if current == Protection.BY_HAND:
        return "is no longer backed up on a schedule"
    return "is no longer backed up"


def _remedy(name: str) -> str:
    return as_prose(filled(causes.ENDED_BACKUPS.steps, {"labelled": _subject(name), "orphaned": ""}))
