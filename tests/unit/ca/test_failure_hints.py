"""What a user is told when the authority can't reach the swarm."""

import pytest

from shoal.ca.acme_process import _hint
from shoal.model.acme import AcmeRequest


@pytest.mark.parametrize(
    ("node_address", "blames_the_name"),
    [("9.9.9.9", True), ("1.2.3.4", False), ("10.0.0.5", False)],
    ids=["another public address", "the node's own", "a node behind NAT"],
)
def test_the_name_is_blamed_only_if_the_swarm_knows_its_public_addresses(node_address, blames_the_name):
    # an address is its own name, so nothing is looked up
    hint = _hint(AcmeRequest(directory="", host="1.2.3.4", account_key="", node_addresses=(node_address,)))
    assert ("knows no node" in hint) == blames_the_name
    assert "port 80" in hint
