"""A site with a replica on each host and a database on the second, for the tests and the benchmark of bad links."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys

from shoal.lab.lab import Lab
from tests.waiting import wait_for

FAILED = "failed"
ENTRANCES = ("route", "port", "virtual IP")
# both have 4 kB and begin with the name of the task's node; only the second asks the database
STATIC, PAGE = "/", "/cgi-bin/page"
_PAGE_SCRIPT = """#!/bin/sh
if rows=$(timeout 20 wget -qO- db); then printf 'Content-Type: text/plain\\r\\n\\r\\n'; cat /w/index.html
else printf 'Status: 500 Error\\r\\n\\r\\n'; fi"""
# Each task also keeps one connection to the database, which echoes 4 kB a second.
_WEB = """mkdir -p /w/cgi-bin; (echo $NODE; seq 1000 1800) >/w/index.html; echo "$PAGE" >/w/cgi-bin/page
printf '#!/bin/sh\\nsleep 1; exec ./page' >/w/cgi-bin/slow; chmod +x /w/cgi-bin/*; : >/heard
while sleep 1; do while seq 1000 1800; do sleep 1; done | nc db 5432 >>/heard; echo lost >>/heard; done &
exec httpd -f -h /w"""
_DATABASE = "seq 1000 1800 >/data/index.html; nc -ll -p 5432 -e cat & exec httpd -f -h /data"


class Site:
    def __init__(self, lab: Lab, network_flags: str = "") -> None:
        self.lab, self.manager = lab, lab.node("m1")
        self.names = [node.name for node in lab.nodes]
        self.manager.docker("network", "create", "-d", "overlay", *network_flags.split(), "back")
        attached = "--network back --dns 127.0.0.1"
        self.create(
            "db", f"{attached} --mount src=data,dst=/data --constraint node.hostname=={self.names[1]}", _DATABASE
        )
        published = "-p 8080:80 --label shoal.https=shop.localhost --label shoal.https.port=80"
        variables = "-e NODE={{.Node.Hostname}} -e " + shlex.quote(f"PAGE={_PAGE_SCRIPT}")
        self.create("web", f"{attached} {published} {variables} --replicas 3 --replicas-max-per-node 1", _WEB)
        self.wait_until_served()

    def create(self, name: str, flags: str, script: str) -> None:
        common = "service create -q --no-resolve-image --stop-grace-period 1s --update-monitor 1s"
        self.manager.docker(*shlex.split(f"{common} --name {name} {flags} busybox sh -c"), script)

    def link(self, words: str) -> None:
        command = [sys.executable, "-m", "shoal.cli.start", "lab", "link", "--name", self.lab.name, *words.split()]
        subprocess.run(command, check=True, capture_output=True)

    def links(self) -> dict[str, dict[str, str]]:
        """Return the rows of `shoal node links` by keys such as `m1 m2 plain`."""
        rows = map(json.loads, self.manager.shoal("node", "links", "--format", "json").stdout.splitlines())
        return {f"{row['Node']} {row['Peer']} {row['Networks']}": row for row in rows}

    def status(self) -> str:
        done = self.manager.shoal("status", check=False)
        return done.stdout + done.stderr

    def container(self, node: str, service: str = "web") -> str:
        return (
            self.lab.node(node)
            .docker("ps", "-q", "-f", f"label=com.docker.swarm.service.name={service}")
            .stdout.strip()
        )

    def heard(self, node: str, line: str) -> int:
        """Count `1800` for the database's answers on a task's lasting connection, or `lost` for its resets."""
        return int(
            self.lab.node(node).docker("exec", self.container(node), "grep", "-cx", line, "/heard", check=False).stdout
        )

    def ask(
        self,
        node: str,
        entrance: str,
        path: str = PAGE,
        count: int = 6,
        *,
        pause_seconds: float = 0.1,
        patience_seconds: int = 4,
    ) -> list[str]:
        """Return the name of the node that has answered each request, or FAILED."""
        host = self.lab.node(node)
        curl = f"curl -fsk -m {patience_seconds} --noproxy '*'"
        fetch = {
            "route": f"{curl} --connect-to ::{host.address}: https://shop.localhost{path}",
            "port": f"{curl} http://{host.address}:8080{path}",
            "virtual IP": f"timeout {patience_seconds} wget -qO- http://web{path}",
        }[entrance]
        one = f"page=$({fetch}) && set -- $page && echo $1 || echo {FAILED}"
        script = f"for _ in $(seq {count}); do ({one}) & sleep {pause_seconds}; done; wait"
        if entrance == "virtual IP":
            return host.docker("exec", self.container(node), "sh", "-c", script).stdout.split()
        return host.execute("sh", "-c", script).stdout.split()

    def wait_until_served(self) -> None:
        for node in self.names:
            for entrance in ENTRANCES:
                wait_for(
                    lambda node=node, way=entrance: FAILED not in self.ask(node, way), f"pages at {node} by {entrance}"
                )
