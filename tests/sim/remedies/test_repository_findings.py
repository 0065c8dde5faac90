"""A repository that Shoal 0.6 has sent is found in the store, and goes with the next deployment."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

import pytest

from shoal.cli.stacks.project_files import scanning

CONFIG = "[core]\n\trepositoryformatversion = 0\n\tfilemode = true\n\tbare = false\n[http]\n\textraheader = token\n"


@pytest.mark.parametrize(
    ("source", "path"), [(".", "/www/.git,"), ("./.git", "/www,"), ("./site", "/www/link/config,")]
)
def test_sent_repository(swarm, reader, source, path):
    for folder in (".git", "site"):
        Path(folder).mkdir()
    Path(".git/config").write_text(CONFIG)
    Path("site/link").symlink_to("../.git")
    # as that version saw a project
    blind = {"is_git_name": lambda _: False, "leads_into_repository": lambda _: False, "repository_at": lambda _: None}
    with mock.patch.multiple(scanning, **blind):
        swarm.deploy("shop", f"{{services: {{web: {{image: nginx, volumes: ['{source}:/www:ro']}}}}}}")
    reader.finds("sent-repository", path)
    assert "change any token" in swarm.shoal("status", fails=None)
    reader.follow("deploy")
    reader.ends()
