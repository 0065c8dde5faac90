"""With autolock, a key that lay on a manager's disk in plain text opens nothing that is in etcd."""

from __future__ import annotations

import base64
import json
import shutil
from pathlib import Path

import pytest

from shoal.ca.tokens import parse_unlock_key
from shoal.etcd.records import Codec, Keys
from shoal.lab.node import LabNode
from shoal.raft.sealing import DecryptionFailed, KeyFile, Sealer
from tests.system.etcd.lab_etcd import LabEtcd
from tests.system.etcd.server import needs_etcd
from tests.system.lab import managers_in, running_lab
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_etcd]


def key_path(node: LabNode) -> Path:
    return node.data_root / "swarm/raft/key"


def keys_of(node: LabNode, swarm_id: str, unlock_key: str) -> tuple[bytes, ...]:
    key_file = KeyFile(key_path(node), swarm_id)
    key_file.load(parse_unlock_key(unlock_key))
    return key_file.keys


def opened_by(key: bytes, etcd: LabEtcd, swarm_id: str) -> int:
    """Count the entries and parts of snapshots in etcd that a key decrypts."""
    keys, codec, count = Keys("shoal", swarm_id), Codec(Sealer([key], swarm_id.encode())), 0
    for pair in json.loads(etcd.members[0].control("get", "--prefix", "shoal/", "--write-out", "json"))["kvs"]:
        name, value = base64.b64decode(pair["key"]), base64.b64decode(pair.get("value", ""))
        try:
            if name.startswith(keys.log):
                codec.open_record(int(name.removeprefix(keys.log)), value)
            elif name.startswith(keys.snapshots):
                codec.open_part(*map(int, name.removeprefix(keys.snapshots).split(b"/")), value)
            else:
                continue
        except DecryptionFailed:
            continue
        count += 1
    return count


def replacements(*managers: LabNode) -> int:
    return sum(manager.log().count("the data key is replaced") for manager in managers)


def secrets_of(manager: LabNode) -> list[str]:
    return sorted(each["Spec"]["Name"] for each in get(manager, "/secrets"))


def test_it_is_replaced_once_all_managers_have_the_new_one(tmp_path: Path) -> None:
    etcd = LabEtcd()
    with running_lab(2, 1, etcd=etcd) as lab:
        m1, m2, w1 = lab.nodes
        swarm_id, exposed = get(m1, "/swarm")["ID"], key_path(m1).read_bytes()
        m1.docker("secret", "create", "before", "-", input="value")
        m2.stop()
        m1.docker("swarm", "update", "--autolock")
        unlock_key = get(m1, "/swarm/unlockkey")["UnlockKey"]
        wait_for(lambda: f"the manager at {m2.address}" in m1.log(), "the leader names whom it waits for", 30)
        assert keys_of(m1, swarm_id, unlock_key) == (exposed,)
        assert opened_by(exposed, etcd, swarm_id)

        # the one that was down carries on alone, and finishes the work as the new leader
        m1.stop()
        m2.start()
        wait_for(lambda: managers_in(m2).get("m2") == "Leader", "the other leads", 30)
        shutil.copy(key_path(m1), tmp_path / "older")
        m1.start()
        m1.docker("swarm", "unlock", input=unlock_key)
        wait_for(lambda: replacements(m2) == 1, "it is replaced", 30)
        m1.docker("secret", "create", "after", "-", input="value")
        new, *others = keys_of(m1, swarm_id, unlock_key)
        assert (keys_of(m2, swarm_id, unlock_key)[0], others) == (new, [exposed])
        assert not opened_by(exposed, etcd, swarm_id)
        assert opened_by(new, etcd, swarm_id)

        m1.docker("node", "promote", "w1")
        wait_for(lambda: managers_in(w1).get("w1") == "Reachable", "a new manager reads the state", 30)
        assert keys_of(w1, swarm_id, unlock_key) == (new, exposed)

        m1.stop()
        shutil.copy(tmp_path / "older", key_path(m1))
        m1.start()
        m1.docker("swarm", "unlock", input=unlock_key)
        assert secrets_of(m1) == secrets_of(w1) == ["after", "before"], "one with an outdated disk asks the others"
        assert replacements(m1, m2, w1) == 1

        m1.docker("swarm", "unlock-key", "--rotate")
        wait_for(lambda: replacements(m1, m2, w1) == 2, "a new unlock key brings a new data key", 30)
        assert not opened_by(new, etcd, swarm_id)
