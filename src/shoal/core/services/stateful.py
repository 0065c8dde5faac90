"""Whether a task waits for the node that has its data, and how long tasks wait for a node that is down."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.services.data_sources import DataSource, has_one_slot, keeps_data, sources_of
from shoal.core.services.defaults import HEARTBEAT_PERIOD_NS
from shoal.core.services.shared_storage import exclusive_shared_volumes
from shoal.core.settings.service import FAILOVER, HOME, QUORUM, STATEFUL
from shoal.core.settings.swarm import FAILOVER_DELAY, STATEFUL_BY_DEFAULT
from shoal.lib.units import SECOND_NS
from shoal.model.objects import Cluster
from shoal.model.specs import ServiceSpec

# without the label: about as long as Docker takes, so that a crash of a daemon separates no task from its data
DATA_FAILOVER_DELAY_NS = 20 * SECOND_NS
# Three default heartbeat periods. That outlasts a pause of 10 seconds, and the time that its node takes to connect.
PAUSE_FAILOVER_DELAY_NS = 15 * SECOND_NS
# so much of that time has passed when a silent node counts as down
SILENCE_BEFORE_DOWN_NS = 3 * SECOND_NS


def is_stateful(spec: ServiceSpec, sources: Iterable[DataSource], cluster: Cluster | None) -> bool:
    """Whether a slot with these sources would rather wait than start without them."""
    if (stated := STATEFUL.of(spec.labels)) is not None:
        return stated
    if HOME.is_set(spec.labels) or FAILOVER.of(spec.labels) or QUORUM.of(spec.labels):
        return True
    return is_stateful_by_default(cluster) and owns_volume(spec, sources)


def has_no_data(spec: ServiceSpec) -> bool:
    """Whether a service's slots keep nothing, on their nodes or elsewhere, so that a slot can run twice."""
    return not keeps_data(spec) and not QUORUM.of(spec.labels) and not is_sole_writer_elsewhere(spec)


def is_sole_writer_elsewhere(spec: ServiceSpec) -> bool:
    """Whether a service's labels or volumes say that a slot has data on shared storage to itself."""
    if FAILOVER.of(spec.labels):
        return True
    if (stated := STATEFUL.of(spec.labels)) is not None:
        return stated
    return bool(exclusive_shared_volumes(spec))


def owns_volume(spec: ServiceSpec, sources: Iterable[DataSource]) -> bool:
    """Whether a slot has a volume on its node's disk that no other slot of its service uses."""
    on_disk = (each for each in sources if each.is_plain or each.is_bound_folder)
    return any(each.is_per_slot or has_one_slot(spec) for each in on_disk)


def is_stateful_by_default(cluster: Cluster | None) -> bool:
    """Whether slots that own a volume are stateful unless their service says otherwise."""
    if cluster is None:
        return False
    stated = STATEFUL_BY_DEFAULT.of(cluster.spec.labels)
    return cluster.stateful_by_default if stated is None else stated


def has_own_heartbeat(cluster: Cluster | None) -> bool:
    """Whether the owner has set another heartbeat period than the default."""
    return cluster is not None and cluster.spec.dispatcher.heartbeat_period not in (0, HEARTBEAT_PERIOD_NS)


def failover_delay_ns(
    cluster: Cluster | None, *, has_data: bool, can_wait: bool = False, is_silent: bool = False
) -> int:
    """Return how long a task that isn't stateful waits for a node that is down.

    `can_wait`: a replacement would do more harm than a short wait, as it repeats a job or isn't needed to serve.
    `is_silent`: the node's host doesn't answer at all.
    """
    delay_ns = FAILOVER_DELAY.of(cluster.spec.labels if cluster is not None else {})
    if delay_ns is not None:
        return delay_ns
    if has_data:
        return DATA_FAILOVER_DELAY_NS
    if not can_wait:
        return 0
    if not is_silent:
        return PAUSE_FAILOVER_DELAY_NS
    if has_own_heartbeat(cluster):
        # the node counts as down only after all three periods
        return 0
    return PAUSE_FAILOVER_DELAY_NS - SILENCE_BEFORE_DOWN_NS


def has_one_writer(spec: ServiceSpec) -> bool:
    """Whether the slots of a service have data that is meant for one task at a time."""
    sources = sources_of(spec, "", 1)
    stated = STATEFUL.of(spec.labels)
    if stated is not False and exclusive_shared_volumes(spec):
        return True
    return owns_volume(spec, sources) or (bool(sources) and stated is True)
