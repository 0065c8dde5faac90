"""Servers for S3 as they really are: with passing errors, regions and private authorities."""

import base64
import ssl
from pathlib import Path

import certifi
import pytest

from shoal.core.data.backups.repository import parse_repository
from shoal.recipes.postgres.records import Failure
from shoal.recipes.postgres.storage import pgbackrest
from shoal.recipes.postgres.storage.bucket import Bucket
from tests.unit.recipes.conftest import SECRET


@pytest.mark.parametrize(
    "answer", [(503, b""), (429, b""), (400, b"<Code>RequestTimeout</Code>"), ConnectionResetError()]
)
def test_a_request_is_repeated_after_a_passing_error(site, answer):
    site.bucket.next_answers = [answer] * 3
    site.task.bucket.put("key", b"content")
    assert site.task.bucket.get("key") == b"content"


@pytest.mark.parametrize(
    ("answer", "text"), [((403, b""), "answers 403"), (ssl.SSLCertVerificationError(), "CA_CERTIFICATE_BASE64")]
)
def test_a_lasting_error_is_told_at_once(site, answer, text):
    site.bucket.next_answers = [answer, (403, b"")]
    with pytest.raises(Failure, match=text):
        site.task.bucket.put("key", b"content")


@pytest.mark.parametrize(("host", "found"), [("s3.test", "s3.test"), ("s3.amazonaws.com", "s3.north.amazonaws.com")])
@pytest.mark.parametrize(
    "answers", [[(400, b"<Region>north</Region>")], [(403, b""), (200, b'<LocationConstraint xmlns="x">north<')]]
)
def test_the_server_tells_its_region_even_after_pgbackrest_was_set_up(site, host, found, answers):
    bucket, site.bucket.next_answers = Bucket(SECRET.replace("s3.test", host).encode()), answers.copy()
    assert "PGBACKREST_REPO1_S3_TOKEN" not in pgbackrest.prepare_pgbackrest(bucket)
    assert "region=us-east-1" in pgbackrest.CONFIGURATION.read_text()
    assert bucket.ages("") == {}
    assert f"endpoint={found}\nrepo1-s3-region=north" in pgbackrest.CONFIGURATION.read_text()


def test_one_secret_gives_an_authority_to_restic_and_to_pgbackrest(site):
    certificate = "".join(certifi.contents().partition("-----END CERTIFICATE-----")[:2]).encode()
    secret = f"{SECRET}CA_CERTIFICATE_BASE64=".encode()
    variables = pgbackrest.prepare_pgbackrest(Bucket(good := secret + base64.b64encode(certificate)))
    assert Path(variables["PGBACKREST_REPO1_STORAGE_CA_FILE"]).read_bytes() == certificate
    assert parse_repository(good, "").authority == certificate
    for wrong in (b"ca.crt", base64.b64encode(b"a key")):
        with pytest.raises(Failure, match="base64 -w0"):
            Bucket(secret + wrong)


@pytest.mark.parametrize(("options", "value"), [("--delta", None), ("--checksum-page-error", "n")])
def test_a_later_pgbackrest_still_restores_damaged_pages(site, options, value):
    site.programs.answers["help restore"] = options
    assert pgbackrest.prepare_pgbackrest(site.task.bucket).get("PGBACKREST_CHECKSUM_PAGE_ERROR") == value
