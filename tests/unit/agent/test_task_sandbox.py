"""Which tasks may begin connections through their link to the routing mesh."""

import pytest

from shoal.agent.task_sandbox import confined_if_rehearsed, sandbox_request
from shoal.core.cluster.recovery import REHEARSAL_VARIABLE
from shoal.errors import Conflict
from shoal.language.stack_labels import RECIPE_LABEL
from shoal.model.objects import NetworkAttachment, Task
from shoal.model.specs import ServiceSpec

MESH = NetworkAttachment(network_id="ingress", driver="", addresses=("10.0.0.5/24",))
OPEN = NetworkAttachment(network_id="open", driver="overlay", addresses=("10.0.1.5/24",))
INTERNAL = NetworkAttachment(network_id="internal", driver="overlay", addresses=("10.0.2.5/24",), internal=True)
BRIDGE = NetworkAttachment(network_id="bridge", driver="bridge")


@pytest.mark.parametrize(
    ("attachments", "is_confined", "leads_out"),
    [
        ((MESH, INTERNAL), True, False),
        ((INTERNAL,), False, False),
        ((MESH,), False, True),
        ((MESH, INTERNAL, OPEN), False, True),
        ((MESH, INTERNAL, BRIDGE), False, True),
    ],
)
def test_a_published_port_is_no_way_out_of_internal_networks(attachments, is_confined, leads_out):
    request = sandbox_request(Task(id="t", service_id="s", spec_version=1, attachments=attachments), (), ())
    assert (request.is_confined, request.leads_out) == (is_confined, leads_out)
    assert request.outside == (MESH in attachments)


def rehearsed(*attachments, labels=None):
    task = Task(id="t", service_id="s", spec_version=1, attachments=attachments, variables=(REHEARSAL_VARIABLE,))
    return confined_if_rehearsed(sandbox_request(task, (), ()), task, ServiceSpec(name="web", labels=labels or {}))


@pytest.mark.parametrize("attachments", [(), (MESH,), (OPEN,), (BRIDGE,), (MESH, OPEN, BRIDGE)])
def test_a_rehearsed_task_has_no_way_out_but_answers(attachments):
    request = rehearsed(*attachments)
    assert not request.leads_out
    assert request.outside == (MESH in attachments)


def test_a_rehearsed_recipe_reaches_its_archive():
    assert rehearsed(OPEN, labels={RECIPE_LABEL: "member"}).leads_out


@pytest.mark.parametrize("driver", ["host", "macvlan"])
def test_a_rehearsed_task_that_cannot_be_confined_is_refused(driver):
    with pytest.raises(Conflict, match="in a rehearsal"):
        rehearsed(NetworkAttachment(network_id="lan", driver=driver))
