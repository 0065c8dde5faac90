"""Builds Prometheus metrics for a node and its swarm from plain records."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from shoal.core.data.backups.findings import age_seconds, backup_states
from shoal.core.routes.findings import CertificateStatus
from shoal.core.services.defaults import wanted_replicas
from shoal.core.status.auto_update import followed_tags
from shoal.core.tasks.reachability import is_down
from shoal.lib.units import SECOND_NS
from shoal.model.containers.container import Container, RunStatus
from shoal.model.containers.streams import ContainerStats
from shoal.model.objects import Node, Service, Task
from shoal.model.routes import RouteTraffic
from shoal.model.states import TaskState
from shoal.model.status.consensus import ConsensusStatus
from shoal.model.status.finding import Finding
from shoal.store.view import View

SERVICE_LABEL = "com.docker.swarm.service.name"
TASK_LABELS = ("service", "task", "container")


def metrics_text(families: Iterable[Metric]) -> bytes:
    """Format metric families in Prometheus' text format."""
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_StaticCollector(families))
    return generate_latest(registry)


class _StaticCollector:
    """Adapts finished metric families to the collector interface of the Prometheus client."""

    def __init__(self, families: Iterable[Metric]) -> None:
        self._families = tuple(families)

    def collect(self) -> Iterator[Metric]:
        """Yield the families."""
        yield from self._families


def node_families(version: str, node_id: str, containers: Iterable[Container], image_count: int) -> Iterator[Metric]:
    """Yield the metrics of any node: its version and id, and its containers by state."""
    about = GaugeMetricFamily("shoal_node_info", "This node; always 1", labels=("version", "node"))
    about.add_metric((version, node_id), 1)
    yield about
    by_state = Counter(container.state.status for container in containers)
    counts = GaugeMetricFamily("shoal_containers", "Containers of this node by state", labels=("state",))
    for state in RunStatus:
        counts.add_metric((state,), by_state[state])
    yield counts
    yield GaugeMetricFamily("shoal_images", "Images of this node", value=image_count)


def usage_families(samples: Iterable[tuple[Container, ContainerStats]]) -> Iterator[Metric]:
    """Yield the resource usage of running containers."""
    processor = CounterMetricFamily(
        "shoal_container_cpu_seconds", "Processor time used since the container started", labels=TASK_LABELS
    )
    memory = GaugeMetricFamily("shoal_container_memory_bytes", "Memory in use", labels=TASK_LABELS)
    limit = GaugeMetricFamily("shoal_container_memory_limit_bytes", "Its memory limit", labels=TASK_LABELS)
    processes = GaugeMetricFamily("shoal_container_processes", "Processes and threads", labels=TASK_LABELS)
    received = CounterMetricFamily("shoal_container_network_received_bytes", "Bytes received", labels=TASK_LABELS)
    sent = CounterMetricFamily("shoal_container_network_sent_bytes", "Bytes sent", labels=TASK_LABELS)
    for container, stats in samples:
        if not stats.at_ns:
            continue  # it has stopped meanwhile
        labels = (container.config.labels.get(SERVICE_LABEL, ""), container.config.name, container.id)
        processor.add_metric(labels, stats.cpu.total_ns / SECOND_NS)
        memory.add_metric(labels, stats.memory.usage)
        limit.add_metric(labels, stats.memory.limit)
        processes.add_metric(labels, stats.process_count)
        received.add_metric(labels, sum(interface.received_bytes for interface in stats.interfaces))
        sent.add_metric(labels, sum(interface.sent_bytes for interface in stats.interfaces))
    yield from (processor, memory, limit, processes, received, sent)


def consensus_families(status: ConsensusStatus) -> Iterator[Metric]:
    """Yield a manager's status in the Raft group."""
    for name, text, value in (
        ("shoal_raft_is_leader", "Whether this manager leads", status.is_leader),
        ("shoal_raft_has_leader", "Whether a leader with a quorum is known", status.has_leader),
        ("shoal_raft_term", "The term of the Raft group", status.term),
        ("shoal_raft_applied_index", "The last entry of the log that was applied", status.applied_index),
        ("shoal_raft_members", "Members of the Raft group", status.members),
        ("shoal_raft_members_reachable", "Members that were heard from recently", status.members_reachable),
    ):
        yield GaugeMetricFamily(name, text, value=float(value))


