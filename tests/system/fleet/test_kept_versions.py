"""The installer keeps one earlier version and installs it again, with the real apt and tiny packages and bundles."""

import hashlib

import pytest

from shoal.cli.fleet.packages import INSTALL
from shoal.cli.fleet.survey import SURVEY
from shoal.core.fleet.hosts import NOTES, parse_survey
from shoal.core.fleet.undoing import plan_undo
from tests.system.fleet.hosts import routed, running_hosts

pytestmark = pytest.mark.root

MAKE = {
    "deb": """
        mkdir -p $v/DEBIAN
        printf "Package: shoal\\nVersion: $v\\nArchitecture: all\\nMaintainer: x\\nDescription: x\\n" >$v/DEBIAN/control
        dpkg-deb --build $v made
    """,
    "bundle": "mkdir -p $v/bin $v/ssl; cp /bin/true $v/bin/shoal; cp /bin/true $v/bin/python3; tar -czf made $v",
}


@pytest.mark.parametrize("kind", MAKE)
def test_the_version_before_the_last_upgrade_is_kept(kind: str) -> None:
    with routed({"a": "10.78.1"}) as namespaces, running_hosts(namespaces) as hosts:
        host = hosts["a"]
        host.allow_real_installations()
        for version in (1, 2, 3):
            host.run(f"cd {host.root}; v={version}; {MAKE[kind]}")
            content = (host.root / "made").read_bytes()
            host.run(f"mkdir -p {NOTES}; echo {version - 1} 5 >{NOTES}/pending")
            host.run(f"sh -e {INSTALL} {kind} {version} {hashlib.sha256(content).hexdigest()}", content)
        found = parse_survey("a", host.run(SURVEY))
        assert {name.removesuffix(".deb") for name in found.kept} - {"current"} == {"2", "3"}
        package = plan_undo([found], ()).packages["a"]
        assert package.is_bundle == (kind == "bundle")
        host.run(f"sh -e {INSTALL} {kind} {package.version} kept")
        assert parse_survey("a", host.run(SURVEY)).package_version == "2"
