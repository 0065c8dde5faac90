"""Servers for S3 as they really are: with passing errors, regions and private authorities."""

import base64
import ssl
from pathlib import Path
from types import SimpleNamespace

import certifi
import pytest

from shoal.core.data.backups.repository import parse_repository
from shoal.errors import InvalidArgument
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


@pytest.mark.parametrize(
    ("host", "line", "lookup"),
    [
        ("s3.test", "", ""),
        ("s3.test", "S3_BUCKET_LOOKUP=auto", ""),
        ("s3.test", "S3_BUCKET_LOOKUP=dns", "dns"),
        ("oss-cn-hangzhou.aliyuncs.com", "", "dns"),
        ("cos.ap-guangzhou.myqcloud.com", "", "dns"),
        ("cos.ap-guangzhou.myqcloud.com", "S3_BUCKET_LOOKUP=path", "path"),
        ("photos-123.cos.ap-guangzhou.myqcloud.com", "", ""),
        ("oss-photos.oss-cn-hangzhou.aliyuncs.com", "", ""),
    ],
)
def test_all_three_clients_name_the_bucket_in_the_same_place(site, monkeypatch, host, line, lookup):
    secret, requests = (SECRET.replace("s3.test", host) + line).encode(), []

    def connect(server, *_, **__):
        response = SimpleNamespace(status=200, reason="", read=bytes, getheader=lambda _, default: default)
        return SimpleNamespace(
            request=lambda _, path, __, headers: requests.append((server, headers["host"], path)),
            getresponse=lambda: response,
            close=lambda: None,
        )

    monkeypatch.setattr("http.client.HTTPSConnection", connect)
    Bucket(secret).get("key")
    server, root, style = (f"bucket.{host}", "", "host") if lookup == "dns" else (host, "/bucket", "path")
    assert requests == [(server, server, f"{root}/postgres/key")]
    assert pgbackrest.prepare_pgbackrest(Bucket(secret))["PGBACKREST_REPO1_S3_URI_STYLE"] == style
    assert parse_repository(secret, "").bucket_lookup == lookup


def test_an_unknown_lookup_is_refused():
    secret = f"{SECRET}S3_BUCKET_LOOKUP=virtual".encode()
    with pytest.raises(Failure, match="dns, path or auto"):
        Bucket(secret)
    with pytest.raises(InvalidArgument, match="dns, path or auto"):
        parse_repository(secret, "")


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
