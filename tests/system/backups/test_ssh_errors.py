"""Why an SFTP server can't be used. restic loses ssh's words when it notices first that ssh has ended."""

import asyncio
import os

import pytest

from shoal.engine.backups import Restic
from shoal.errors import Conflict
from shoal.model.backups import Repository
from tests.system.free_ports import free_port

pytestmark = pytest.mark.root

FORGETFUL_RESTIC = """#!/bin/sh
eval "${2#--option=sftp.command=}" 2>/dev/null
echo unable to start the sftp session >&2
exit 1
"""


def test_the_cause_is_named_although_restic_has_lost_it(tmp_path, monkeypatch):
    (tmp_path / "restic").write_text(FORGETFUL_RESTIC)
    (tmp_path / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    variables = {"RESTIC_REPOSITORY": f"sftp://user@127.0.0.1:{free_port()}/backups", "RESTIC_PASSWORD": "password"}
    with pytest.raises(Conflict, match=r"sftp session.*Connection refused"):
        asyncio.run(Restic(Repository(variables=variables), tmp_path, tmp_path).open())
