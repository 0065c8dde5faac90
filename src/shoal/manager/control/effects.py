"""Reads releases from the store, and has `core/effects` compare them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from functools import partial

from shoal.core.data.copies.provisional import may_have
from shoal.core.data.standby.waiting_services import waiting_services
from shoal.core.deployments import history
from shoal.core.deployments.undoing import kind_that_holds_back
from shoal.core.effects.comparison import Circumstances, compare
from shoal.core.effects.data_facts import data_facts, unsavable_effects, with_unwritten, written_sources
from shoal.core.effects.databases import database_effects, left_password_effects, passwords_of
from shoal.core.effects.harm import level_of
from shoal.core.effects.keys import salted
from shoal.core.effects.ledger import (
    UNKNOWN_SENDER,
    Sender,
    ValueEvidence,
    as_deployed,
    as_found,
    evidence_about_values,
    values_from_local_files,
)
from shoal.core.effects.release import CONFIG, FILES, SECRET, Release, ValueKey, values_in_spec
from shoal.core.effects.rollbacks import is_same_release, standing_rollback, undone_rollback
from shoal.core.effects.shared_names import SharedNetwork, name_effects
from shoal.core.losses.live import changed_by_hand, live_release
from shoal.core.networks.kinds import is_overlay
from shoal.core.services.data_sources import written_mounts
from shoal.core.services.database_images import is_database_server
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.services.payload_versions import data_by_version
from shoal.errors import Conflict
from shoal.language.file_archive import PROJECT_FILE_LABEL
from shoal.language.stack_labels import NAMESPACE_LABEL, RUN_COPY_LABEL
from shoal.manager.control.ciphertext import ciphertext_effects
from shoal.manager.control.service_payloads import uses_of
from shoal.model.actions import Action
from shoal.model.containers.project_files import sent_files
from shoal.model.deployments import DATABASE_PASSWORDS, VALUE_LEDGERS
from shoal.model.objects import Config, Network, Secret, Service
from shoal.model.specs import ConfigSpec, SecretSpec, ServiceSpec
from shoal.model.stacks.effects import DatabasePasswords, Effect, Evidence, Level, ValueLedger, ValueOrigins
from shoal.store.view import View


def effects_of_deployment(
    before: View, after: View, stack: str, origins: ValueOrigins, outsiders: Collection[str]
) -> list[Effect]:
    """`outsiders`: the services of other stacks that get new data of a secret or config."""
    live, wanted = _stack_release(before, stack, outsiders), _stack_release(after, stack, outsiders)
    replaced = {each for spec in live.specs.values() for each in _replaced_data(before, spec)}
    values = evidence_about_values(_ledger(before, stack), live, wanted, origins, _last_sender(before, stack), replaced)
    foreign = {key: ValueEvidence((Evidence.OF_OTHER_STACK,)) for key in values if _is_foreign(before, key, stack)}
    by_hand = changed_by_hand(before, _updates(live, wanted))
    waiting = waiting_services(after, history.services_of(after, stack))
    known = Circumstances(
        values | foreign,
        by_hand,
        network_of=partial(_network, after),
        without_failover=waiting,
        data=data_facts(before, after, live, wanted),
        digest_key=_ledger(before, stack).digest_key,
        written=written_sources(before),
    )
    return [
        *with_unwritten(before, compare(live, wanted, known)),
        *left_password_effects(live, wanted, _passwords_of_data(before, known.written)),
        *unsavable_effects(before, after, live, wanted),
        *ciphertext_effects(before, after, live.specs.values(), wanted.specs.values()),
        *_effects_on_rollback(before, stack, live, wanted),
    ]


def _effects_on_rollback(view: View, stack: str, live: Release, wanted: Release) -> list[Effect]:
    if not any(head.note for head in history.heads_of(view, stack)):
        return []
    rollback = standing_rollback(history.history_of(view, stack))
    if rollback is None or is_same_release(live, wanted):
        return []
    specs = {**live.specs, **{name: change.before for name, change in rollback.changes.items()}}
    services = [Service(id=name, spec=spec) for name, spec in specs.items() if spec is not None]
    return [undone_rollback(rollback)] if is_same_release(_release(view, services), wanted) else []


def effects_of_way_back(before: View, after: View, stack: str, *, is_of_hotfixes: bool = False) -> list[Effect]:
    live, wanted = _stack_release(before, stack), _stack_release(after, stack)
    by_hand = {} if is_of_hotfixes else changed_by_hand(before, _updates(live, wanted))
    values = values_from_local_files(_ledger(before, stack), live)
    known = Circumstances(
        values, by_hand, (Evidence.WAY_BACK,), partial(_network, after), written=written_sources(before)
    )
    return with_unwritten(before, compare(live, wanted, known._replace(digest_key=_ledger(before, stack).digest_key)))


def losses_of_write(view: View, service: Service, changed: Service, evidence: tuple[str, ...] = ()) -> list[Effect]:
    """Return the effects of a write to one service that are more than a line."""
    live, wanted = _release(view, [service]), _release(view, [changed])
    earlier = {
        key: ValueEvidence((Evidence.EARLIER,))
        for key, data in _replaced_data(view, service.spec)
        if wanted.values.get(key) == data
    }
    known = Circumstances(
        earlier,
        evidence=evidence,
        network_of=partial(_network, view),
        digest_key=service.id,
        written=written_sources(view),
    )
    return [effect for effect in compare(live, wanted, known) if level_of(effect) != Level.LINE]


def refuse_ignored_password(view: View, secret: SecretSpec | ConfigSpec) -> None:
    """Raise Conflict if a secret's new data is a password that a database wouldn't read."""
    live = _release(view, (service for service in view.services() if is_database_server(service.spec)))
    changed = {key: secret.data for key in live.values if (key.kind, key.name) == (SECRET, secret.name)}
    wanted = live._replace(values={**live.values, **changed})
    for effect in database_effects(live, wanted, written_sources(view), ""):
        raise Conflict(f"production would lose {effect.loss}; {effect.remedy}, with --accept-losses")


def effects_of_removal(after: View, removed: Collection[Service]) -> list[Effect]:
    """Return what other stacks lose. That the services' own addresses go is what the user has asked for."""
    stacks = {service.spec.labels.get(NAMESPACE_LABEL, "") for service in removed} - {""}
    kept = {service.spec.name: service.spec for stack in stacks for service in history.services_of(after, stack)}
    live = Release({service.spec.name: service.spec for service in removed})
    effects = name_effects(live, Release(kept), partial(_network, after))
    return salted(effects, *sorted(service.id for service in removed))


