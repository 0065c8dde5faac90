"""The histories of `data.py` with dumps, rehearsals, cancelled backups and a repository that goes away.

To repeat a history: `python -m tests.sim.cluster.backups SEED`.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable

from shoal.agent.volumes.pieces import Receive
from shoal.core.data.backups.coverage import coverage_findings
from shoal.errors import Conflict, NotFound
from shoal.manager.backups import requests as backup_requests
from shoal.manager.control.service_plans import ServiceUpdate
from shoal.manager.volumes import requests
from shoal.model.backups import BACKUPS, BackupState
from shoal.model.base import replace
from shoal.model.volumes import calls
from shoal.model.volumes.requests import RestoreVolumeRequest
from shoal.rpc.relay import NodeEnd
from tests.sim.cluster.light.leadership import Term
from tests.sim.cluster.light.volumes import Daemon
from tests.sim.cluster.volumes import BACKED_UP, REST_SECONDS, DataWorld
from tests.sim.hash_seed import fix_hash_seed

RULES = {
    "backups-are-proven": "at rest, the schedule rehearses restores",
    "hung-dump-blocks-nothing": "other services are backed up while a dump hangs",
    "cancel-ends-the-dump": "a backup that is cancelled ends on its node",
    "repository-is-created-once": "backups fail while the repository is gone, also under a new leader",
    "ended-backups-are-reported": "data that loses its backups has a finding",
}
DUMPED = {
    **BACKED_UP,
    "shoal.backup.command": "dump",
    "shoal.backup.load": "load",
    "shoal.backup.rehearse": "@every 50s",
}


class BackupDaemon(Daemon):
    async def _open_repository(self, call: calls.OpenRepository, *_: object) -> calls.RepositoryOpened:
        if not self._world.is_mounted and not call.creates:
            raise NotFound("there is no repository")
        return await super()._open_repository(call)

    async def _save_snapshots(self, call: calls.SaveSnapshots, end: NodeEnd, receive: Receive) -> calls.SnapshotsFound:
        if not call.command:
            return await super()._save_snapshots(call, end, receive)
        host, world, (wanted,) = self._host, self._world, call.wanted
        if wanted.volume == world.hanging_volume:
            world.is_hanging, world.hanging_volume = True, ""
            try:
                await asyncio.Event().wait()
            finally:
                world.is_hanging = False
        if not host.volumes.writers(wanted.volume):
            raise Conflict("the task isn't running")
        saved = replace(wanted, id=host.ids.new(), at_ns=host.clock.now_ns())
        world.repository.append((saved, list(host.volumes.rows.get(wanted.volume, ()))))
        return calls.SnapshotsFound(snapshots=(saved,))

    async def _load_dump(self, call: calls.LoadDump, *_: object) -> calls.DumpLoaded:
        await self._work(5.0)
        self._copies[call.move_id] = {name: self._world.repository.rows_of(call.snapshot_id) for name in call.volumes}
        return calls.DumpLoaded(written=call.volumes)


class BackupWorld(DataWorld):
    daemon_type = BackupDaemon
    is_mounted, hanging_volume, is_hanging = True, "", False

    async def _live(self) -> None:
        await self._found()
        await self.pass_time(3.0)
        assert not (error := await self.call(self._deploy)), error
        await self._label_members(DUMPED)
        writing = asyncio.ensure_future(self._write())
        await self.pass_time(55.0)
        await self._epoch()
        # a rollback may have removed them
        await self._label_members(DUMPED)
        await self._expect("backups-are-proven", self._changes("members/1", lambda state: state.proven_at_ns))
        await self._hang_a_dump()
        await self._unmount()
        await self._label_members({})
        await self._expect(
            "ended-backups-are-reported", lambda: len(list(coverage_findings(self.judge.store.view))) == 2
        )
        assert not writing.done(), writing.result()

    async def _operate(self) -> None:
        volume, node_id = (
            self.chance.choice(["data", "member-1"]),
            self.chance.choice(["", *(each.node_id for each in self.hosts)]),
        )
        works = {
            "back up": lambda work: backup_requests.begin_backups(work, volume),
            "rehearse": lambda work: backup_requests.begin_rehearsals(work, volume, node_id),
            "cancel": lambda work: backup_requests.cancel_work(work, volume),
            "load": lambda work: requests.begin_restore(work, "member-1", RestoreVolumeRequest(node=node_id)),
        }
        kind = self.chance.choice(list(works))
        self.say(f"-- asked: {kind} {volume} {node_id}")
        await self.call(lambda term: works[kind](term.leader.data_work))
        await super()._operate()

    async def _label_members(self, labels: dict[str, str]) -> None:
        async def update(term: Term) -> None:
            service = term.store.view.service_named("members")
            spec = replace(service.spec, labels=labels)
            await term.control.update_service("members", ServiceUpdate(version=service.meta.version, spec=spec))

        assert not (error := await self.call(update)), error
        await self.pass_time(1.0)

    def _changes(self, key: str, field: Callable[[BackupState], object]) -> Callable[[], bool]:
        view = self.judge.store.view
        before = field(BACKUPS.get(view, key))
        return lambda: field(BACKUPS.get(view, key)) != before

    async def _expect(self, rule: str, holds: Callable[[], bool]) -> None:
        deadline = self.loop.now + REST_SECONDS
        while not holds() and self.loop.now < deadline:
            await self.pass_time(1.0)
        self.check(rule, holds(), str(BACKUPS.all(self.judge.store.view)))

    async def _hang_a_dump(self) -> None:
        self.hanging_volume = "member-1"
        await self.until(lambda: self.is_hanging, REST_SECONDS, lambda: "a dump hangs")
        await self.pass_time(10.0)
        await self._expect("hung-dump-blocks-nothing", self._changes("db/1", lambda state: state.succeeded_at_ns))
        await self.call(lambda term: backup_requests.cancel_work(term.leader.data_work, "member-1"))
        await self._expect("cancel-ends-the-dump", lambda: not self.is_hanging)

    async def _unmount(self) -> None:
        self.is_mounted = False
        await self.change_leader()
        await self._expect(
            "repository-is-created-once", lambda: "is gone" in BACKUPS.get(self.judge.store.view, "db/1").error
        )
        self.is_mounted = True


def run(seed: int, says: Callable[[str], None] | None = None) -> BackupWorld:
    world = BackupWorld(seed, says)
    world.run()
    world.broken |= world.judge.broken
    return world


if __name__ == "__main__":
    fix_hash_seed()
    print(run(int(sys.argv[1]), print).broken or "no rule is broken")
