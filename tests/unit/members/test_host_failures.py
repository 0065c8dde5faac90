"""What the loss of each host would cost, and who holds the floating address."""

from __future__ import annotations

import pytest

from shoal.core.floating_address.job import REPEAT_NS, next_run_ns
from shoal.core.status.floating_address import candidates, choose_holder
from shoal.core.status.host_failures import host_failures
from shoal.core.validation.swarm import prepare_cluster
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.floating_address import HOLDER_KEY, HOLDERS, AddressResponse, Holder
from shoal.model.objects import ManagerStatus, NodeDescription
from shoal.model.specs import ClusterSpec, EndpointSpec, Placement, PortConfig, RestartPolicy
from shoal.model.states import Availability
from tests.doubles.swarm import job_spec, service_spec
from tests.unit.members.swarm import MemberSwarm
from tests.unit.volumes.swarm import spec_of


def make_managers(swarm, *node_ids):
    for node_id in node_ids:
        swarm.change_node(node_id, manager_status=ManagerStatus(raft_id=int(node_id[1:]), address=node_id))


def costs(swarm):
    return {
        each.node.id: (each.stops, [item.name for item in each.loses])
        for each in host_failures(swarm.view, swarm.now_ns)
    }


def test_a_whole_quorum_survives_any_host_and_a_reduced_one_does_not():
    swarm = MemberSwarm(node_count=4)
    make_managers(swarm, "n2", "n3", "n4")
    for spec in (service_spec("one"), service_spec("many", 4), job_spec(1)):
        swarm.create(spec)
    swarm.settle()
    assert list(costs(swarm).values()) == [({}, [])] * 4
    swarm.lose("n1")
    assert costs(swarm)["n2"] == ({"db": "it loses its majority"}, [])


def test_single_copies_constraints_dependents_and_the_only_manager():
    swarm = MemberSwarm(primary="true")
    make_managers(swarm, "n1")
    swarm.report(1, primary_claim=1)
    first, second = (Placement(constraints=(f"node.hostname=={name}",)) for name in ("n1", "n2"))
    swarm.create(spec_of("files", "uploads", placement=second))
    swarm.create(service_spec("pinned", placement=second))
    swarm.create(service_spec("lone", placement=first))
    swarm.create(replace(service_spec("web", 3), labels={"shoal.depends-on": "files"}))
    swarm.settle()
    stops = {"files": "it waits for its data", "pinned": "no other node can run it", "web": "it depends on files"}
    assert costs(swarm)["n2"] == (stops, ["uploads"])
    assert sorted(costs(swarm)["n1"][0]) == ["db", "lone"]


def test_the_holder_stays_until_it_is_drained_and_no_fixed_address_is_taken():
    swarm = MemberSwarm()
    swarm.apply(HOLDERS.put(swarm.view, HOLDER_KEY, Holder(node_id="n2")))
    assert candidates(swarm.view) == ["n2", "n1", "n3"]
    swarm.set_availability("n2", Availability.DRAIN)
    swarm.change_node("n1", description=NodeDescription())
    assert candidates(swarm.view) == ["n3", "n2"]
    responses = {"n1": None, "n2": AddressResponse(id="", obstacle="no link")}
    assert choose_holder(swarm.view, "192.0.2.1", responses) == Holder(obstacle="on node n2, no link")
    responses["n3"] = AddressResponse(id="", node_addresses=("192.0.2.3",))
    assert choose_holder(swarm.view, "192.0.2.1", responses).node_id == "n3"
    assert "fixed address of node n3" in choose_holder(swarm.view, "192.0.2.3", responses).obstacle


def test_the_job_runs_on_the_holder_and_again_when_that_changes():
    swarm = MemberSwarm()
    swarm.label_swarm({"shoal.address": "192.0.2.1", "shoal.address.job": "announce"})
    assert len(swarm.findings("address")) == 2
    swarm.apply(HOLDERS.put(swarm.view, HOLDER_KEY, Holder(node_id="n3")))
    job = swarm.service(swarm.create(replace(job_spec(1), name="announce")))
    assert (swarm.findings("address"), next_run_ns(swarm.view, job)) == ([], None)
    swarm.settle()
    (task,) = swarm.running(job.id)
    assert (task.node_id, task.variables[1]) == ("n3", "SHOAL_HOLDER=n3")
    swarm.finish(task, 0)
    assert next_run_ns(swarm.view, job) == swarm.now_ns + REPEAT_NS
    swarm.apply(HOLDERS.put(swarm.view, HOLDER_KEY, Holder(node_id="n1")))
    assert next_run_ns(swarm.view, job) == 0


@pytest.mark.parametrize(
    "text", ["192.0.2.1/24", "127.0.0.1", "fe80::1", "224.0.0.1", "0.0.0.0", "example.com", "255.255.255.255"]
)
def test_only_the_address_of_a_host_can_float(text):
    with pytest.raises(InvalidArgument, match=r"shoal\.address"):
        prepare_cluster(ClusterSpec(labels={"shoal.address": text}))


@pytest.mark.parametrize("label", ["shoal.address", "shoal.address.job"])
def test_visitors_are_stranded_unless_an_address_follows(label):
    def stranding():
        return {each.strands_visitors for each in host_failures(swarm.view, swarm.now_ns)}

    swarm = MemberSwarm()
    make_managers(swarm, "n1", "n2", "n3")
    assert stranding() == {False}
    swarm.create(replace(service_spec("web"), labels={"shoal.https": "example.com"}))
    assert stranding() == {True}
    swarm.label_swarm({label: "192.0.2.1"})
    assert stranding() == {False}


def test_a_stop_reaches_indirect_dependents():
    swarm = MemberSwarm()
    make_managers(swarm, "n1", "n2", "n3")
    once = swarm.create(service_spec("once", restart_policy=RestartPolicy(condition="none")))
    for name, needed in (("api", "once"), ("web", "api")):
        swarm.create(replace(service_spec(name, 3), labels={"shoal.depends-on": needed}))
    swarm.settle()
    expected = {"once": "its restart condition is none", "api": "it depends on once", "web": "it depends on once"}
    assert costs(swarm)[swarm.running(once)[0].node_id][0] == expected


def test_visitors_need_a_floating_address_and_a_manager_that_moves_it():
    def stranding():
        return [each.node.id for each in host_failures(swarm.view, swarm.now_ns) if each.strands_visitors]

    swarm = MemberSwarm()
    make_managers(swarm, "n1")
    swarm.create(replace(service_spec("web"), endpoint_spec=EndpointSpec(ports=(PortConfig(target_port=80),))))
    assert stranding() == ["n1", "n2", "n3"]
    swarm.label_swarm({"shoal.address": "192.0.2.1"})
    assert stranding() == ["n1"]
