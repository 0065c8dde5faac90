import sys
from pathlib import Path

import pytest

from shoal.errors import InvalidArgument
from shoal.lab.private_folders import checked_folders


def test_outer_folders_come_first_and_links_are_resolved(tmp_path):
    (tmp_path / "shop/uploads").mkdir(parents=True)
    (tmp_path / "link").symlink_to("shop")
    folders = checked_folders([tmp_path / "shop/uploads", tmp_path / "link"], tmp_path / "lab")
    assert folders == (f"{tmp_path}/shop", f"{tmp_path}/shop/uploads")


@pytest.mark.parametrize(
    ("folder", "reason"), [("missing", "no such folder"), (".", "need"), (sys.prefix, "need"), ("/run", "system")]
)
def test_a_folder_that_the_nodes_cannot_do_without_is_refused(tmp_path, folder, reason):
    with pytest.raises(InvalidArgument, match=reason):
        checked_folders([tmp_path / Path(folder)], tmp_path / "lab")
