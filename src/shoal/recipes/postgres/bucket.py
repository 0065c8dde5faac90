"""The S3 bucket that a secret for Shoal's backups describes."""

from __future__ import annotations

import codecs
import contextlib
import hashlib
import hmac
import http.client
import re
import ssl
from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from functools import cached_property
from urllib.parse import quote, urlencode
from xml.etree import ElementTree as ET

from shoal.recipes.postgres.records import Failure

TIMEOUT_SECONDS = 10
_ADDRESS = re.compile(r"s3:(?:https://)?(?P<host>[\w.-]+)(?::(?P<port>\d+))?/(?P<bucket>[^/]+)(?P<path>/.*)?")
_VALUE = re.compile(r"""(?:'([^']*)'|"([^"]*)"|(.*?))(?:\s+#.*)?""")
_NEEDED = ("RESTIC_REPOSITORY", "RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")


def read_secret(content: bytes) -> dict[str, str]:
    """Read it like `core/backups/variables.py`, which the image doesn't have."""
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    values = {}
    for line in re.split(r"[\r\n]+", content.decode("utf-16" if is_utf16 else "utf-8-sig", errors="replace")):
        name, _, literal = line.partition("=")
        if value := _VALUE.fullmatch(literal.strip()):
            values[re.sub(r"^export\s+", "", name.strip())] = "".join(value.groups(""))
    return values


class Bucket:
    """Keys are relative to the folder `postgres` of the repository. All methods raise Failure."""

    def __init__(self, secret: bytes) -> None:
        values = read_secret(secret)
        address = _ADDRESS.fullmatch(values.get("RESTIC_REPOSITORY", ""))
        if address is None:
            raise Failure("the archive needs S3 over HTTPS: write RESTIC_REPOSITORY=s3:https://HOST/BUCKET", "archive")
        if missing := [name for name in _NEEDED if not values.get(name)]:
            raise Failure(f"the secret lacks {' and '.join(missing)}: add a line NAME=VALUE for each", "archive")
        self.host, self.port, self.name = address["host"], int(address["port"] or 443), address["bucket"]
        self.folder = "/".join([*filter(None, (address["path"] or "").split("/")), "postgres"])
        self.region = values.get("AWS_DEFAULT_REGION") or "us-east-1"
        self.key_id, self.key = values["AWS_ACCESS_KEY_ID"], values["AWS_SECRET_ACCESS_KEY"]
        self.token, self.password = values.get("AWS_SESSION_TOKEN", ""), values["RESTIC_PASSWORD"]

    def ages(self, prefix: str) -> dict[str, float]:
        """Return the keys with a prefix, and the seconds since each was written by the server's own clock."""
        query, found = {"list-type": "2", "prefix": f"{self.folder}/{prefix}"}, {}
        while True:
            body, date = self._request("GET", "", query)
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
        return self._request("GET", key, {})[0]

    def put(self, key: str, content: bytes) -> None:
        self._request("PUT", key, {}, content)

    def delete(self, key: str) -> None:
        self._request("DELETE", key, {})

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        context = ssl.create_default_context()  # noqa: TID251 (runs in an image without Shoal)
        # accept the same private authorities as pgBackRest
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context

    def _request(self, method: str, key: str, query: Mapping[str, str], content: bytes = b"") -> tuple[bytes, str]:
        path = quote(f"/{self.name}/{self.folder}/{key}" if key else f"/{self.name}")
        parameters = urlencode(sorted(query.items()), quote_via=quote)
        headers = self.signed_headers(method, path, parameters, content, datetime.now(UTC))
        connection = http.client.HTTPSConnection(self.host, self.port, timeout=TIMEOUT_SECONDS, context=self._tls)
        try:
            with contextlib.closing(connection):
                connection.request(method, f"{path}?{parameters}".rstrip("?"), content or None, headers)
                response = connection.getresponse()
                body = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise Failure(f"the archive at {self.host} can't be reached: {error}", "archive") from None
        if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
            reason = ": ".join(re.findall(r"<(?:Code|Message)>([^<]*)", body.decode(errors="replace")))
            raise Failure(
                f"the archive at {self.host} answers {response.status} ({reason or response.reason}): "
                f"check that the bucket {self.name} exists, the keys, and AWS_DEFAULT_REGION",
                "archive",
            )
        return body, response.getheader("Date", "")

    def signed_headers(self, method: str, path: str, parameters: str, content: bytes, now: datetime) -> dict[str, str]:
        """Sign a request with AWS Signature Version 4."""
        moment, digest = f"{now:%Y%m%dT%H%M%SZ}", hashlib.sha256(content).hexdigest()
        host = f"{self.host}:{self.port}".removesuffix(":443")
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
