"""A swarm under a root certificate that its operator has made with openssl."""

import subprocess

import pytest

from tests.system.daemon import running_daemon
from tests.system.lab import nodes, running_lab
from tests.system.swarm import get

pytestmark = pytest.mark.root


@pytest.fixture
def files(tmp_path):
    certificate, key = tmp_path / "ca.pem", tmp_path / "ca.key"
    words = ("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "800", "-subj", "/CN=company")
    usage = ("-addext", "keyUsage=critical,keyCertSign,cRLSign")
    subprocess.run(["openssl", *words, *usage, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    return certificate, key


def test_a_swarm_is_created_with_it(files):
    certificate, key = (path.read_text() for path in files)
    request = {"ListenAddr": "127.0.0.1:2377", "AdvertiseAddr": "127.0.0.1"}
    with running_daemon() as daemon:
        without_key = {"Spec": {"CAConfig": {"SigningCACert": certificate}}}
        status, answer = daemon.request("POST", "/swarm/init", request | without_key)
        assert (status, "--ca-key is needed" in answer["message"]) == (400, True)
        both = {"Spec": {"CAConfig": {"SigningCACert": certificate, "SigningCAKey": key}}}
        assert daemon.request("POST", "/swarm/init", request | both)[0] == 200
        swarm = daemon.request("GET", "/swarm")[1]
        assert swarm["TLSInfo"]["TrustRoot"] == certificate
        assert "PRIVATE KEY" not in str(swarm)


def test_a_swarm_changes_to_it_and_away_from_it(files):
    certificate, key = files
    with running_lab(1, 1) as lab:
        manager = lab.nodes[0]
        manager.docker("swarm", "ca", "--rotate", "-q", "--ca-cert", certificate, "--ca-key", key)
        assert {node["Description"]["TLSInfo"]["TrustRoot"] for node in nodes(manager).values()} == {
            certificate.read_text()
        }
        manager.docker("swarm", "ca", "--rotate", "-q")
        assert get(manager, "/swarm")["TLSInfo"]["TrustRoot"] != certificate.read_text()


def test_an_update_that_omits_the_counter_of_rotations_keeps_the_root(files):
    certificate, key = files
    with running_daemon() as daemon:
        daemon.docker("swarm", "init", "--advertise-addr", "127.0.0.1")
        daemon.docker("swarm", "ca", "--rotate", "-q")
        daemon.docker("swarm", "ca", "--rotate", "-q", "--ca-cert", certificate, "--ca-key", key)
        version = daemon.request("GET", "/swarm")[1]["Version"]["Index"]
        assert daemon.request("POST", f"/swarm/update?version={version}", {"Labels": {"a": "b"}})[0] == 200
        swarm = daemon.request("GET", "/swarm")[1]
        assert (swarm["Spec"]["Labels"], swarm["Spec"]["CAConfig"]["ForceRotate"]) == ({"a": "b"}, 1)
        assert (swarm["RootRotationInProgress"], swarm["TLSInfo"]["TrustRoot"]) == (False, certificate.read_text())
