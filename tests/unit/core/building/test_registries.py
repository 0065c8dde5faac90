"""What a BuildKit is told about registries."""

from __future__ import annotations

import tomllib

from shoal.core.build.registries import buildkit_settings, loopback_servers


def test_nothing_to_say() -> None:
    assert buildkit_settings((), (), {}) == ""


def test_mirrors_insecure_registries_and_certificates() -> None:
    mirrors = ("https://one", "http://two:5000/hub", "https://three")
    certificates = {"registry-1.docker.io": "/a", "docker.io": "/b", "one:443": "/c", '[::1]:5000"': "/d"}
    assert tomllib.loads(buildkit_settings(mirrors, ("three", "own:5000"), certificates))["registry"] == {
        "docker.io": {"mirrors": ["one", "two:5000/../hub/v2", "three"], "tlsconfigdir": ["/a", "/b"]},
        "docker.io:443": {"tlsconfigdir": ["/a", "/b"]},
        "one": {"http": False, "tlsconfigdir": ["/c"]},
        "one:443": {"tlsconfigdir": ["/c"]},
        "two:5000": {"http": True},
        "three": {"http": True, "insecure": True},
        "own:5000": {"http": True, "insecure": True},
        '[::1]:5000"': {"tlsconfigdir": ["/d"]},
    }


def test_servers_on_loopback() -> None:
    urls = ("me:word@127.0.0.1:3128", "socks5://localhost", "https://[::1]", "http://10.0.0.1", "name", "", "x://[")
    assert loopback_servers(urls) == (("127.0.0.1", 3128), ("::1", 443), ("localhost", 1080))
