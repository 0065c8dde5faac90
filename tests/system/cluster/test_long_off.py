"""A swarm that was off until all its certificates had expired."""

import time

import pytest

from shoal.ca.root import Subject, create_root, make_request, sign_request
from shoal.model.states import Role
from tests.system.lab import running_lab
from tests.system.swarm import create, get, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root

MINUTE_NS = 60_000_000_000


def expire(host, root, node_id, cluster_id, role):
    """Give a node that is off a certificate of the swarm's own root that holds no more."""
    made = make_request()
    subject = Subject(node_id=node_id, role=role, cluster_id=cluster_id)
    files = host.data_root / "swarm" / "certificates"
    (files / "swarm-node.key").write_text(made.key)
    (files / "swarm-node.crt").write_text(sign_request(root, made.request, subject, time.time_ns(), -MINUTE_NS))


def test_it_elects_a_leader_and_takes_its_workers_back(tmp_path):
    root = create_root(time.time_ns())
    (tmp_path / "ca.pem").write_text(root.certificate)
    (tmp_path / "ca.key").write_text(root.key)
    with running_lab(3, 1) as lab:
        hosts = lab.nodes
        first = hosts[0]
        first.docker("swarm", "ca", "--rotate", "-q", "--ca-cert", tmp_path / "ca.pem", "--ca-key", tmp_path / "ca.key")
        cluster_id = get(first, "/swarm")["ID"]
        ids = {host.name: get(host, "/info")["Swarm"]["NodeID"] for host in hosts}
        service = create(first, "web", ["sleep", "9999"], more={"Mode": {"Global": {}}})
        wait_for(lambda: len(running(first, service)) == 4, "a task on every node")
        for host in hosts:
            host.kill()
        for host in hosts:
            expire(host, root, ids[host.name], cluster_id, Role.WORKER if host is hosts[-1] else Role.MANAGER)
        for host in hosts:
            host.launch()
        for host in hosts[:3]:
            wait_for(host.answers, f"{host.name} answers")

        def ready():
            status, nodes = first.request("GET", "/nodes")
            return status == 200 and {node["Status"]["State"] for node in nodes} == {"ready"}

        wait_for(ready, "all nodes are ready", 60)
        wait_for(lambda: len(running(first, service)) == 4, "a task on every node", 60)
