"""Deliberate faults in the code, at least one for each rule, which the simulation of the cluster must detect."""

from __future__ import annotations

import ast
import contextlib
import inspect
import pkgutil
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from types import CodeType, FunctionType


@dataclass(frozen=True)
class Mutation:
    """Changes the function `target`, below `shoal`: `new` replaces the text `old`, or without that, comes first.

    It must break `rule` within `max_seeds`.
    """

    rule: str
    target: str
    new: str
    old: str = ""
    max_seeds: int = 300
    is_light: bool = True

    @property
    def function(self) -> FunctionType:
        return inspect.unwrap(pkgutil.resolve_name(f"shoal.{self.target}"))

    def compile(self) -> CodeType:
        source = textwrap.dedent(inspect.getsource(self.function))
        assert self.old in source, f"{self.target} no longer contains {self.old}"
        tree = ast.parse(source.replace(self.old, self.new) if self.old else source)
        if not self.old:
            tree.body[0].body[:0] = ast.parse(self.new).body
        module = compile(tree, f"<mutated {self.target}>", "exec")
        return next(each for each in module.co_consts if getattr(each, "co_name", "") == self.function.__name__)


MUTATIONS = {
    "homes_that_are_ignored": Mutation("returns-to-its-data", "core.data.volumes.homes:Homes.of_task", "return None"),
    "leaving_tasks_that_count": Mutation(
        "replicas-stay-apart", "core.schedule.successors:Successors._examine", "return"
    ),
    "homes_that_are_not_recorded": Mutation(
        "returns-to-its-data",
        "core.data.copies.catalog:Catalog.plan",
        "return [Replace(object=each) for each in changed_nodes]",
    ),
    "nothing_is_stateful": Mutation("stateful-waits", "core.services.stateful:is_stateful", "return False"),
    "waiting_without_a_reason": Mutation("waiting-is-explained", "core.tasks.waits:wait_message", "return 'waits'"),
    "silent_loss_of_data": Mutation("lost-data-is-reported", "core.tasks.data_texts:data_notice", "return ''"),
    "nodes_that_do_not_wait": Mutation("one-at-a-time-on-a-node", "agent.stopping:StoppingTasks.add", "return"),
    "replacements_that_do_not_wait": Mutation("slot-runs-once", "core.orchestrate.restart:stop_deadline", "return"),
    "a_minute_of_grace": Mutation(
        "grace-is-honoured",
        "agent.task_stop:stop_container",
        "engine.stop(container.id, 60,",
        "engine.stop(container.id,",
    ),
    "lost_tasks_that_are_stopped_at_once": Mutation(
        "returning-node-keeps-tasks", "core.orchestrate.slots:is_stranded", "return False"
    ),
    "plain_containers_with_a_revision": Mutation(
        "no-unexpected-errors", "core.schedule.stranded_peers:stranded_peer", "is False:", "is None:"
    ),
    "failover_without_delay": Mutation("failover-is-delayed", "core.services.stateful:failover_delay_ns", "return 0"),
    "a_network_that_misses_lost_nodes": Mutation(
        "down-node-gets-no-traffic", "manager.sessions.network_feed:_seen_by_tasks", "return None"
    ),
    "last_tasks_that_are_given_up": Mutation(
        "last-task-keeps-traffic", "core.dispatch.traffic:_is_given_up", "return True"
    ),
    "dead_tasks_that_stay_reachable": Mutation(
        "replaced-task-is-cut-off", "core.dispatch.traffic:_is_given_up", "return False"
    ),
    "shutdowns_without_notice": Mutation("host-leaves-traffic-first", "agent.shutdown:_announce", "return True"),
    "shutdowns_that_hang": Mutation("shutdown-ends", "agent.shutdown:_announce", "await asyncio.Event().wait()"),
    "tasks_that_never_serve": Mutation("running-task-gets-traffic", "core.dispatch.ingress:is_serving", "return False"),
    "names_without_certificates": Mutation(
        "routes-are-served", "manager.routes.certificate_loop:CertificateLoop._plan", "return {}"
    ),
    "routes_that_keep_stopping_tasks": Mutation(
        "gateways-let-go-first",
        "core.dispatch.routes:_serving",
        "(task for task in view.tasks_of_service(service.id) if task.status.state == TaskState.RUNNING)",
        "serving_tasks(traffic_of(view, service.id))",
    ),
    "lists_with_lost_tasks": Mutation("lists-are-right", "core.tasks.reachability:as_reachable", "return task"),
    "lost_tasks_without_stand_ins": Mutation(
        "down-node-holds-nothing-up", "core.orchestrate.restart:Restarts._stand_in", "return"
    ),
    "networks_that_do_not_wait_for_slow_tasks": Mutation(
        "unused-network-is-removed", "manager.control.networks:NetworkControl.remove", "0", "remaining.stop_seconds"
    ),
    "schedules_that_wait_for_lost_tasks": Mutation(
        "schedules-run", "core.tasks.reachability:as_reachable", "return task"
    ),
    "every_release_has_run": Mutation(
        "rollback-returns-to-what-ran", "core.orchestrate.rollout_requests:CurrentRelease._is_stable", "return True"
    ),
    "secrets_that_roll_out_on_their_own": Mutation(
        "deployment-is-one-revision", "manager.control.payloads:plan_payload_update", "deployment = None"
    ),
    "rollbacks_to_what_is_gone": Mutation(
        "references-exist", "manager.control.service_plans:check_restorable", "return"
    ),
    "crashes_that_are_forgotten": Mutation(
        "restart-is-delayed", "core.orchestrate.reap:_cause_of_restart", "return []"
    ),
    "tasks_that_await_no_port": Mutation("working-task-stays", "agent.listening:PortWatch.wait", "return"),
    "drains_that_stop_first": Mutation(
        "drain-starts-first", "core.orchestrate.evacuation:is_evacuated", "return False"
    ),
    "the_newest_port_for_all": Mutation(
        "requests-reach-the-open-port",
        "core.dispatch.ingress:_ports_by_revision",
        "if False:",
        "if version != service.spec_version:",
    ),
    "restarts_with_the_newest_release": Mutation(
        "bad-release-does-not-spread",
        "core.orchestrate.slot_release:_kept_revision",
        "return None",
        max_seeds=1000,
    ),
    "a_ratio_of_tasks": Mutation(
        "failure-ratio-counts-slots",
        "core.orchestrate.rollout_failure:_are_tolerated",
        "if any(each.task.failures_before for each in culprits): return False",
        max_seeds=1000,
    ),
    "deployments_that_erase_the_target": Mutation(
        "rollback-target-stays", "core.orchestrate.comparison:is_same_spec", "return False"
    ),
    "secrets_that_no_update_keeps": Mutation(
        "rollback-target-stays", "manager.control.rollback_target:check_no_update_needs", "return"
    ),
    "rollbacks_that_wait_for_dependencies": Mutation(
        "rollback-waits-for-no-service",
        "core.schedule.dependencies:what_is_waited_for",
        "False",
        "is_rollback(service)",
    ),
    "updates_without_an_end": Mutation("updates-end", "core.orchestrate.rollout:_conclude", "return context.rollout"),
    "updates_that_end_in_a_pause": Mutation(
        "good-release-completes", "core.orchestrate.rollout_failure:shortage", "return 'for no reason'", max_seeds=50
    ),
    "no_automatic_rollback": Mutation(
        "bad-release-is-undone", "manager.control.rollback_target:rollback_target", "return None", max_seeds=50
    ),
    "canaries_without_a_limit": Mutation(
        "canary-stays-alone", "core.orchestrate.slot_release:trial_size", "return slot_count"
    ),
    "blue_tasks_that_restart_as_green": Mutation(
        "blue-green-is-unmixed", "core.orchestrate.slot_release:_kept_revision", "return None", max_seeds=1000
    ),
    "silent_pauses": Mutation("paused-update-is-reported", "core.status.releases:release_finding", "return None"),
    "first_batches_without_a_trial": Mutation(
        "first-batch-is-monitored", "core.orchestrate.update:capacity", "False", "progress.is_undecided"
    ),
    "tasks_that_are_never_outdated": Mutation(
        "completed-means-replaced", "core.orchestrate.slots:is_dirty", "return False"
    ),
    "updates_that_overlook_failures": Mutation(
        "failure-is-not-completed",
        "core.orchestrate.update_progress:_measure_slot",
        "if has_ended_by_itself(task) or task.failures_before: verdict, before = Verdict.PASSED, None",
    ),
    "promotions_that_are_overlooked": Mutation(
        "nothing-left-to-plan",
        "manager.loops.reconcilers:_node_matters",
        "replace(old, meta=new.meta, manager_status=new.manager_status)",
        "replace(old, meta=new.meta)",
    ),
    "nodes_that_stay_ready": Mutation(
        "node-states-are-true", "manager.sessions.dispatcher:Dispatcher._mark_down", "return"
    ),
    "loops_that_end_when_refused": Mutation(
        "leader-loops-last", "manager.leader:_keep_running", "return", "await asyncio.sleep(RESUME_SECONDS)"
    ),
    "demotions_side_by_side": Mutation("a-manager-remains", "store.write_locks:is_relied_on", "return False"),
    "tasks_that_are_never_replaced": Mutation(
        "every-slot-runs", "core.orchestrate.slots:should_restart", "return False"
    ),
    "tasks_that_are_never_told_to_stop": Mutation(
        "nothing-else-runs",
        "agent.runner:TaskRunner.desire",
        "if state >= TaskState.SHUTDOWN: return",
    ),
    "drains_that_count_as_failures": Mutation(
        "only-failures-count", "core.orchestrate.slots:counted_failures", "return list(history)"
    ),
    "retries_on_the_same_node": Mutation(
        "failing-node-is-avoided", "core.placement.failing_nodes:FailingNodes.avoidance_of", "return Avoidance()"
    ),
    "success_that_counts_as_failure": Mutation(
        "run-once-succeeds", "core.orchestrate.trial:has_succeeded", "return False"
    ),
    "dependencies_that_are_ignored": Mutation(
        "dependency-orders-starts", "core.schedule.dependencies:what_is_waited_for", "return None"
    ),
    "earlier_migrations_that_count": Mutation(
        "migration-comes-first", "core.schedule.dependencies:_is_outdated", "return False", max_seeds=1000
    ),
    "labels_of_homes_that_are_ignored": Mutation(
        "stays-at-home",
        "core.data.volumes.homes:Homes.of_task",
        "if True:",
        "if not HOME.is_set(service.spec.labels):",
        max_seeds=1000,
    ),
    "restarts_that_wait_for_dependencies": Mutation(
        "crashed-task-is-replaced",
        "core.schedule.plan:hold_back",
        "not (waits[task.service_id] or task.is_restart and 'shoal.depends-on' in view.revision_of(task).spec.labels)",
        "wait is None or task.is_restart",
    ),
    "names_only_for_healthy_tasks": Mutation("host-names-resolve", "network.names.table:_early_names", "return {}"),
    "drains_of_the_first_revision": Mutation("drain-is-current", "agent.runner:TaskRunner.follow", "return"),
    "entries_applied_by_the_own_clock": Mutation(
        "one-log",
        "store.store:Store.apply",
        "replace(entry, at_ns=self.clock.now_ns()), index)",
        "entry, index)",
        max_seeds=3,
        is_light=False,
    ),
    "writes_that_are_not_durable": Mutation(
        "log-is-on-disk", "raft.disk:LogDatabase.write", "return", max_seeds=30, is_light=False
    ),
    "reads_without_a_barrier": Mutation(
        "linearizable", "raft.driver:RaftDriver.read_barrier", "return self.applied_index", max_seeds=30, is_light=False
    ),
    "names_that_are_not_unique": Mutation(
        "linearizable", "store.apply:_Transaction._check_claims", "return", max_seeds=30, is_light=False
    ),
    "reports_that_revive_tasks": Mutation(
        "tasks-go-forward",
        "store.apply:_Transaction._patch_task",
        '"status": status, "desired_state": TaskState.RUNNING,',
        '"status": status,',
    ),
    "addresses_that_are_given_twice": Mutation("claims-are-unique", "store.tables:task_addresses", "return ()"),
    "demoted_managers_that_stay": Mutation(
        "managers-recover", "manager.group.membership:MemberControl._demote", "return", max_seeds=30, is_light=False
    ),
    "a_reaper_that_raises": Mutation("no-unexpected-errors", "core.orchestrate.reap:plan_reaping", "raise KeyError"),
}


@contextlib.contextmanager
def mutated(name: str | None) -> Iterator[None]:
    """Run with a mutation, or without any."""
    if name is None:
        yield
        return
    function = MUTATIONS[name].function
    original, function.__code__ = function.__code__, MUTATIONS[name].compile()
    try:
        yield
    finally:
        function.__code__ = original
