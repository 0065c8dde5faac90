"""Lets an update wait until its snapshot has been tried (core/data/standby/update_snapshots.py)."""

from __future__ import annotations

from shoal.lib.units import SECOND_NS
from shoal.model.objects import Record, Service
from shoal.model.volumes.standby import NODE_POOLS, UPDATE_SNAPSHOTS
from shoal.store.apply import Change
from shoal.store.view import View

# It only runs out if the loop that takes the snapshots fails, since that gives a node half of this time.
MAX_WAIT_NS = 20 * SECOND_NS


def concerns_orchestrator(change: Change) -> bool:
    """Of all records, only that of a snapshot does."""
    value = change.new or change.old
    return not isinstance(value, Record) or value.topic == UPDATE_SNAPSHOTS.topic


class SnapshotWaits:
    def __init__(self) -> None:
        # by the id of a service: the version of its spec that waits, and until when
        self._waits: dict[str, tuple[int, int]] = {}

    def end_ns(self, view: View, service_id: str, now_ns: int) -> int:
        """Return until when a service's tasks stay as they are at most; 0 if it doesn't wait."""
        service = view.service(service_id)
        if service is None or not _awaits_snapshot(view, service, now_ns):
            self._waits.pop(service_id, None)
            return 0
        spec_version, end_ns = self._waits.get(service_id, (0, 0))
        if spec_version != service.spec_version:
            end_ns = now_ns + MAX_WAIT_NS
            self._waits[service_id] = service.spec_version, end_ns
        return end_ns if now_ns < end_ns else 0


def _awaits_snapshot(view: View, service: Service, now_ns: int) -> bool:
    if not view.records(NODE_POOLS.topic):
        return False
    # a swarm without pools loads none of their code
    from shoal.core.data.standby.update_snapshots import due_snapshots

    return bool(due_snapshots(view, service, now_ns))