def _network(view: View, network_id: str) -> SharedNetwork:
    network = view.get(Network, network_id)
    if network is None or not is_overlay(network):
        return SharedNetwork()
    return SharedNetwork(network.spec.name, _release(view, view.services_on(network_id)))


def _replaced_data(view: View, spec: ServiceSpec) -> Iterator[tuple[ValueKey, bytes]]:
    """Yield the data that a service's secrets and configs had before the versions that it uses."""
    for use in uses_of(view, spec):
        for earlier in use.payload.earlier if use.payload is not None else ():
            if earlier.version < use.version:
                yield ValueKey(use.kind, spec.name, use.name), earlier.data


def plan_ledger_before_writes(view: View, stack: str, digest_key: str) -> list[Action]:
    """Note what has happened since the last deployment. `digest_key`: a random one, in case the stack is new."""
    ledger = _ledger(view, stack)
    if not ledger.digest_key:
        ledger = ValueLedger(digest_key=digest_key)
    return _plan_storing(view, stack, as_found(ledger, _stack_release(view, stack), _last_sender(view, stack)))


def plan_ledger_after_writes(view: View, stack: str, origins: ValueOrigins, author: str) -> list[Action]:
    ledger = _ledger(view, stack)
    if not ledger.digest_key:
        # the stack was removed during the deployment
        return []
    return _plan_storing(view, stack, as_deployed(ledger, _stack_release(view, stack), origins, author))


