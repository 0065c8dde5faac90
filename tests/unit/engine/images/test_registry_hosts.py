"""Where a registry is asked: what the daemon's settings and the environment say."""

from __future__ import annotations

import pytest

from shoal.engine.images.registry.hosts import RegistryEndpoint, endpoints_of, is_insecure, parse_settings, proxy_for
from shoal.errors import InvalidArgument


@pytest.mark.parametrize(
    ("registry", "addresses", "insecure"),
    [
        ("localhost:5000", (), True),
        ("127.0.0.1:5000", ("127.0.0.1",), True),
        ("[::1]:5000", ("::1",), True),
        ("named", (), True),
        ("named:5000", (), True),
        ("with-port:5000", (), True),
        ("with-port:5001", (), False),
        ("slashed:80", (), True),
        ("other", ("10.1.2.3",), True),
        ("other", ("192.0.2.1", "fe80::1%eth0"), False),
        ("other", (), False),
    ],
)
def test_which_registries_are_insecure(registry: str, addresses: tuple[str, ...], insecure: bool) -> None:
    settings = parse_settings(("named", "with-port:5000", "http://slashed:80/", "10.0.0.0/8"), ())
    assert is_insecure(registry, settings, addresses) is insecure


def test_mirrors_are_for_docker_hub_only() -> None:
    settings = parse_settings((), ("https://one.example/", "http://two.example:5000/path"))
    assert endpoints_of("docker.io", settings, frozenset({"two.example:5000"})) == (
        RegistryEndpoint(url="https://one.example", is_mirror=True),
        RegistryEndpoint(url="http://two.example:5000/path", is_mirror=True, verifies=False),
        RegistryEndpoint(url="https://registry-1.docker.io"),
    )
    assert endpoints_of("quay.io", settings, frozenset()) == (RegistryEndpoint(url="https://quay.io"),)
    insecure = endpoints_of("a:1", settings, frozenset({"a:1"}))
    assert insecure == (
        RegistryEndpoint(url="https://a:1", verifies=False),
        RegistryEndpoint(url="http://a:1", verifies=False),
    )


@pytest.mark.parametrize(
    ("insecure", "mirrors", "text"),
    [
        (("10.0.0.0/99",), (), "insecure-registries: '10.0.0.0/99' is not"),
        ((), ("mirror.example",), "registry-mirrors: invalid mirror 'mirror.example': use https://HOST"),
        ((), ("https://bob:secret@mirror.example",), "omit user"),
        ((), ("https://mirror.example?a=b",), "omit user, query"),
    ],
)
def test_settings_are_checked(insecure: tuple[str, ...], mirrors: tuple[str, ...], text: str) -> None:
    with pytest.raises(InvalidArgument, match=text.replace("?", r"\?")):
        parse_settings(insecure, mirrors)


@pytest.mark.parametrize(
    ("url", "exceptions", "is_used"),
    [
        ("https://quay.io/v2/", "", True),
        ("https://quay.io/v2/", "io.example,quay.io", False),
        ("https://cdn.quay.io/", ".quay.io", False),
        ("https://quay.io/", ".quay.io", True),
        ("https://notquay.io/", "quay.io", True),
        ("https://quay.io/", "*", False),
        ("https://quay.io:8443/", "quay.io:443", True),
        ("https://quay.io/", "quay.io:443", False),
        ("https://10.1.2.3/", "10.0.0.0/8", False),
        ("https://10.1.2.3/", "10.1.2.4, 10.1.2.3", False),
        ("https://localhost:5000/", "", False),
        ("https://127.0.0.1:5000/", "", False),
        ("http://quay.io/", "", False),
    ],
)
def test_the_way_by_a_proxy(url: str, exceptions: str, is_used: bool) -> None:
    environment = {"HTTPS_PROXY": "proxy.example:3128", "no_proxy": exceptions}
    assert proxy_for(url, environment) == ("http://proxy.example:3128" if is_used else None)
