"""Each option of a mount either takes effect, is known to have none, or is warned of."""

import pytest

from tests.unit.compose.advice import sentences
from tests.unit.compose.files import Files


@pytest.mark.parametrize(
    ("mounts", "is_read_only", "warning"),
    [
        ("{type: bind, source: /a, target: /b, read_only: true}", True, ""),
        ("{type: bind, source: /a, target: /b, read_only: false}", False, ""),
        ("'/a:/b:ro,z', '/a:/b:ro'", True, ""),
        ("'/a:/b:odd'", False, 'unknown option "odd"'),
        ("'/c:/b:ro', '/a:/b'", False, "replaces the earlier mount of /c"),
    ],
)
def test_options(mounts, is_read_only, warning):
    stack = Files({"c.yml": f"services: {{a: {{image: i, volumes: [{mounts}]}}}}"}).stack()
    (mount,) = stack.services["st_a"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
    assert mount.get("ReadOnly", False) == is_read_only
    assert [warning in each for each in sentences(stack)] == [True] * bool(warning)
