"""Validation and defaults of a ClusterSpec."""

from __future__ import annotations

from typing import TypeVar

from shoal.core.services.privileges import parse_allowed
from shoal.core.settings.swarm import ALLOW, EXPECTED_NODES, HEARTBEAT, NOTIFY, SWARM, TRAEFIK_LABELS
from shoal.errors import InvalidArgument
from shoal.model.base import Spec, replace
from shoal.model.specs import (
    CAConfig,
    ClusterSpec,
    DispatcherConfig,
    EncryptionConfig,
    InitRequest,
    OrchestrationConfig,
    RaftConfig,
)

CLUSTER_NAME = "default"
TASK_HISTORY_LIMIT = 5
SNAPSHOT_INTERVAL_ENTRIES = 10_000
LOG_ENTRIES_FOR_SLOW_FOLLOWERS = 500
ELECTION_TICKS = 10
HEARTBEAT_TICKS = 1
HEARTBEAT_PERIOD_NS = 5_000_000_000
NODE_CERTIFICATE_EXPIRY_NS = 2160 * 3_600_000_000_000
MIN_CERTIFICATE_EXPIRY_NS = 3_600_000_000_000
# labels that an update only changes if it names them
KEPT_LABELS = SWARM.keys() - {ALLOW.label, EXPECTED_NODES.label}

SpecType = TypeVar("SpecType", bound=Spec)


def certificate_expiry_ns(spec: ClusterSpec) -> int:
    """Return the validity period of node certificates, by default if the spec has none."""
    return spec.ca_config.node_cert_expiry or NODE_CERTIFICATE_EXPIRY_NS


def with_given_settings(current: ClusterSpec, request: InitRequest) -> ClusterSpec:
    """Return the spec of a swarm that is continued by `init --force-new-cluster`: what the request omits is kept."""
    locks = EncryptionConfig(auto_lock_managers=request.auto_lock_managers)
    return _overlaid(_overlaid(current, request.spec), ClusterSpec(encryption_config=locks))


def _overlaid(current: SpecType, given: SpecType) -> SpecType:
    empty = type(given)()
    changes = {}
    for name in given.__struct_fields__:
        value, default = getattr(given, name), getattr(empty, name)
        if value != default:
            changes[name] = _overlaid(getattr(current, name), value) if isinstance(default, Spec) else value
    return replace(current, **changes)


def prepare_cluster(spec: ClusterSpec, current: ClusterSpec | None = None) -> ClusterSpec:
    """Return `spec` with defaults for missing or zero values.

    Args:
        spec: the client's complete spec.
        current: the spec it replaces; None for a new swarm.

    Raises:
        InvalidArgument: a name other than `default`, or a duration out of range.
    """
    if spec.name not in ("", CLUSTER_NAME):
        raise InvalidArgument('swarm spec must be named "default"')
    parse_allowed(spec.labels)
    SWARM.check(spec.labels)
    # clients that send only part of the spec must not switch the protection of data off; an empty value does
    kept = {key: value for key, value in (current or spec).labels.items() if key in KEPT_LABELS}
    labels = SWARM.to_store(kept | spec.labels)
    if TRAEFIK_LABELS.is_set(kept):
        # rollbacks must know that it was switched off, even by an empty value
        labels.setdefault(TRAEFIK_LABELS.label, "false")
    for setting in (NOTIFY, HEARTBEAT):
        if setting.is_set(labels) and current is None:
            raise setting.refusal("a new swarm has no secret yet: set it with shoal swarm update")
    ca_config = spec.ca_config
    rotations = current.ca_config.force_rotate if current is not None else 0
    if ca_config.signing_ca_key and not ca_config.signing_ca_cert:
        raise InvalidArgument("--ca-key needs --ca-cert")
    if ca_config.force_rotate < 0:
        raise InvalidArgument(f"CAConfig.ForceRotate can't be negative: it is {rotations}; add one to rotate the root")
    if ca_config.node_cert_expiry and ca_config.node_cert_expiry < MIN_CERTIFICATE_EXPIRY_NS:
        raise InvalidArgument("minimum certificate expiry time is: 1h0m0s (--cert-expiry)")
    if spec.dispatcher.heartbeat_period < 0:
        raise InvalidArgument("heartbeat time period cannot be a negative duration (--dispatcher-heartbeat)")
    return replace(
        spec,
        name=CLUSTER_NAME,
        labels=labels,
        orchestration=_prepare_orchestration(spec.orchestration),
        raft=_prepare_raft(spec.raft),
        dispatcher=DispatcherConfig(heartbeat_period=spec.dispatcher.heartbeat_period or HEARTBEAT_PERIOD_NS),
        ca_config=CAConfig(
            node_cert_expiry=certificate_expiry_ns(spec),
            external_cas=ca_config.external_cas,
            # the signing pair isn't stored here, since it is or becomes the swarm's root
            # clients that send only part of the spec, such as Ansible, leave the counter out
            force_rotate=ca_config.force_rotate or rotations,
        ),
    )


def _prepare_orchestration(config: OrchestrationConfig) -> OrchestrationConfig:
    if config.task_history_retention_limit is None:
        return OrchestrationConfig(task_history_retention_limit=TASK_HISTORY_LIMIT)
    return config


def _prepare_raft(config: RaftConfig) -> RaftConfig:
    election, heartbeat = config.election_tick or ELECTION_TICKS, config.heartbeat_tick or HEARTBEAT_TICKS
    if not 0 < heartbeat < election:
        raise InvalidArgument(
            f"invalid raft ticks: ElectionTick ({election}) must be above HeartbeatTick ({heartbeat})"
        )
    return replace(
        config,
        snapshot_interval=config.snapshot_interval or SNAPSHOT_INTERVAL_ENTRIES,
        keep_old_snapshots=config.keep_old_snapshots or 0,
        log_entries_for_slow_followers=config.log_entries_for_slow_followers or LOG_ENTRIES_FOR_SLOW_FOLLOWERS,
        election_tick=election,
        heartbeat_tick=heartbeat,
    )
