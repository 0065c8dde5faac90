"""The S3 bucket that a secret for Shoal's backups describes."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import hmac
import http.client
import re
import ssl
import threading
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from functools import cached_property
from typing import NamedTuple
from urllib.parse import quote, urlencode
from xml.etree import ElementTree as ET

from shoal.recipes.postgres.records import Failure
from shoal.recipes.postgres.variables import read_variables

TIMEOUT_SECONDS = 10
# a request is repeated after these pauses, unless it has taken that long already
RETRY_DELAYS_SECONDS, RETRY_SECONDS = (0.2, 0.5, 1, 2, 4), 15
AUTHORITY = "CA_CERTIFICATE_BASE64"
LOOKUP = "S3_BUCKET_LOOKUP"
# Alibaba and Tencent refuse a bucket in the path. `core/data/backups/repository.py` has the same rule.
_DEMANDS_HOST = re.compile(r"((s3\.)?oss[\w-]*\.aliyuncs|cos(-internal)?\.[\w-]+\.myqcloud)\.com", re.IGNORECASE)
_PASSING_STATUSES = (0, 408, 429, 500, 502, 503, 504)
_RELOCATING = threading.Lock()
_AMAZON = re.compile(r"s3([.-][a-z0-9-]+)?\.amazonaws\.com")
_ADDRESS = re.compile(r"s3:(?:https://)?(?P<host>[\w.-]+)(?::(?P<port>\d+))?/(?P<bucket>[^/]+)(?P<path>/.*)?")
_NEEDED = ("RESTIC_REPOSITORY", "RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")


class _Answer(NamedTuple):
    """`status` is 0 without a complete answer."""

    status: int
    reason: str
    body: bytes = b""
    date: str = ""
    region: str = ""

    @property
    def is_good(self) -> bool:
        return http.HTTPStatus.OK <= self.status < http.HTTPStatus.MULTIPLE_CHOICES


class Bucket:
    """Keys are relative to the folder `postgres` of the repository. All methods raise Failure.

    `on_relocation` is called when the server has named another `region`, which at Amazon has its own `host`.
    """

    def __init__(self, secret: bytes) -> None:
        # the node has converted a secret that is in UTF-16
        values = {each.name: each.value for each in read_variables(secret.decode("utf-8-sig", errors="replace"))}
        address = _ADDRESS.fullmatch(values.get("RESTIC_REPOSITORY", ""))
        if address is None:
            raise Failure("the archive needs S3 over HTTPS: write RESTIC_REPOSITORY=s3:https://HOST/BUCKET", "archive")
        if missing := [name for name in _NEEDED if not values.get(name)]:
            raise Failure(f"the secret lacks {' and '.join(missing)}: add a line NAME=VALUE for each", "archive")
        self.host, self.port, self.name = address["host"], int(address["port"] or 443), address["bucket"]
        self.is_named_in_host = _is_named_in_host(self.host, values.get(LOOKUP, ""))
        self.folder = "/".join([*filter(None, (address["path"] or "").split("/")), "postgres"])
        self.region = values.get("AWS_DEFAULT_REGION") or "us-east-1"
        self.key_id, self.key = values["AWS_ACCESS_KEY_ID"], values["AWS_SECRET_ACCESS_KEY"]
        self.token, self.password = values.get("AWS_SESSION_TOKEN", ""), values["RESTIC_PASSWORD"]
        self.authority = _authority(values.get(AUTHORITY, ""))
        self.on_relocation: Callable[[], None] = lambda: None

    def ages(self, prefix: str, after: str = "", retry_seconds: float = RETRY_SECONDS) -> dict[str, float]:
        """Return the keys with a prefix, and the seconds since each was written by the server's own clock."""
        query, found = {"list-type": "2", "prefix": f"{self.folder}/{prefix}"}, {}
        if after:
            query["start-after"] = f"{self.folder}/{after}"
        while True:
            answer = self._request("GET", "", query, retry_seconds=retry_seconds)
            body, date = answer.body, answer.date
            try:
                page, now = ET.fromstring(body), parsedate_to_datetime(date)  # noqa: S314 - the user's own server
            except (ET.ParseError, ValueError):
                page = None
            # any other answer must not pass for an empty archive
            if page is None or not page.tag.endswith("ListBucketResult"):
                raise Failure(f"{self.host} doesn't answer like S3: correct RESTIC_REPOSITORY", "archive")
            for each in page.iterfind("{*}Contents"):
                age = now - datetime.fromisoformat(each.findtext("{*}LastModified", ""))
                found[each.findtext("{*}Key", "").removeprefix(f"{self.folder}/")] = age.total_seconds()
            if page.findtext("{*}IsTruncated") != "true":
                return found
            query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")

    def get(self, key: str) -> bytes:
        return self._request("GET", key, {}).body

    def put(self, key: str, content: bytes) -> None:
        self._request("PUT", key, {}, content)

    def delete(self, key: str) -> None:
        self._request("DELETE", key, {})

    @property
    def _server(self) -> str:
        return f"{self.name}.{self.host}" if self.is_named_in_host else self.host

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cadata=self.authority or None)  # noqa: TID251 (the image lacks Shoal)
        # accept the same private authorities as pgBackRest
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context

    def _request(
        self,
        method: str,
        key: str,
        query: Mapping[str, str],
        content: bytes = b"",
        retry_seconds: float = RETRY_SECONDS,
    ) -> _Answer:
        deadline = time.monotonic() + retry_seconds
        for delay_seconds in (*RETRY_DELAYS_SECONDS, 0):
            region, answer = self.region, self._attempt(method, key, query, content)
            if answer.is_good:
                return answer
            if answer.status in _PASSING_STATUSES or b"<Code>RequestTimeout<" in answer.body:
                may_repeat = time.monotonic() < deadline
            else:
                self._relocate(answer)
                may_repeat = self.region != region
            if not may_repeat:
                break
            time.sleep(delay_seconds)
        if not answer.status:
            raise Failure(f"the archive at {self._server} can't be reached: {answer.reason}", "archive")
        raise Failure(
            f"the archive at {self.host} answers {answer.status} ({answer.reason}): "
            f"check that the bucket {self.name} exists, the keys, AWS_DEFAULT_REGION, and whether it needs {LOOKUP}",
            "archive",
        )

    def _relocate(self, refusal: _Answer) -> None:
        """Take the region that a refusal names, or ask for it as restic does."""
        region = refusal.region or self._attempt("GET", "", {"location": ""}, b"").region
        with _RELOCATING:
            if region != self.region and re.fullmatch(r"[\w.-]+", region):
                self.region = region
                self.host = f"s3.{region}.amazonaws.com" if _AMAZON.fullmatch(self.host) else self.host
                self.on_relocation()

    def _attempt(self, method: str, key: str, query: Mapping[str, str], content: bytes) -> _Answer:
        root = "" if self.is_named_in_host else f"/{self.name}"
        path = quote(f"{root}/{self.folder}/{key}" if key else root or "/")
        parameters = urlencode(sorted(query.items()), quote_via=quote)
        headers = self.signed_headers(method, path, parameters, content, datetime.now(UTC))
        connection = http.client.HTTPSConnection(self._server, self.port, timeout=TIMEOUT_SECONDS, context=self._tls)
        try:
            with contextlib.closing(connection):
                connection.request(method, f"{path}?{parameters}".rstrip("?"), content or None, headers)
                response = connection.getresponse()
                body = response.read()
        except ssl.SSLCertVerificationError as error:
            remedy = f"for a private authority, add a line {AUTHORITY}=… to the secret"
            raise Failure(f"the archive at {self._server} isn't trusted: {error}; {remedy}", "archive") from None
        except (OSError, http.client.HTTPException) as error:
            return _Answer(0, str(error))
        text = body.decode(errors="replace")
        reason = ": ".join(re.findall(r"<(?:Code|Message)>([^<]*)", text)) or response.reason
        named = re.search(r"<(?:Region|LocationConstraint)\b[^>]*>([^<]+)", text)
        region = response.getheader("x-amz-bucket-region", named[1] if named else "")
        return _Answer(response.status, reason, body, response.getheader("Date", ""), region)

    def signed_headers(self, method: str, path: str, parameters: str, content: bytes, now: datetime) -> dict[str, str]:
        """Sign a request with AWS Signature Version 4."""
        moment, digest = f"{now:%Y%m%dT%H%M%SZ}", hashlib.sha256(content).hexdigest()
        host = f"{self._server}:{self.port}".removesuffix(":443")
        headers = {"host": host, "x-amz-content-sha256": digest, "x-amz-date": moment}
        if self.token:
            headers["x-amz-security-token"] = self.token
        names, lines = ";".join(headers), "".join(f"{name}:{value}\n" for name, value in headers.items())
        request = hashlib.sha256(f"{method}\n{path}\n{parameters}\n{lines}\n{names}\n{digest}".encode()).hexdigest()
        scope = f"{now:%Y%m%d}/{self.region}/s3/aws4_request"
        signature = f"AWS4{self.key}".encode()
        for part in (*scope.split("/"), f"AWS4-HMAC-SHA256\n{moment}\n{scope}\n{request}"):
            signature = hmac.digest(signature, part.encode(), "sha256")
        proof = f"Credential={self.key_id}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        return headers | {"authorization": f"AWS4-HMAC-SHA256 {proof}"}


def _is_named_in_host(host: str, lookup: str) -> bool:
    if lookup not in ("", "auto", "dns", "path"):
        raise Failure(f"{LOOKUP} must be dns, path or auto", "archive")
    return lookup == "dns" or (lookup != "path" and _DEMANDS_HOST.fullmatch(host) is not None)


def _authority(encoded: str) -> str:
    try:
        # comments may be in any encoding
        certificates = base64.b64decode(encoded, validate=True).decode("ascii", errors="ignore")
        if encoded:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificates)
    except (ValueError, ssl.SSLError):
        raise Failure(f"{AUTHORITY} must be the output of `base64 -w0 ca.crt`, for a file in PEM", "archive") from None
    return certificates
