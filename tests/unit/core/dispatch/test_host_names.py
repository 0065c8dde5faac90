"""Which tasks a host name leads to, from the store's objects to the resolver's answer."""

import msgspec
import pytest

from shoal.core.dispatch.overlay import overlay_service
from shoal.core.dispatch.traffic_reasons import own_traffic
from shoal.model.base import replace
from shoal.model.containers.spec import ContainerSpec
from shoal.model.netstate import Overlay, OverlayUpdate
from shoal.model.objects import (
    ContainerStatus,
    Endpoint,
    NetworkAttachment,
    Node,
    NodeDescription,
    Revision,
    Service,
    Task,
    TaskStatus,
    VirtualIP,
)
from shoal.model.specs import NetworkAttachmentConfig, ServiceSpec, TaskSpec
from shoal.model.states import TaskState
from shoal.network.names.answers import Answers, ForwardQuery
from shoal.network.names.table import NetworkTable
from tests import dns
from tests.doubles.view import view_with

NETWORK = Overlay(network_id="n", name="back", vni=4097, subnets=("10.0.0.0/24",))
NODE = Node(id="node", number=1, description=NodeDescription(hostname="W1"))
BY_SLOT = "db-{{.Task.Slot}}"
STARTING = TaskState.STARTING


def task(number, state=TaskState.RUNNING, **fields):
    """Return a task with the address 10.0.0.NUMBER."""
    attachment = NetworkAttachment(network_id="n", addresses=(f"10.0.0.{number}/24",))
    given = {"slot": 1, "spec_version": 0, "node_id": NODE.id, **fields}
    return Task(id=f"t{number}", service_id="s", status=TaskStatus(state=state), attachments=(attachment,), **given)


def service(host_names, *tasks, name="db", stack=""):
    """Return what nodes are sent of a service whose revisions have these host names."""
    networks = (NetworkAttachmentConfig(target="n"),)
    labels = {"com.docker.stack.namespace": stack}
    templates = [TaskSpec(container_spec=ContainerSpec(hostname=each), networks=networks) for each in host_names]
    specs = [ServiceSpec(name=name, labels=labels, task_template=each) for each in templates]

    def revision_of(each):
        return Revision(id="r", service_id=name, spec_version=each.spec_version, spec=specs[each.spec_version])

    view = view_with(node=lambda _id: NODE, revision_of=revision_of, record=lambda _id: None, records=lambda _topic: ())
    return overlay_service("n", name, Service(id=name, spec=specs[-1]), map(own_traffic, tasks), view)


def resolve(name, *services, asker=""):
    """Return the numbers of the tasks that a name leads to, None if it is unknown."""
    table = NetworkTable(NETWORK)
    table.update(OverlayUpdate(overlay=NETWORK, complete=True, services=services))
    response = Answers(["n"], {"n": table}, asker).answer(dns.query(name, "A"))
    if isinstance(response, ForwardQuery):
        return None
    return sorted(int(address.rpartition(".")[2]) for address in dns.read(response).records)


@pytest.mark.parametrize("state", [STARTING, TaskState.RUNNING])
@pytest.mark.parametrize(
    ("template", "slot", "name"),
    [
        (BY_SLOT, 2, "db-2"),
        (BY_SLOT, 2, "db-2.back"),
        (BY_SLOT, 0, "db-node"),
        ("{{.Node.Hostname}}", 0, "w1"),
        ("{{.Service.Name}}-{{.Task.ID}}.example", 1, "db-t7.example"),
        ("plain", 1, "plain"),
    ],
)
def test_a_host_name_resolves_from_the_start(template, slot, name, state):
    assert resolve(name, service([template], task(7, state, slot=slot))) == [7]


@pytest.mark.parametrize(
    "other",
    [
        task(2, TaskState.PREPARING),
        task(2, TaskState.READY, desired_state=TaskState.READY),
        task(2, TaskState.READY),
        task(2, STARTING, desired_state=TaskState.SHUTDOWN),
        task(2, desired_state=TaskState.SHUTDOWN),
        task(2, desired_state=TaskState.REMOVE),
        task(2, TaskState.FAILED),
    ],
)
def test_only_tasks_that_are_wanted_and_started_have_their_name(other):
    assert resolve("db-1", service([BY_SLOT], other)) is None
    assert resolve("db-1", service([BY_SLOT], other, task(3, STARTING))) == [3]


def test_a_job_has_its_name():
    assert resolve("db-1", service([BY_SLOT], task(2, STARTING, desired_state=TaskState.COMPLETE))) == [2]


def test_a_task_keeps_the_name_of_its_revision():
    found = service([BY_SLOT, "new-{{.Task.Slot}}"], task(1), task(2, slot=2, spec_version=1))
    assert [resolve(name, found) for name in ("db-1", "new-1", "db-2", "new-2")] == [[1], None, None, [2]]


