"""What a registry refuses, in Docker's words: named after what was asked for."""

from __future__ import annotations

import json
import ssl
from typing import Any

import pytest

from shoal.engine.images.registry.errors import Refusal, error_of, seconds_to_wait, unreachable
from shoal.engine.images.registry.hosts import RegistryEndpoint
from shoal.errors import NotFound, ShoalError, Unauthenticated, Unavailable
from shoal.language.image_reference import Reference, parse_reference

IMAGE = parse_reference("host:5000/a/b:1")
HUB_IMAGE = parse_reference("busybox:1")


def refusal(status: int, body: bytes, reference: Reference, action: str, **more: Any) -> ShoalError:
    endpoint = RegistryEndpoint(url=f"https://{reference.registry}")
    return error_of(Refusal(status=status, body=body, **more), reference, action, endpoint)


def said(code: str, message: str = "") -> bytes:
    return json.dumps({"errors": [{"code": code, "message": message}]}).encode()


@pytest.mark.parametrize(
    ("status", "body", "kind", "text"),
    [
        (
            403, said("DENIED", "requested access to the resource is denied"), NotFound,
            "{} access denied for host:5000/a/b, repository does not exist or may require 'docker login': denied: req",
        ),
        (
            404, said("NAME_UNKNOWN", "repository name not known to registry"), NotFound,
            "{} access denied for host:5000/a/b, repository does not exist or may require 'docker login'",
        ),
        (
            404, said("MANIFEST_UNKNOWN", "manifest unknown"), NotFound,
            "manifest for host:5000/a/b:1 not found: manifest unknown: manifest unknown",
        ),
        (401, said("UNAUTHORIZED"), Unauthenticated, 'Head "https://host:5000/v2/": unauthorized: authentication'),
        (503, b"<html>", Unavailable, "received unexpected HTTP status: 503"),
        (400, said("UNKNOWN", "no"), ShoalError, "cannot {} host:5000/a/b:1: the registry answered 400: unkn"),
    ],
)  # fmt: skip
def test_refusals_of_a_registry(status: int, body: bytes, kind: type[ShoalError], text: str) -> None:
    for action in ("pull", "push"):
        error = refusal(status, body, IMAGE, action)
        assert type(error) is kind
        assert error.message.startswith(text.format(action)) or text in error.message


def test_the_rate_limit_of_docker_hub_is_named_with_its_remedy() -> None:
    body = said("TOOMANYREQUESTS", "You have reached your unauthenticated pull rate limit.")
    message = refusal(429, body, HUB_IMAGE, "pull").message
    assert message.startswith("toomanyrequests: You have reached your unauthenticated pull rate limit.")
    assert "rate limit of Docker Hub" in message
    assert "docker login" in message
    assert "docker login" not in refusal(429, body, HUB_IMAGE, "pull", had_credentials=True).message
    assert "Docker Hub" not in refusal(429, b"", IMAGE, "pull").message


def test_when_to_ask_again() -> None:
    now = 1_700_000_000.0
    assert seconds_to_wait("30", now) == 30
    assert seconds_to_wait("Tue, 14 Nov 2023 22:13:30 GMT", now) == 10
    assert seconds_to_wait("Tue, 14 Nov 2000 22:13:30 GMT", now) == 0
    assert seconds_to_wait("", now) is None
    assert seconds_to_wait("soon", now) is None


def test_a_certificate_that_has_another_name_is_told_from_one_nobody_knows() -> None:
    def told(code: int) -> str:
        error = ssl.SSLCertVerificationError(1, "failed")
        error.verify_code, error.verify_message = code, "said"
        return unreachable(error, "https://host:5000", "host:5000").message

    assert "x509: certificate signed by unknown authority: copy" in told(19)
    assert "/etc/docker/certs.d/host:5000/ca.crt" in told(19)
    assert "not valid for this name" in told(62)
    assert "expired" in told(10)
