"""What a published port of a service opens, and whom it displaces."""

import pytest

from tests.system.daemon import running_daemon
from tests.system.swarm import init_swarm
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def test_it_is_no_way_out_of_an_internal_network_and_a_conflict_is_reported():
    with running_daemon() as daemon:
        daemon.import_busybox()
        init_swarm(daemon)
        create = ("service", "create", "--no-resolve-image", "--stop-grace-period", "0s")
        serve = ("busybox", "httpd", "-f", "-p", "80", "-h", "/www")
        gateway = daemon.docker("network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", "bridge").stdout
        for name, port, flags in (("open", 8080, ()), ("closed", 8081, ("--internal",))):
            daemon.docker("network", "create", "-d", "overlay", *flags, name)
            daemon.docker(*create, "-d", "--name", name, "--network", name, "-p", f"{port}:80", *serve)
            fetch = ("curl", "-sS", "--max-time", "5", f"http://127.0.0.1:{port}/")
            wait_for(lambda fetch=fetch: daemon.execute(*fetch, check=False).returncode == 0, f"{name} answers", 40)
            task = daemon.docker("ps", "-q", "--filter", f"name={name}").stdout.strip()
            asked = daemon.docker("exec", task, "wget", "-qO-", f"http://{gateway.strip()}:8080/", check=False)
            assert (asked.returncode == 0) == (name == "open"), asked.stderr

        assert "another program listens" not in daemon.shoal("doctor", check=False).stdout
        daemon.docker("run", "-d", "--network", "host", "busybox", "httpd", "-f", "-p", "0.0.0.0:8081")
        wait_for(lambda: "8081/tcp is published" in daemon.shoal("doctor", check=False).stdout, "it is reported", 40)