@pytest.mark.parametrize("successor", [task(2, STARTING), task(2, withheld=True)], ids=["start-first", "blue-green"])
def test_a_successor_gets_the_name_only_with_the_traffic(successor):
    assert resolve("db-1", service([BY_SLOT], task(1), successor)) == [1]


def test_a_shared_name_leads_to_healthy_tasks_if_there_are_any():
    first, second = task(1, STARTING), task(2, STARTING, slot=2)
    assert resolve("all", service(["all"], first, second)) == [1, 2]
    assert resolve("all", service(["all"], first, task(2, slot=2))) == [2]
    assert resolve("all", service(["all"], first, task(2, slot=2, withheld=True))) == [2]
    assert resolve("all", service(["all"], first), service(["all"], task(3), name="other")) == [3]


def test_the_name_of_a_service_never_leads_to_a_task_that_is_not_healthy():
    assert resolve("db", service(["db"], task(1, STARTING))) == []
    assert resolve("tasks.db", service([BY_SLOT], task(1, STARTING), task(2, slot=2))) == [2]
    assert resolve("web", service(["web"], task(1, STARTING)), service([""], task(2), name="web")) == [2]


def test_members_that_start_do_not_find_those_of_another_stack():
    own = service([BY_SLOT], task(1, STARTING), task(2, STARTING, slot=2), name="a_db", stack="a")
    assert resolve("db-1", own, service([BY_SLOT], task(3), name="b_db", stack="b"), asker="t2") == [1]


def test_an_early_name_goes_with_its_task():
    table = NetworkTable(NETWORK)
    table.update(OverlayUpdate(overlay=NETWORK, services=(service([BY_SLOT], task(1, STARTING)),)))
    assert table.find(b"db-1", is_early=True) is not None
    table.update(OverlayUpdate(overlay=NETWORK, services=(service([BY_SLOT]),)))
    assert table.find(b"db-1", is_early=True) is None


def test_a_template_that_cannot_be_expanded_gives_no_name():
    (endpoint,) = service(["{{.Nothing}}"], task(1, STARTING)).endpoints
    assert (endpoint.aliases, endpoint.early_name) == ((), "")


def test_nodes_that_know_no_early_names_resolve_healthy_tasks():
    found = service([BY_SLOT], task(1), task(2, STARTING, slot=2))
    endpoints = tuple(msgspec.structs.replace(each, early_name="") for each in found.endpoints)
    as_read = msgspec.structs.replace(found, endpoints=endpoints)
    assert (resolve("db-1", as_read), resolve("db-2", as_read)) == ([1], None)


def test_a_health_check_reaches_its_own_task_by_the_name_of_the_service_until_another_serves():
    checked = TaskStatus(state=STARTING, container=ContainerStatus(container_id="c", pid=7))
    first, second = (msgspec.structs.replace(task(number), status=checked) for number in (7, 8))
    alone = service([""], first, second)
    assert [resolve(name, alone, asker="t7") for name in ("db", "db.back")] == [[7], [7]]
    assert (resolve("db", alone, asker="t8"), resolve("db", alone, asker="other")) == ([8], [])
    # a new member of a cluster must find the others, not itself
    assert resolve("db", service([""], first, task(9)), asker="t7") == [9]


def test_a_network_learns_nothing_of_a_services_other_networks():
    networks = tuple(NetworkAttachmentConfig(target=each, aliases=(f"on-{each}",)) for each in "mn")
    spec = ServiceSpec(name="db", task_template=TaskSpec(container_spec=ContainerSpec(hostname="h"), networks=networks))
    virtual_ips = (VirtualIP(network_id="m", address="10.0.1.2/24"), VirtualIP(network_id="n", address="10.0.0.2/24"))
    both = (NetworkAttachment(network_id="m", addresses=("10.0.1.7/24",)), *task(7).attachments)
    status = TaskStatus(state=TaskState.RUNNING, container=ContainerStatus(container_id="c" * 64))
    tasks = [replace(task(7), attachments=both, status=status)]
    revision = Revision(id="r", service_id="s", spec_version=0, spec=spec)
    view = view_with(node=lambda _id: NODE, revision_of=lambda _task: revision, record=lambda _id: None)
    sent = overlay_service(
        "n", "s", Service(id="s", spec=spec, endpoint=Endpoint(virtual_ips=virtual_ips)), map(own_traffic, tasks), view
    )
    assert (sent.names, sent.virtual_ips) == (("db", "on-n"), ("10.0.0.2",))
    assert [(each.addresses, each.aliases, each.early_name) for each in sent.endpoints] == [
        (("10.0.0.7",), ("c" * 12, "h"), "")
    ]


def test_the_tasks_of_a_removed_service_stay_reachable_without_a_name():
    view = view_with(node=lambda _id: NODE)
    assert [
        (each.name, each.serving)
        for each in overlay_service("n", "s", None, map(own_traffic, [task(7)]), view).endpoints
    ] == [("", False)]
    assert overlay_service("n", "s", None, [], view) is None
