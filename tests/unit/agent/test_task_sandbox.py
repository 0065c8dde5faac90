"""Which tasks may begin connections through their link to the routing mesh."""

import pytest

from shoal.agent.task_sandbox import sandbox_request
from shoal.model.objects import NetworkAttachment, Task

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