def plan_password_records(view: View, services: Iterable[Service]) -> list[Action]:
    """Note the passwords of these services' databases for the time after their removal. Forget those of no data."""
    servers = [service for service in services if is_database_server(service.spec)]
    if not servers:
        return []
    release, stored, written = _release(view, servers), DATABASE_PASSWORDS.all(view), written_sources(view)
    noted = {
        source: passwords
        for service in servers
        if (passwords := passwords_of(release, service.spec, service.id)).digests
        for source in written_mounts(service.spec, "", 1)
    }
    gone = (source for source in stored.keys() - noted.keys() - written if not view.services_mounting(source))
    return [
        *(DATABASE_PASSWORDS.put(view, source, each) for source, each in noted.items() if stored.get(source) != each),
        *(DATABASE_PASSWORDS.remove(view, source) for source in sorted(gone)),
    ]


def _passwords_of_data(view: View, written: Collection[str]) -> dict[str, DatabasePasswords]:
    """A node may report the stamp of a volume for a while after its removal."""
    stored = DATABASE_PASSWORDS.all(view).items()
    present = (pair for pair in stored if any(may_have(node, pair[0]) for node in view.nodes()))
    return {source: passwords for source, passwords in present if source in written}


def _ledger(view: View, stack: str) -> ValueLedger:
    return VALUE_LEDGERS.get(view, stack) or ValueLedger()


def _plan_storing(view: View, stack: str, ledger: ValueLedger) -> list[Action]:
    return [] if ledger == _ledger(view, stack) else [VALUE_LEDGERS.put(view, stack, ledger)]


def _last_sender(view: View, stack: str) -> Sender:
    live = live_release(view, stack)
    sender = live.sources and (live.sources.sender or live.sources.checkout_id)
    return Sender(sender or UNKNOWN_SENDER, live.author)


def _updates(live: Release, wanted: Release) -> list[tuple[ServiceSpec, ServiceSpec]]:
    return [(spec, wanted.specs[name]) for name, spec in live.specs.items() if wanted.specs.get(name, spec) != spec]


def _is_foreign(view: View, key: ValueKey, stack: str) -> bool:
    """Whether a deployment writes a secret or config that another stack has created."""
    if key.kind not in (SECRET, CONFIG):
        return False
    payload = view.by_name(Secret, key.name) if key.kind == SECRET else view.by_name(Config, key.name)
    return payload is not None and payload.spec.labels.get(NAMESPACE_LABEL, stack) != stack


def _stack_release(view: View, stack: str, outsiders: Collection[str] = ()) -> Release:
    release = _release(view, [*history.services_of(view, stack), *filter(None, map(view.service_named, outsiders))])
    mounted = {(key.kind, key.name) for key in release.values}
    values = dict(release.values)
    payloads: list[Secret | Config] = [*view.find(Secret), *view.find(Config)]
    for payload in payloads:
        kind, spec = SECRET if isinstance(payload, Secret) else CONFIG, payload.spec
        is_declared = spec.labels.keys().isdisjoint((PROJECT_FILE_LABEL, RUN_COPY_LABEL))
        is_own = spec.labels.get(NAMESPACE_LABEL) == stack and is_declared
        if is_own and (kind, spec.name) not in mounted:
            values[ValueKey(kind, "", spec.name)] = spec.data
    return release._replace(values=values)


def _release(view: View, services: Iterable[Service]) -> Release:
    specs, values, runs = {}, dict[ValueKey, bytes](), {}
    for service in services:
        spec = specs[service.spec.name] = service.spec
        has_data = kind_that_holds_back(view, service) is not None and not is_meant_to_end(service)
        values |= values_in_spec(spec, has_data=has_data)
        values.update(_mounted_values(view, spec))
        if service.job_status is not None:
            runs[spec.name] = service.job_status.iteration
    return Release(specs, values, runs)


def _mounted_values(view: View, spec: ServiceSpec) -> Iterator[tuple[ValueKey, bytes]]:
    for use in uses_of(view, spec):
        if use.payload is None:
            continue
        if name_in_project := use.payload.spec.labels.get(PROJECT_FILE_LABEL):
            # its name has the digest of the files
            yield ValueKey(FILES, spec.name, name_in_project), use.name.encode()
        elif (data := data_by_version(use.payload).get(use.version)) is not None:
            yield ValueKey(use.kind, spec.name, use.name), data
    container = spec.task_template.container_spec
    for files in sent_files(container.labels if container is not None else {}).values():
        yield ValueKey(FILES, spec.name, files.name), files.content.encode()
