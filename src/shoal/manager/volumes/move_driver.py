"""Carries out one move, from whatever phase the store has. Every step may be repeated."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator, Sequence

import structlog

from shoal.core.data.backups.loading import after_load, files_beside_dump
from shoal.core.data.backups.subjects import find_repository
from shoal.core.data.standby.pooling import stacks_on_arrival
from shoal.core.data.volumes.moves import steps
from shoal.core.data.volumes.moves.groups import has_volume, tasks_using
from shoal.core.data.volumes.moves.obstacles import late_obstacle, reason_to_wait, unfinished_work
from shoal.core.data.volumes.moves.outdated import to_set_aside
from shoal.core.members.quorum import reason_to_keep_any
from shoal.core.orchestrate.restart import STUCK_STOP_NS
from shoal.core.services.data_sources import is_folder
from shoal.core.tasks.stop_order import stop_all_ns
from shoal.errors import Conflict, NotLeader, OutOfSequence, ShoalError, Unavailable
from shoal.lib.backoff import Backoff
from shoal.lib.units import SECOND_NS
from shoal.manager.control.service_plans import plan_forced_run
from shoal.manager.volumes.archives import relay_upload
from shoal.manager.volumes.nodes import (
    KeptStreams,
    find_shared_folders,
    follow_request,
    relay_pass,
    request_of_node,
    stream_to,
)
from shoal.manager.volumes.scratch_services import subject_of, trial_service
from shoal.manager.volumes.seeding import seed_from_standby_copy, seeded_sources
from shoal.manager.volumes.stack_copies import fill_copies
from shoal.manager.volumes.work import DataWork
from shoal.manager.volumes.worker_access import repository_on
from shoal.model.actions import Action
from shoal.model.backups import Repository
from shoal.model.base import Call, Done, replace
from shoal.model.objects import Revision
from shoal.model.volumes import calls, pool_calls
from shoal.model.volumes.moves import MOVES, Move, Phase, Progress
from shoal.rpc.relay import expect
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# attempts of one phase that a lost connection may cut short, as when nodes look for a new leader
MAX_ATTEMPTS = 40
RETRY_SECONDS = 0.5
MAX_TIDY_RETRY_SECONDS = 10.0
# Passes are repeated while each takes less than this share of the one before, and more than a moment.
MAX_PASSES = 6
SHRINKING_SHARE = 0.7
SHORT_PASS_SECONDS = 1.0
# A later pass that has sent less has spent its time on round trips or on looking, which the next one would too.
SMALL_PASS_BYTES = 64 << 10
# for an update or a job to end
MAX_WAIT_SECONDS = 900.0
# for a node to report its volumes
LISTING_SECONDS = 15.0


class MoveDriver:
    """Drives a move to its end; or, if it has ended, has the spare copy put away."""

    def __init__(self, work: DataWork, move: Move) -> None:
        self._work = work
        self._store = work.store
        self._streams = KeptStreams(work)
        self._id = move.id
        self._has_ended = move.has_ended
        self._upload_warnings: tuple[str, ...] | None = None

    async def run(self) -> None:
        """Return when this driver's part is done. Raises NotLeader, and Unavailable if a failure can't be stored."""
        attempts, backoff = dict.fromkeys(Phase, 0), Backoff(max_seconds=MAX_TIDY_RETRY_SECONDS)
        try:
            while (move := MOVES.get(self._store.view, self._id)) is not None and not move.is_tidy:
                if move.has_ended != self._has_ended:
                    return
                try:
                    await self._step(move)
                except OutOfSequence:
                    await self._streams.close()
                except ShoalError as error:
                    await self._streams.close()
                    attempts[move.phase] += 1
                    is_passing = isinstance(error, Unavailable) and attempts[move.phase] < MAX_ATTEMPTS
                    is_swapping = isinstance(error, Unavailable) and steps.may_have_swapped(move)
                    if is_passing or is_swapping or move.has_ended or isinstance(error, NotLeader):
                        self._report(f"waiting: {error.message}")
                        await asyncio.sleep(backoff.next_delay_seconds() if move.has_ended else RETRY_SECONDS)
                    else:
                        await self._fail(move, error.message)
        finally:
            self._work.progress.pop(self._id, None)
            self._work.uploads.pop(self._id, None)
            await self._streams.close()

    async def _step(self, move: Move) -> None:
        _log.info("moving volumes", volumes=move.volumes, phase=str(move.phase), target=move.target_id)
        if move.phase == Phase.CHECKING:
            await self._check(move)
        elif move.phase == Phase.COPYING:
            await self._copy(move)
        elif move.phase == Phase.STOPPING:
            await self._await_stop(move)
            await self._write(move, lambda view: [MOVES.put(view, move.id, replace(move, phase=Phase.FINISHING))])
        elif move.phase == Phase.FINISHING:
            await self._finish(move)
        else:
            await self._tidy(move)

    async def _check(self, move: Move) -> None:
        self._report("checking the nodes, and pulling images")
        measured, checked = calls.Measured(size_bytes=0), move
        if not move.is_restore:
            await self._streams.open_together((move.source_id, move.target_id))
            checked = replace(move, shared=await find_shared_folders(self._work, move))
            measured = await self._streams.request(move.source_id, calls.CheckSource(volumes=checked.copied))
        seeded = seeded_sources(self._store.view, checked)
        check = calls.CheckTarget(
            move_id=move.id,
            volumes=checked.copied,
            size_bytes=0 if set(checked.copied) <= set(seeded) else measured.size_bytes,
            revisions=self._revisions(move) if move.source_id != move.target_id else (),
            is_restore=move.is_restore,
            is_import=move.is_import,
            is_from_pool=move.is_from_pool,
            outdated=tuple(to_set_aside(self._store.view, checked.copied, move.target_id)),
        )
        await self._streams.request(move.target_id, check)
        # now, since nothing but a pass may change the copy once the passes have begun
        await seed_from_standby_copy(self._work, move, seeded)
        labels = move.labels | measured.labels
        checked = replace(checked, phase=Phase.COPYING, size_bytes=measured.size_bytes, labels=labels)
        await self._write(move, lambda view: [MOVES.put(view, move.id, checked)])

    def _revisions(self, move: Move) -> tuple[Revision, ...]:
        view = self._store.view
        services = filter(None, (view.service_named(name) for name in dict(move.slots)))
        return tuple(filter(None, (view.revision(service.id, service.spec_version) for service in services)))

    async def _copy(self, move: Move) -> None:
        def reason(view: View) -> str:
            # A restore doesn't wait for an update: one that hangs may be the very reason for it.
            return (unfinished_work if move.is_restore else reason_to_wait)(view, move.volumes, move.source_id)

        await self._fill(move)
        untouched = await self._load_dump(move) if move.dump_id else ()
        if files := files_beside_dump(move, untouched):
            await self._fetch(move, files)
        if move.is_restore:
            await self._stage_in_pool(move, without=untouched)
        if reason(self._store.view):
            await self._until(reason, MAX_WAIT_SECONDS)
            if not move.is_restore:
                await self._make_passes(move)

        def plan(view: View) -> Sequence[Action]:
            now_ns = self._store.clock.now_ns()
            if obstacle := late_obstacle(view, move, now_ns):
                raise Conflict(obstacle)
            if begun := unfinished_work(view, move.volumes, move.source_id):
                raise OutOfSequence(begun)
            if not move.is_restore and (
                kept := reason_to_keep_any(view, tasks_using(view, move.volumes, move.source_id))
            ):
                # a member has failed during the last passes, so this phase starts over
                raise OutOfSequence(kept)
            copied = after_load(view, move, untouched) if untouched else move
            copied = replace(copied, warnings=self._upload_warnings or ())
            return steps.plan_stop(view, copied, self._work.ids.new, now_ns)

        await self._write(move, plan)

    async def _fill(self, move: Move) -> None:
        if move.is_from_pool:
            await self._clone(move)
        elif not move.is_restore:
            await self._stage_in_pool(move)
            await self._make_passes(move)
        elif move.stack_copy is not None:
            await fill_copies(self._work, move, move.stack_copy, self._until)
        elif not move.is_import:
            await self._fetch(move, move.snapshots)
        elif self._upload_warnings is None:
            self._report("unpacking")
            self._upload_warnings = await relay_upload(self._work, move)

    async def _clone(self, move: Move) -> None:
        for volume, snapshot_id in move.snapshots.items():
            self._report(f"opening snapshot {snapshot_id[:8]}")
            source = move.renamed_sources.get(volume, volume)
            call = pool_calls.CloneSnapshot(move_id=move.id, volume=volume, source=source, snapshot_id=snapshot_id)
            await self._streams.request(move.target_id, call)

    async def _stage_in_pool(self, move: Move, without: Sequence[str] = ()) -> None:
        on_arrival = stacks_on_arrival(self._store.view, move)
        stacks = {source: stack for source, stack in on_arrival.items() if source not in without}
        if not stacks:
            return
        try:
            await request_of_node(self._work, move.target_id, pool_calls.StageInPool(move_id=move.id, stacks=stacks))
        except Unavailable:
            raise
        except ShoalError as error:
            # it enters the pool later, or `status` says why not
            _log.warning("data arrives outside the pool", volumes=tuple(stacks), reason=error.message)

    async def _make_passes(self, move: Move) -> None:
        last_seconds, flaw = math.inf, ""
        for number in range(1, MAX_PASSES + 1):
            began_at = self._work.clock.monotonic()
            self._report("copying" if number == 1 else "copying what has changed", move.size_bytes * (number == 1))
            flaw = await self._make_pass(move, is_last=False)
            seconds = self._work.clock.monotonic() - began_at
            is_shrinking = SHORT_PASS_SECONDS < seconds < SHRINKING_SHARE * last_seconds
            was_small = number > 1 and self._work.progress[self._id].done_bytes < SMALL_PASS_BYTES
            if not flaw and (was_small or not is_shrinking):
                return
            last_seconds = seconds
        if flaw:
            raise Conflict(f"rsync failed: {flaw}")

    async def _make_pass(self, move: Move, is_last: bool) -> str:
        def count(size_bytes: int) -> None:
            progress = self._work.progress[self._id]
            self._work.progress[self._id] = replace(progress, done_bytes=progress.done_bytes + size_bytes)

        flaws = []
        for volume in move.copied:
            seal = calls.SealCopy(move_id=move.id, volume=volume)
            state = await self._streams.request(move.target_id, seal)
            if state.is_adopted:
                continue  # an earlier attempt has got further than this pass
            send = calls.SendCopy(
                copy_id=state.copy_id,
                volume=volume,
                may_have_links=state.may_have_links,
                is_last=is_last,
            )
            flaws.append(await relay_pass(self._streams, move, send, count))
            if not is_last:
                # now, so that the last pass has little to flush
                await self._streams.request(move.target_id, seal)
        return next(filter(None, flaws), "")

    async def _repository_of(self, move: Move) -> Repository:
        return await repository_on(self._work, move.target_id, find_repository(self._store.view, move.repository))

    async def _fetch(self, move: Move, snapshots: dict[str, str]) -> None:
        repository = await self._repository_of(move)
        for volume, snapshot_id in snapshots.items():
            if snapshot_id == move.dump_id:
                continue
            self._report(text := f"fetching snapshot {snapshot_id[:8]}")
            async with stream_to(self._work, move.target_id) as end:
                await end.send(
                    calls.FetchSnapshot(move_id=move.id, volume=volume, repository=repository, snapshot_id=snapshot_id)
                )
                while isinstance(frame := await end.receive(), calls.Transferred):
                    progress = Progress(text=text, done_bytes=frame.done_bytes, total_bytes=frame.total_bytes)
                    self._work.progress[self._id] = progress
                expect(frame, Done)

    async def _load_dump(self, move: Move) -> tuple[str, ...]:
        """Return the slot's volumes that the load has not written to."""
        repository, view = await self._repository_of(move), self._store.view
        call = calls.LoadDump(
            move_id=move.id,
            volumes=tuple(name for name, snapshot_id in move.snapshots.items() if snapshot_id == move.dump_id),
            repository=repository,
            snapshot_id=move.dump_id,
            service=trial_service(view, subject_of(view, move.loader_key), self._work.ids.new()),
        )
        if not call.service.load_command:
            raise Conflict("its service no longer has a load command")
        loaded = await follow_request(self._work, move.target_id, call, self._id)
        return tuple(name for name in call.volumes if name not in loaded.written)

    async def _await_stop(self, move: Move) -> None:
        """Wait until no task uses the volumes, and replace any that the scheduler placed just before it knew."""
        store = self._store
        while tasks := steps.tasks_to_await(store.view, move):
            if MOVES.get(store.view, move.id) != move:
                # nothing below would write or wait any more, and this loop would never let the daemon do anything else
                raise OutOfSequence("the move has ended")
            await self._write(
                move,
                lambda view: steps.plan_replacements(
                    view, steps.tasks_to_await(view, move), self._work.ids.new, store.clock.now_ns()
                ),
            )
            limit_ns = stop_all_ns(store.view.revision_of(task).spec for task in tasks) + STUCK_STOP_NS

            def reason(view: View) -> str:
                left = steps.tasks_to_await(view, move)
                is_over = not left or any(task.is_wanted for task in left)
                return "" if is_over else f"{view.revision_of(left[0]).spec.name}.{left[0].slot} is stopping"

            await self._until(reason, limit_ns / SECOND_NS)

    async def _finish(self, move: Move) -> None:
        await self._await_stop(move)
        self._report("switching" if move.is_restore else "copying the rest")
        if not move.is_restore:
            await self._make_pass(move, is_last=True)
        adopt = calls.AdoptCopies(move_id=move.id, volumes=move.copied, replaces=move.is_restore, labels=move.labels)
        adopt = replace(adopt, options=steps.options_of_bound_folders(self._work.store.view, move))
        adopt = replace(adopt, outdated=to_set_aside(self._store.view, move.copied, move.target_id))
        adopt = replace(adopt, is_kept_once=move.stack_copy is not None and move.stack_copy.is_kept_once)
        await self._streams.request(move.target_id, adopt)
        try:
            await self._until(lambda view: _unlisted(view, move, move.target_id, are_there=True), LISTING_SECONDS)
        except Conflict:
            # a restore that has replaced the data can't fail any more
            if not steps.may_have_swapped(move):
                raise

        def plan(view: View) -> Sequence[Action]:
            if (node := view.node(move.target_id)) is None:
                raise Conflict(steps.lost_node(view, move))
            now_ns = self._store.clock.now_ns()
            return [*steps.plan_completion(view, move, node, now_ns), *_repeat_steps(view, move, now_ns)]

        await self._write(move, plan)

    async def _tidy(self, move: Move) -> None:
        if self._store.view.node(move.spare_id) is not None:
            call: Call[Done] = calls.RetireVolumes(volumes=move.copied)
            if move.phase == Phase.FAILED:
                # a restored folder may be on shared storage, and so be the source's too
                names = (each for each in move.copied if not (move.is_restore and is_folder(each)))
                adopted = tuple(names) if move.source_id != move.target_id else ()
                call = calls.DiscardCopies(move_id=move.id, adopted=adopted)
            try:
                await self._streams.request(move.spare_id, call)
                if move.phase == Phase.DONE:
                    await self._until(
                        lambda view: _unlisted(view, move, move.spare_id, are_there=False), LISTING_SECONDS
                    )
            except Conflict as error:
                # somebody has begun to use it, so it isn't ours to remove
                _log.warning("the spare copy of a volume stays", volumes=move.volumes, reason=error.message)
        await self._write(move, lambda view: [MOVES.put(view, move.id, replace(move, is_tidy=True))])

    async def _fail(self, move: Move, error: str) -> None:
        _log.warning("a move of volumes has failed", volumes=move.volumes, reason=error)
        await self._write(move, lambda view: steps.plan_failure(view, move, error, self._store.clock.now_ns()))

    async def _write(self, move: Move, plan: Callable[[View], Sequence[Action]]) -> None:
        """Write a step, unless the move has changed since it was read."""
        await self._store.update(lambda view: plan(view) if MOVES.get(view, move.id) == move else ())

    async def _until(self, reason: Callable[[View], str], timeout_seconds: float) -> None:
        """Wait until there is no reason to. Raises Conflict."""
        follower, text = self._store.follow("task", "node", "service", "record"), ""
        try:
            async with asyncio.timeout(timeout_seconds):
                while text := reason(self._store.view):
                    self._report(f"waiting: {text}")
                    await follower.wait()
        except TimeoutError:
            raise Conflict(f"after {timeout_seconds:.0f} s, {text}") from None

    def _report(self, text: str, total_bytes: int = 0) -> None:
        self._work.progress[self._id] = Progress(text=text, total_bytes=total_bytes)


def _repeat_steps(view: View, move: Move, now_ns: int) -> Iterator[Action]:
    for service in filter(None, map(view.service_named, move.repeated_steps)):
        yield plan_forced_run(view, service, now_ns)


def _unlisted(view: View, move: Move, node_id: str, *, are_there: bool) -> str:
    node = view.node(node_id)
    is_known = node is None or all(
        has_volume(view, node, name) == are_there for name in move.named_volumes if not is_folder(name)
    )
    return "" if is_known else "a node has yet to report its volumes"
