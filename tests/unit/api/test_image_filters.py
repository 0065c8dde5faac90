"""Which images a filter by name finds."""

import pytest

from shoal.api.endpoints.images import with_names
from shoal.model.containers.container import ImageRecord

IMAGE = ImageRecord(id="i", tags=("utest:tag1", "utest/docker:tag2", "localhost:5000/utest:tag3"))


@pytest.mark.parametrize(
    ("pattern", "names"),
    [
        ("utest", "utest:tag1"),
        ("utest:tag*", "utest:tag1"),
        # a wildcard stands for anything but a slash
        ("utest*", "utest:tag1"),
        ("*/*", "utest/docker:tag2 localhost:5000/utest:tag3"),
        ("*5000*/*", "localhost:5000/utest:tag3"),
        ("docker.io/library/utest", "utest:tag1"),
        ("docker.io/library/utest:*", "utest:tag1"),
        ("docker.io/utest/docker", "utest/docker:tag2"),
        ("other", ""),
    ],
)
def test_images_are_found_by_short_and_complete_names(pattern: str, names: str) -> None:
    found = with_names(IMAGE, [pattern])
    assert (" ".join(found.tags) if found else "") == names
