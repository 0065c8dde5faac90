"""A restic that keeps trying, as it does since 0.18, still gives its reason."""

import asyncio
import os

import pytest

from shoal.engine.backups import Restic
from shoal.errors import Conflict, NotFound
from shoal.model.backups import Repository


@pytest.mark.parametrize(
    ("reason", "error", "text"),
    [
        ("The request signature we calculated does not match", Conflict, "cannot open.*signature"),
        ("The Access Key Id you provided does not exist in our records.", Conflict, "cannot open.*Access Key"),
        ("The specified bucket does not exist", NotFound, "there is no repository"),
    ],
)
def test_a_refusal_is_not_waited_out(tmp_path, monkeypatch, reason, error, text):
    line = f"Stat(<config/>) returned error, retrying after 1s: Stat: {reason}"
    (tmp_path / "restic").write_text(f"#!/bin/sh\necho '{line}' >&2; exec tail -f /dev/null\n")
    (tmp_path / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    repository = Repository(variables={"RESTIC_REPOSITORY": "s3:http://127.0.0.1/b", "RESTIC_PASSWORD": "p"})
    with pytest.raises(error, match=text):
        asyncio.run(Restic(repository, tmp_path, tmp_path).open())


def test_restic_is_told_where_to_name_the_bucket(tmp_path, monkeypatch):
    (tmp_path / "restic").write_text('#!/bin/sh\necho "refused $*" >&2; exit 1\n')
    (tmp_path / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    variables = {"RESTIC_REPOSITORY": "s3:http://127.0.0.1/b", "RESTIC_PASSWORD": "p"}
    with pytest.raises(Conflict, match=r"--option s3\.bucket-lookup=dns"):
        asyncio.run(Restic(Repository(variables=variables, bucket_lookup="dns"), tmp_path, tmp_path).open())
