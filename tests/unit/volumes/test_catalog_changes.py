"""A catalog answers with its own changes before they are stored."""

from shoal.core.data.copies.catalog import Catalog
from shoal.model.volumes.records import Binding
from tests.unit.volumes.swarm import DataSwarm


def test_a_new_binding_has_a_copy_even_if_the_copies_were_read_before():
    catalog = Catalog(DataSwarm().view)
    assert catalog.copies("data") == ()
    catalog.bind(Binding(source="data", service_name="db", slot=1, node_id="n1", rank=1))
    assert [each.node_id for each in catalog.copies("data")] == ["n1"]