def swarm_families(view: View) -> Iterator[Metric]:
    """Yield the numbers of nodes, services and tasks in a manager's store."""
    nodes = GaugeMetricFamily("shoal_nodes", "Nodes of the swarm", labels=("role", "state", "availability"))
    by_node = Counter(
        (str(node.spec.role), str(node.status.state), str(node.spec.availability)) for node in view.find(Node)
    )
    for node_labels, count in sorted(by_node.items()):
        nodes.add_metric(node_labels, count)
    yield nodes
    tasks = GaugeMetricFamily("shoal_tasks", "Tasks by state", labels=("state",))
    running: Counter[str] = Counter()
    by_state: Counter[TaskState] = Counter()
    for task in view.find(Task):
        by_state[task.status.state] += 1
        if task.status.state == TaskState.RUNNING and not is_down(view.node(task.node_id)):
            running[task.service_id] += 1
    for state in TaskState:
        tasks.add_metric((state.word,), by_state[state])
    yield tasks
    wanted = GaugeMetricFamily("shoal_service_replicas", "Desired tasks of a replicated service", labels=("service",))
    has = GaugeMetricFamily("shoal_service_tasks_running", "Running tasks of a service", labels=("service",))
    for service in sorted(view.find(Service), key=lambda each: each.spec.name):
        if service.spec.mode.replicated is not None:
            wanted.add_metric((service.spec.name,), wanted_replicas(service))
        has.add_metric((service.spec.name,), running[service.id])
    yield from (wanted, has)
    failures = GaugeMetricFamily(
        "shoal_service_auto_update_failures", "Looks at a service's tag that have failed in a row", labels=("service",)
    )
    for service, following in followed_tags(view):
        failures.add_metric((service.spec.name,), following.failures)
    yield failures


def backup_families(view: View, now_ns: int) -> Iterator[Metric]:
    """Yield the state of the backups of each slot, and of the swarm."""
    labels = ("service", "slot")
    text = "Time since the last successful backup; without one, since backups were set up"
    age = GaugeMetricFamily("shoal_backup_age_seconds", text, labels=labels)
    failed = GaugeMetricFamily("shoal_backup_failed", "Whether the last attempt at a backup has failed", labels=labels)
    for subject, state in backup_states(view):
        values = (subject.name, f"{subject.slot}{subject.suffix}")
        age.add_metric(values, age_seconds(state, now_ns))
        failed.add_metric(values, bool(state.error))
    yield from (age, failed)


def finding_families(findings: Collection[Finding]) -> Iterator[Metric]:
    """Yield the list of `shoal status`."""
    labels = ("kind", "subject", "severity", "silenced")
    family = GaugeMetricFamily("shoal_findings", "Findings that `shoal status` lists", labels=labels)
    counts = Counter(
        (each.kind, each.subject, each.severity, "true" if each.silenced_until_ns else "false") for each in findings
    )
    for values, count in counts.items():
        family.add_metric(values, count)
    yield family
    yield GaugeMetricFamily(
        "shoal_alerts", "Failures that need a person", value=sum(each.needs_person for each in findings)
    )


def route_families(traffic: Iterable[RouteTraffic]) -> Iterator[Metric]:
    """Yield what this node's gateway has counted."""
    labels = ("route", "service")
    requests = CounterMetricFamily("shoal_route_requests", "Requests that this node has got for a route", labels=labels)
    responses = CounterMetricFamily(
        "shoal_route_responses", "Its responses by status class", labels=(*labels, "status")
    )
    open_ = GaugeMetricFamily(
        "shoal_route_requests_in_progress", "Requests and websockets that are open", labels=labels
    )
    latency = GaugeMetricFamily(
        "shoal_route_response_seconds",
        "Mean time until a task began to answer, of the last 1,024 requests",
        labels=labels,
    )
    for each in traffic:
        route = (each.address, each.service_name)
        requests.add_metric(route, each.requests)
        open_.add_metric(route, each.in_progress)
        latency.add_metric(route, each.response_seconds)
        for status, count in each.responses.items():
            responses.add_metric((*route, status), count)
    yield from (requests, responses, open_, latency)


def certificate_families(statuses: Iterable[CertificateStatus]) -> Iterator[Metric]:
    """Yield the state of the routes' certificates."""
    expiry = GaugeMetricFamily(
        "shoal_certificate_expiry_timestamp_seconds",
        "When the certificate of a name ends; 0: it has none",
        labels=("host",),
    )
    failures = GaugeMetricFamily("shoal_certificate_failures", "Its orders that have failed in a row", labels=("host",))
    for each in statuses:
        expiry.add_metric((each.host,), each.certificate.not_after_ns // SECOND_NS if each.certificate else 0)
        failures.add_metric((each.host,), each.failures)
    yield from (expiry, failures)
