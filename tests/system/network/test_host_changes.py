"""Published ports answer clients from Shoal's own ranges, and after the host has switched forwarding off."""

import pytest

from tests.system.lab import running_lab
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def test_a_client_of_a_vpn_is_answered_and_forwarding_comes_back():
    with running_lab(1, 1) as lab:
        server, client = lab.nodes

        def answers_both_ways():
            words = ("curl", "-sm3", "--interface", "100.127.7.7", f"http://{server.address}:8080/")
            return all(client.execute(*words, check=False).stdout == "hello\n" for _ in range(4))

        server.docker(
            *[
                "service",
                "create",
                "-d",
                "--no-resolve-image",
                "--mode",
                "global",
                "-p",
                "8080:80",
                "busybox",
                "httpd",
                "-f",
                "-h",
                "/www",
            ]
        )
        client.execute("ip", "address", "add", "100.127.7.7/32", "dev", "lo")
        server.execute("ip", "route", "add", "100.127.7.7", "via", client.address)
        wait_for(lambda: all(node.docker("ps", "-q").stdout for node in lab.nodes), "both tasks run")
        wait_for(answers_both_ways, "the client is answered")
        server.execute("sysctl", "-w", "net.ipv4.ip_forward=0")
        wait_for(answers_both_ways, "the host forwards again")
