"""A host's life with real packages: the previous release's Debian package, two bundles, and their removal."""

import subprocess

import pytest

from shoal.cli.fleet import bundle
from shoal.model.base import replace
from tests.hosts.laptop import package_of
from tests.system.fleet.hosts import routed, running_hosts
from tests.system.fleet.test_fleet import serve_everywhere
from tests.system.releases import PREVIOUS

pytestmark = pytest.mark.root

ASK = "while [ ! -e /run/enough ]; do curl -sS -m 60 127.0.0.1:8080 2>&1; sleep 0.3; done"
TASKS = "shoal service ps -q web"


def test_the_package_is_upgraded_in_place(tmp_path):
    package = package_of(PREVIOUS, tmp_path / "previous")
    own = next(each for each in bundle.own_bundles() if each.architecture in package.name)
    later = replace(own, version="99", path=str(tmp_path / f"shoal_99_{own.architecture}.tar.gz"))
    bundle.build(later)
    with routed({"a": "10.78.1"}) as namespaces, running_hosts(namespaces) as hosts:
        host = hosts["a"]
        host.allow_real_installations()
        hosts.laptop.shoal("fleet", "up", "--manager", "a", "--package", str(package))
        host.run("apt-mark auto runc; mkdir -p /opt/shoal/mine")
        serve_everywhere(hosts)
        tasks = host.run(TASKS)
        hosts.laptop.leave_linux()
        with subprocess.Popen([*host.enter, "sh", "-c", ASK], stdout=subprocess.PIPE, text=True) as asker:
            try:
                hosts.laptop.shoal("fleet", "upgrade", "a")
                hosts.laptop.shoal("fleet", "upgrade", "a", "--package", later.path)
            finally:
                host.run("touch /run/enough")
            assert set(asker.communicate()[0].splitlines()) == {"a"}
        assert host.run(TASKS) == tasks
        assert host.run("cat /proc/$(cat /run/pid)/cmdline").startswith("/opt/shoal/99/bin/")
        assert host.run("apt-mark showauto runc; ! dpkg-query -s shoal") == ""
        # the first keeper still runs
        host.run("test -e /usr/lib/shoal/common/shoal/__init__.py")
        assert "newer" in hosts.laptop.shoal("fleet", "upgrade", "a", fails=True)
        host.run("shoal uninstall; test -e /var/lib/shoal/daemon-id")
        assert host.run("ls /opt/shoal; find /usr/lib /usr/bin /usr/local/bin -maxdepth 1 -name 'shoal*'") == "mine\n"
