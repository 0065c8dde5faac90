"""Runs one task on this node: carries out the decisions of `core.tasks.state_machine` with the engine and the network.

It survives restarts of the daemon: every step first looks for the result of an earlier attempt (a namespace, a
container, a running process) and continues from there.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import TypeVar

import structlog

from shoal.agent.draining import drain
from shoal.agent.host_ports import choose_host_ports, host_ports_of
from shoal.agent.listening import PortWatch
from shoal.agent.node_parts import NodeParts
from shoal.agent.page_check import PageCheck
from shoal.agent.stamps import Writer
from shoal.agent.task_checks import TaskChecks
from shoal.agent.task_sandbox import as_host_ports, confined_if_rehearsed, mesh_of, sandbox_request, with_service_names
from shoal.agent.task_stop import stop_container
from shoal.agent.volumes import image_files
from shoal.agent.volumes.anonymous import AnonymousVolumes
from shoal.agent.volumes.expected import ExpectedData
from shoal.agent.volumes.file_servers import served_plugin_volumes
from shoal.agent.volumes.host_names import host_name_of_data
from shoal.agent.volumes.project_files import filling_warnings, fillings_of
from shoal.core.containers.hosts import with_host_gateway
from shoal.core.containers.volume import data_of, with_inherited, with_undeclared_volume
from shoal.core.data.copies.stamps import stamped_mounts
from shoal.core.data.volumes.leases import EXPIRED_TEXT
from shoal.core.dispatch.routes import exposed_port
from shoal.core.services.data_sources import exclusive_mounts, written_mounts
from shoal.core.services.kinds import MAX_FINISHING_NS
from shoal.core.services.privileges import parse_privileges
from shoal.core.services.update_order import may_overlap
from shoal.core.settings.service import FAILOVER, is_routed
from shoal.core.standalone.network import port_conflict
from shoal.core.status.failed_tasks import failing_output
from shoal.core.tasks.container_config import container_config, task_name
from shoal.core.tasks.state_machine import Detail, Instruction, TaskEvent, advance, decide
from shoal.core.tasks.status_causes import exit_cause, exit_text
from shoal.core.tasks.waits import (
    wait_message,
)
from shoal.errors import Conflict, NoBindSource, NotFound, ShoalError
from shoal.lib.backoff import Backoff
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.container import (
    RESOLVER_ADDRESS,
    Container,
    ExitStatus,
    HealthStatus,
    RunStatus,
)
from shoal.model.containers.spec import Mount
from shoal.model.netstate import Sandbox, SandboxRequest
from shoal.model.node_port import AttachResponse
from shoal.model.objects import ContainerStatus, Revision, Task, TaskStatus
from shoal.model.routes import HTTP_PORT
from shoal.model.specs import PortConfig
from shoal.model.states import Lifetime, TaskCause, TaskState

_log = structlog.get_logger(__name__)
T = TypeVar("T")

RETRY_FIRST_SECONDS = 0.5
MAX_RETRY_SECONDS = 8.0
DATA_POLL_SECONDS = 1.0
# a task that takes longer is waiting for a plugin or a server, and lets the next one begin
MAX_PERMIT_SECONDS = 10.0
POOL_LEASE_TEXT = "task: killed because its node reached neither a leader nor its standby node (--standby-failover)"
SHUT_DOWN_TEXT = "task: stopped because its node was shut down"


class _TaskStopped(Exception):
    """The task was stopped while a step was in progress."""


class TaskRunner:
    """Runs one task from acceptance to its end.

    Args:
        parts: what the tasks of the node share.
        task: the assigned task; its status determines where to continue.
        revision: the spec it was created from.
        on_status: called with each new status.
        remembered: returns once everything reported so far would survive a kill of the daemon.
    """

    def __init__(
        self,
        parts: NodeParts,
        task: Task,
        revision: Revision,
        on_status: Callable[[Task], None],
        remembered: Callable[[], Awaitable[None]],
    ) -> None:
        self._parts = parts
        self.task = task
        self.revision = revision
        self._on_status = on_status
        self._remembered = remembered
        self._is_attached = False
        network = parts.network
        self._ports = PortWatch(
            revision.spec, network.listening_ports, network.request_task, lambda: self.task, self._set
        )
        self._checks = TaskChecks(parts, revision.spec, lambda: self.status, self._set)
        self._pages = PageCheck(network.request_task, lambda: self.task, self._set)
        self._volumes = AnonymousVolumes(parts, revision.spec, lambda: self.task, self._set, self._stamp)
        self._permit: asyncio.TimerHandle | None = None
        self._desired_changed = asyncio.Event()
        self._unwanted = asyncio.Event()
        if task.desired_state >= TaskState.SHUTDOWN:
            self._unwanted.set()
        self._name = task_name(revision.spec.name, task)
        container = self._find_container() if TaskState.STARTING <= task.status.state <= TaskState.RUNNING else None
        self._has_ended_unseen = container is not None and container.state.status == RunStatus.EXITED
        self._is_blameless = self._has_ended_unseen
        self._expected_data = ExpectedData(parts, task, revision.spec)
        if container is not None and container.state.status == RunStatus.RUNNING:
            parts.stamps.resume(task.id, self._as_writer(container))
        self._note_stopping()

    @property
    def status(self) -> TaskStatus:
        """The observed status of the task."""
        return self.task.status

    @property
    def has_unreported_end(self) -> bool:
        """Whether its container ended while the daemon was away, and its status doesn't say so yet."""
        return self._has_ended_unseen and not self.status.state.is_terminal

    def desire(self, state: TaskState) -> None:
        """Set a new desired state; it never goes back."""
        if state > self.task.desired_state:
            self.task = replace(self.task, desired_state=state)
            if state >= TaskState.SHUTDOWN:
                self._unwanted.set()
            self._desired_changed.set()
            self._note_stopping()

    def expect_stop(self) -> None:
        """Note that the task will be told to stop in a moment."""
        self.task = replace(self.task, is_leaving=True)
        self._note_stopping()

    def _note_stopping(self) -> None:
        if self.status.state.is_terminal:
            self._parts.stopping.discard(self._name)
        elif self.task.desired_state == TaskState.REMOVE:
            # its service may be back under another name
            sources = exclusive_mounts(self.revision.spec, self.task.service_id, self.task.slot)
            self._parts.stopping.add(self._name, sources)
        elif self.task.is_leaving or not self.task.is_wanted:
            self._parts.stopping.add(self._name)

    def follow(self, sent: Task) -> None:
        """Take over what depends on the service's current spec, even if the task is draining already."""
        if sent.is_wanted and not sent.is_leaving:
            self.task = replace(self.task, page_comparisons=sent.page_comparisons)
        if sent.keeps_volumes is not None:
            self.task = replace(self.task, keeps_volumes=sent.keeps_volumes)
            self._volumes.wake()
        self.task = replace(self.task, job_time_ns=sent.job_time_ns)
        if sent.drain_ns is not None:
            self.task = replace(self.task, drain_ns=sent.drain_ns)

    async def run(self) -> None:
        """Run the task to its end; returns after it has ended and its network is removed."""
        try:
            await self._run()
        finally:
            self._release_permit()
            await self._ports.close()
            await self._volumes.stop_watching()

    async def _run(self) -> None:
        backoff = Backoff(RETRY_FIRST_SECONDS, MAX_RETRY_SECONDS)
        while True:
            try:
                if not await self._step():
                    return
                backoff.reset()
            except _TaskStopped:
                continue
            except asyncio.CancelledError:
                raise
            except Exception as error:
                self._release_permit()
                # a failure of the disk, a subprocess or the kernel, not a refusal: try again while the task is wanted
                delay = backoff.next_delay_seconds()
                _log.exception("a step of a task failed, will retry", task=self.task.id, retry_seconds=delay)
                self._set(replace(self.status, err=str(error), cause="", wait=None))
                await self._wait_for(self._desired_changed, delay)

    async def _step(self) -> bool:
        """Perform one step; returns False when the task has ended."""
        instruction = decide(self.status.state, self.task.desired_state)
        if instruction in (Instruction.STOP, Instruction.NOTHING):
            self._release_permit()
        if instruction is Instruction.STOP:
            await self._stop()
            return True
        if instruction is Instruction.NOTHING:
            if self.status.state.is_terminal:
                await self._clean()
                return False
            self._desired_changed.clear()
            if decide(self.status.state, self.task.desired_state) is Instruction.NOTHING:
                await self._desired_changed.wait()
            return True
        next_instruction = self._advance(TaskEvent.PROCEED)
        if next_instruction is Instruction.PREPARE:
            await self._refusable(self._prepare)
        elif next_instruction is Instruction.START:
            await self._refusable(self._start)
        elif next_instruction is Instruction.WAIT:
            watching = asyncio.create_task(self._ports.follow(), name=f"ports of {self.task.id}")
            container = self._find_container()
            checking = self._checks.start(container) if container is not None else []
            try:
                await self._wait()
            finally:
                await cancel_and_wait(watching, *checking)
        return True

    async def _refusable(self, step: Callable[[], Awaitable[None]]) -> None:
        """Perform a step; a permanent refusal by the engine ends the task."""
        try:
            await step()
        except ShoalError as error:
            _log.info("task refused", task=self.task.id, reason=error.message)
            cause = TaskCause.MISSING_BIND_SOURCE if isinstance(error, NoBindSource) else ""
            self._advance(TaskEvent.REFUSED, Detail(err=error.message, cause=cause))

    # -- steps

    async def _prepare(self) -> None:
        parts = self._parts
        container = self._find_container()
        if container is None:
            if self.task.began_as_spare and not parts.engine.has_spare_memory():
                raise Conflict("its node lacks the memory to start it before its turn")
            if self.task.lifetime:
                self._set(replace(self.status, hostname=self.task.hostname, lifetime=self.task.lifetime))
            spec = self.revision.spec.task_template.container_spec
            await self._while_wanted(parts.policy.check(parse_privileges(self.revision.spec.labels)))
            payloads = await self._while_wanted(parts.payloads.for_container(spec))
            image_id = await self._while_wanted(parts.images.find(self.revision, self.task))
            await self._await_data()
            await self._volumes.take_over(is_starting=False)
            fillings = await self._while_wanted(fillings_of(parts, self.task, self.revision))
            await self._acquire_permit()
            host_ports = self.status.host_ports or choose_host_ports(self.revision.spec)
            wanted = as_host_ports(host_ports, self.revision.spec)
            if wanted and (conflict := port_conflict(wanted, parts.engine.list())):
                raise Conflict(conflict)
            request, sandbox = await self._attach(host_ports)
            task = replace(self.task, hostname=socket.gethostname() if request.host_network else self.status.hostname)
            config = container_config(task, self.revision, parts.node_id, parts.description, image_id, payloads)
            config = replace(config, fillings=fillings, release=self.revision.meta.created_version)
            config = with_undeclared_volume(config, parts.engine.images.get(image_id))
            if hostname := await host_name_of_data(parts.engine, task, self.revision.spec, config):
                self._set(replace(self.status, hostname=hostname))
                config = replace(config, hostname=hostname)
            host_address = "127.0.0.1" if request.host_network else parts.network.host_address()
            config = replace(
                config,
                hosts=with_host_gateway(config.hosts, (host_address,)),
                network_namespace=sandbox.path,
                # containers on the routing mesh alone have no service names to resolve and use the host's name servers
                networks=(*mesh_of(self.task), *sandbox.networks),
                resolver_address=RESOLVER_ADDRESS if request.overlays and not request.host_network else "",
                addresses=sandbox.addresses,
                host_ports=request.host_ports,
            )
            container = await parts.engine.create(with_inherited(config, self.task.inherited_volumes))
        else:
            # created before the daemon was killed, possibly before the status was recorded
            host_ports = host_ports_of(container, self.revision.spec)
        if parts.pool is not None:
            await self._while_wanted(parts.pool.admit(self.task, self.revision.spec, container))
        if container.config.fillings:
            self._release_permit()
            await self._while_wanted(parts.engine.prepare_fillings(container.id))
        self._set(replace(self.status, warning="; ".join(parts.engine.volumes.warnings(container.config))))
        self._volumes.note(container)
        if is_routed(self.revision.spec.labels):
            image = parts.engine.images.of_container(container.image_id)
            port = exposed_port(image.exposed_ports)
            self._set(replace(self.status, exposed_port=port or HTTP_PORT, finds_its_port=not port))
        detail = Detail(container=ContainerStatus(container_id=container.id), host_ports=host_ports)
        self._advance(TaskEvent.PREPARED, detail)

    async def _start(self) -> None:
        container = self._find_container()
        if container is None:
            raise NotFound("the task's container no longer exists")
        if container.state.status == RunStatus.CREATED:
            if container.config.awaits_client:
                self._release_permit()
                await self._while_wanted(self._parts.engine.streams.wait_for_client(container.id))
            # again, since the task before this one may have run until now
            await self._await_data()
            await self._await_pool_lease(container)
            async with self._through_gates(container):
                await self._acquire_start_permit()
                await self._volumes.take_over(is_starting=True)
                if self.task.follows_compose:
                    self._warn(await image_files.before_start(self._parts, container))
                await self._stamp(container.id)
                if not self._is_attached:
                    # the host may have rebooted since the container was created, which removes the namespace
                    await self._attach(self.status.host_ports)
                if self._parts.pool is not None:
                    await self._parts.pool.bind_to_lease(container)
                container = await self._parts.engine.start(container.id)
        self._volumes.watch(container.id)
        if self.task.follows_compose:
            await image_files.after_change(self._parts, container)
        if container.config.fillings:
            self._warn(await asyncio.to_thread(filling_warnings, self._parts, container.config))
        status = ContainerStatus(container_id=container.id, pid=container.state.pid)
        has_checks = container.state.health is not None or self._checks.ready_command
        if has_checks or self.task.awaited_ports or self.task.page_comparisons:
            # the task stays STARTING until it works, but its container is reported now
            self._set(replace(self.status, container=status))
            await self._entrust(container)
            async with self._pages.asking_old_task():
                is_ready = await self._while_wanted(self._becomes_ready(container))
            if not is_ready:
                await self._wait()
                return
        await self._ports.poll()
        image = self._parts.images.pin(self.revision, container.image_id)
        self._advance(TaskEvent.STARTED, Detail(container=status, image=image))

    async def _becomes_ready(self, container: Container) -> bool:
        """Wait until a container is healthy, listens, is ready and answers; False if it fails first."""
        has_check = container.state.health is not None
        if has_check and not await self._checks.wait_until_healthy(self.task, container):
            return False
        # the leader may send traffic to a task whose ports are reported (`core/dispatch/open_ports.py`)
        if self.task.awaited_ports and not await self._checks.wait_until_ready(container.id):
            return False
        await self._ports.wait(self._is_running, is_healthy=has_check)
        if not self._is_running() or not await self._checks.wait_until_ready(container.id):
            return False
        if self.task.page_comparisons or self.status.bad_page:
            await self._ports.poll()
            await self._pages.wait(self._is_running)
        return self._is_running()

    def _is_running(self) -> bool:
        container = self._find_container()
        return container is not None and container.state.status != RunStatus.EXITED

    async def _wait(self) -> None:
        container = self._find_container()
        if container is None:
            self._advance(TaskEvent.EXITED_WITH_ERROR, Detail(err="the task's container no longer exists"))
            return
        await self._entrust(container)
        # an earlier version may have started it
        self._volumes.note(container)
        self._volumes.watch(container.id)
        self._set(replace(self.status, served_plugin_volumes=served_plugin_volumes(container)))
        if self.status.image is None:
            self._set(replace(self.status, image=self._parts.images.pin(self.revision, container.image_id)))
        is_unhealthy = False
        if container.state.health is not None:
            unhealthy = self._parts.engine.wait_for_health(container.id, frozenset({HealthStatus.UNHEALTHY}))
            is_unhealthy = await self._while_wanted(unhealthy) is not None
        if is_unhealthy:
            exit_status = await self._end_unhealthy(container.id)
        else:
            exit_status = await self._while_wanted(self._parts.engine.wait(container.id))
        await self._end_writing(container)
        if exit_status.code == 0 and self._was_stopped_by_shutdown(exit_status):
            known = ContainerStatus(container_id=container.id, exit_code=0)
            self._advance(TaskEvent.EXITED_WITH_ERROR, Detail(err=SHUT_DOWN_TEXT, container=known))
        elif exit_status.code == 0 and not is_unhealthy:
            if self.status.lifetime and exit_status.finished_at_ns - container.state.started_at_ns > MAX_FINISHING_NS:
                self._set(replace(self.status, lifetime=Lifetime.ENDLESS))
            known = ContainerStatus(container_id=container.id, exit_code=0)
            self._advance(TaskEvent.EXITED_CLEANLY, Detail(container=known))
        else:
            self._fail(container.id, exit_status, is_unhealthy)

    def _was_stopped_by_shutdown(self, exit_status: ExitStatus) -> bool:
        """Whether the container ended unseen before the machine booted. It had not finished its work, then."""
        clock = self._parts.clock
        booted_at_ns = clock.now_ns() - round(clock.monotonic() * SECOND_NS)
        return self._has_ended_unseen and exit_status.finished_at_ns < booted_at_ns

    async def _end_unhealthy(self, container_id: str) -> ExitStatus:
        """Stop an unhealthy container, with its usual grace period."""
        _log.info("stopping a task's unhealthy container", task=self.task.id, container=container_id)
        await self._parts.engine.stop(container_id)
        return await self._parts.engine.wait(container_id)

    def _fail(self, container_id: str, exit_status: ExitStatus, is_unhealthy: bool) -> None:
        code = exit_status.code
        known = ContainerStatus(container_id=container_id, exit_code=code if code is not None else -1)
        has_lost_lease = self._parts.gates.has_run_out(self.task.id)
        text = EXPIRED_TEXT if has_lost_lease else exit_text(exit_status, is_unhealthy)
        if self._parts.pool is not None and self._parts.pool.has_lost_lease(container_id):
            has_lost_lease, text = True, POOL_LEASE_TEXT
        self._is_blameless = self._is_blameless or has_lost_lease
        cause = "" if has_lost_lease else exit_cause(exit_status, is_unhealthy)
        container = self._find_container() if is_unhealthy else None
        output = failing_output(container.state.health) if container is not None else ""
        self._advance(TaskEvent.EXITED_WITH_ERROR, Detail(err=text, cause=cause, container=known, health_output=output))

    async def _stop(self) -> None:
        container = self._find_container()
        detail = Detail()
        if container is not None:
            detail = await stop_container(self._parts, self.revision.spec, container, lambda: self.task, self._set)
        await self._end_writing(container)
        self._advance(TaskEvent.STOPPED, replace(detail, health_output=self.status.health_output))

    async def drain(self) -> None:
        """Let the task finish its open connections."""
        await drain(self.revision.spec, lambda: self.task, self._parts.network.connections)

    async def _clean(self) -> None:
        """Release the network. The container stays, for its log, until the task is removed."""
        # recorded first: otherwise a daemon killed now would restart the task in a namespace that no longer exists
        await self._remembered()
        await self._parts.stamps.end(self.task.id)
        await self._detach()

    async def remove(self) -> None:
        """Delete everything of a removed task."""
        container = self._find_container()
        if container is not None:
            await self._parts.engine.remove(container.id, force=True)
        await self._detach()

    # -- parts of steps

    async def _await_data(self) -> None:
        while wait := await self._expected_data.reason_to_wait():
            self._release_permit()
            self._set(replace(self.status, err=wait_message(wait), wait=wait))
            await self._while_wanted(asyncio.sleep(DATA_POLL_SECONDS))
        if self.status.wait is not None:
            self._set(replace(self.status, err="", wait=None))

    def _as_writer(self, container: Container) -> Writer:
        mounts = stamped_mounts(self.revision.spec, self.task.service_id, self.task.slot)
        kept = {name: Mount(target=target) for target, name in self.status.kept_volumes.items()}
        return Writer(self.task.service_id, container.id, kept | mounts)

    async def _stamp(self, container_id: str) -> None:
        await self._parts.stamps.begin(self.task.id, self._as_writer(self._parts.engine.get(container_id)))

    async def _end_writing(self, container: Container | None) -> None:
        """The report of a task's end must name what it has saved at the last moment, as Redis does."""
        await self._volumes.stop_watching()
        if container is not None:
            await self._volumes.look(container.id)
            if self.task.follows_compose and container.state.started_at_ns:
                await image_files.after_change(self._parts, container)
        await self._parts.stamps.end(self.task.id)

    async def _attach(self, host_ports: tuple[PortConfig, ...]) -> tuple[SandboxRequest, Sandbox]:
        """Create the task's namespace; return the request and the result."""
        local = await self._parts.own_networks.join(self.task, self.revision)
        request = confined_if_rehearsed(self._sandbox_request(host_ports, local), self.task, self.revision.spec)
        sandbox = await self._parts.network.attach(request)
        self._is_attached = True
        return request, replace(sandbox, networks=with_service_names(sandbox.networks, local, self.revision))

    @contextlib.asynccontextmanager
    async def _through_gates(self, container: Container) -> AsyncIterator[None]:
        """Wait until no backup reads the task's volumes, and it has its lease if it needs one."""
        gates, duration_ns = self._parts.gates, FAILOVER.of(self.revision.spec.labels)
        while obstacle := gates.obstacle(self.task.id, data_of(container.config), duration_ns):
            self._release_permit()
            self._set(replace(self.status, message=obstacle))
            await self._while_wanted(gates.next_change().wait())
        with gates.passing(data_of(container.config)):
            if duration_ns:
                await gates.arm(self.task.id, container.id)
            yield

    async def _await_pool_lease(self, container: Container) -> None:
        def waiting() -> None:
            self._release_permit()
            self._set(replace(self.status, message="waits for the leader to renew the lease of its node's pool"))

        if self._parts.pool is not None:
            await self._while_wanted(self._parts.pool.await_lease(container, waiting))

    async def _acquire_start_permit(self) -> None:
        """Wait until no task with its slot or data is stopping here, unless the service lets them overlap."""
        stopping, overlaps = self._parts.stopping, may_overlap(self.revision.spec)
        sources = written_mounts(self.revision.spec, self.task.service_id, self.task.slot)
        await self._acquire_permit()
        while not overlaps and (other := stopping.in_the_way_of(self._name, sources)):
            self._release_permit()
            self._set(replace(self.status, message=f"waits for {other} to stop"))
            await self._while_wanted(stopping.wait_for(other))
            await self._acquire_permit()

    async def _acquire_permit(self) -> None:
        if self._permit is None:
            await self._while_wanted(self._parts.start_permits.acquire())
            self._permit = asyncio.get_running_loop().call_later(MAX_PERMIT_SECONDS, self._release_permit)

    def _release_permit(self) -> None:
        if self._permit is not None:
            self._permit.cancel()
            self._permit = None
            self._parts.start_permits.release()

    async def _entrust(self, container: Container) -> None:
        """Let a running container keep the task's namespace, then let the next task start."""
        if container.state.status == RunStatus.RUNNING and container.state.pid:
            with contextlib.suppress(ShoalError):
                await self._parts.network.entrust(self.task.id, container.state.pid)
        self._release_permit()

    async def _detach(self) -> None:
        await self._parts.network.detach(self.task.id)
        await self._parts.own_networks.leave(self.task.id)

    def _find_container(self) -> Container | None:
        """Find the task's container, even if it was renamed or its creation was never recorded."""
        known = self.status.container.container_id if self.status.container is not None else ""
        for reference in (known, self._name):
            if reference:
                try:
                    return self._parts.engine.get(reference)
                except NotFound:
                    continue
        return None

    def _sandbox_request(
        self, host_ports: tuple[PortConfig, ...], local_attachments: tuple[AttachResponse, ...]
    ) -> SandboxRequest:
        container = self.revision.spec.task_template.container_spec
        dns = container.dns_config if container is not None else None
        configs = self.revision.spec.task_template.networks
        ports = as_host_ports(host_ports, self.revision.spec)
        return sandbox_request(self.task, ports, dns.nameservers if dns is not None else (), local_attachments, configs)

    # -- state

    def _advance(self, event: TaskEvent, detail: Detail | None = None) -> Instruction:
        status, instruction = advance(self.status, event, self._parts.clock.now_ns(), detail)
        self._set(replace(status, interrupted=self._is_blameless and status.state == TaskState.FAILED))
        return instruction

    def _warn(self, warnings: Iterable[str]) -> None:
        self._set(replace(self.status, warning="; ".join(filter(None, (self.status.warning, *warnings)))))

    def _set(self, status: TaskStatus) -> None:
        assert status.state >= self.status.state, "the state of a task only moves forward"
        if status != self.status:
            self.task = replace(self.task, status=status)
            self._note_stopping()
            self._on_status(self.task)

    async def _while_wanted(self, work: Awaitable[T]) -> T:
        """Await `work`. If the task is stopped meanwhile, cancel it and raise `_TaskStopped`."""
        working = asyncio.ensure_future(work)
        unwanted = asyncio.ensure_future(self._unwanted.wait())
        try:
            await asyncio.wait({working, unwanted}, return_when=asyncio.FIRST_COMPLETED)
            if working.done():
                return working.result()
            raise _TaskStopped
        finally:
            unwanted.cancel()
            if not working.done():
                await cancel_and_wait(working)

    async def _wait_for(self, event: asyncio.Event, timeout_seconds: float) -> None:
        event.clear()
        try:
            async with asyncio.timeout(timeout_seconds):
                await event.wait()
        except TimeoutError:
            return
