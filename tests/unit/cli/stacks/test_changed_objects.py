"""Every change to a stack's networks, volumes, secrets and configs takes effect or is refused."""

import json

import pytest

from shoal.compose.stack import _IPAM_KEYS, _KEYS, _POOL_KEYS
from shoal.core.data.volumes.changes import requested_volumes
from shoal.core.networks.kinds import MTU_OPTION, VNI_OPTION
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.containers.volume import Volume
from shoal.model.objects import Config, Network, Secret, Service
from shoal.model.specs import IPAMOptions, IPAMPool

APPLIED, REFUSED, WARNED = "applied", "refused", "warned"
SUBNET = "10.77.0.0/24"
TMPFS = {"type": "tmpfs", "device": "tmpfs"}


def pool(**more):
    return {"ipam": {"config": [{"subnet": SUBNET, **more}]}}


BASE = {"network": pool(), "volume": {}, "secret": {"content": "a"}, "config": {"content": "a"}}
# by field: the change, its outcome, and what the output says
OF_PAYLOADS = {
    "name": ({"name": "other"}, APPLIED, "other"),
    "external": ({"external": True}, REFUSED, "external"),
    "labels": ({"labels": {"a": "b"}}, APPLIED, "Labels"),
    "content": ({"content": "b"}, APPLIED, "Data"),
    "file": ({"content": None, "file": __file__}, APPLIED, "Data"),
    "environment": ({"content": None, "environment": "PATH"}, APPLIED, "Data"),
    "driver": ({"content": None, "driver": "vault"}, REFUSED, "driver"),
    "driver_opts": ({"driver_opts": {"a": "b"}}, WARNED, "driver_opts"),
    "template_driver": ({"template_driver": "golang"}, REFUSED, "template_driver"),
}
CHANGES = {
    "network": {
        "name": ({"name": "other", "ipam": None, "internal": True}, APPLIED, "other"),
        "external": ({"external": True, "name": "shop_it", "internal": True}, WARNED, "internal is ignored"),
        "driver": ({"driver": "macvlan"}, REFUSED, "driver is macvlan"),
        "driver_opts": ({"driver_opts": {MTU_OPTION: "1300"}}, REFUSED, "mtu"),
        "internal": ({"internal": True}, REFUSED, "internal"),
        "attachable": ({"attachable": True}, REFUSED, "attachable"),
        "enable_ipv4": ({"enable_ipv4": False}, REFUSED, "IPv4"),
        "enable_ipv6": ({"enable_ipv6": True}, REFUSED, "enable_ipv6"),
        "labels": ({"labels": {"a": ""}}, REFUSED, "labels.a"),
        "ipam.driver": ({"ipam": {"driver": "other"}}, REFUSED, "IPAM driver"),
        "ipam.options": ({"ipam": {"options": {"a": "b"}}}, REFUSED, "ipam.options"),
        "ipam.config.subnet": (pool(subnet="10.78.0.0/24"), REFUSED, "config.subnet"),
        "ipam.config.gateway": (pool(gateway="10.77.0.9"), REFUSED, "gateway"),
        "ipam.config.ip_range": (pool(ip_range="10.77.0.0/25"), REFUSED, "ip_range"),
        "ipam.config.aux_addresses": (pool(aux_addresses={"a": "10.77.0.9"}), REFUSED, "aux_addresses"),
    },
    "volume": {
        "name": ({"name": "other", "driver_opts": TMPFS}, APPLIED, "not copied"),
        "external": ({"external": True}, REFUSED, "no node has it"),
        "driver": ({"driver": "other"}, REFUSED, "driver can't"),
        "driver_opts": ({"driver_opts": TMPFS}, REFUSED, "driver_opts can't"),
        "labels": ({"labels": {"a": "b"}}, REFUSED, "labels can't"),
    },
    "secret": OF_PAYLOADS,
    "config": OF_PAYLOADS,
}


@pytest.fixture(autouse=True)
def volumes(swarm, monkeypatch):
    """The volumes of each node; a node without an entry is of an earlier release."""
    by_node = {}

    async def find(node_id, _patterns):
        return by_node.get(node_id)

    monkeypatch.setattr(swarm.daemon.the_manager.remote_containers, "find_volumes", find)
    return by_node


def run(swarm, verb, **changes):
    service = {"image": "good", "networks": ["it"], "volumes": ["it:/data"], "secrets": ["it"], "configs": ["it"]}
    sections = {f"{kind}s": {"it": fields | changes.get(kind, {})} for kind, fields in BASE.items()}
    done = swarm.stack(
        verb, json.dumps({"services": {"db": service}, **sections}), "--resolve-image", "never", "--accept-losses"
    )
    swarm.pass_seconds(60)
    return done.code, done.out + done.err


def specs(swarm):
    return [each.spec for kind in (Network, Secret, Config, Service) for each in swarm.view.all(kind)]


def test_every_field_is_classified():
    nested = {*(f"ipam.{key}" for key in _IPAM_KEYS), *(f"ipam.config.{key}" for key in _POOL_KEYS)}
    known = _KEYS | {"network": (_KEYS["network"] | nested) - {"ipam", "ipam.config"}}
    assert {kind: set(fields) for kind, fields in CHANGES.items()} == known


@pytest.mark.parametrize(("kind", "field"), [(kind, field) for kind in CHANGES for field in CHANGES[kind]])
def test_a_change_is_never_silently_ignored(swarm, kind, field):
    change, outcome, word = CHANGES[kind][field]
    assert run(swarm, "deploy")[0] == 0
    before = specs(swarm)
    code, said = run(swarm, "plan", **{kind: change})
    assert word in said
    assert code == run(swarm, "deploy", **{kind: change})[0] == (outcome == REFUSED)
    assert (specs(swarm) != before) == (outcome == APPLIED)


@pytest.mark.parametrize(
    ("kind", "field"),
    [
        *(("network", each) for each in ("driver_opts", "internal", "enable_ipv6", "labels", "ipam.config.ip_range")),
        *(("volume", each) for each in ("driver_opts", "labels")),
        *((kind, each) for kind in ("secret", "config") for each in ("labels", "template_driver")),
    ],
)
def test_a_setting_deploys_again_and_its_removal_is_a_change(swarm, kind, field):
    change, outcome, _ = CHANGES[kind][field]
    for _ in range(2):
        code, said = run(swarm, "deploy", **{kind: change})
        assert (code, "warning" in said) == (0, False), said
    before = specs(swarm)
    assert run(swarm, "deploy")[0] == (outcome == REFUSED)
    assert (specs(swarm) != before) == (outcome == APPLIED)


MIGRATED = IPAMOptions(driver="default", config=(IPAMPool(subnet=SUBNET, gateway="10.77.0.1"),))


@pytest.mark.parametrize(
    ("stored", "in_file", "code", "is_mentioned"),
    [
        ({"ipam": MIGRATED}, {"ipam": None}, 0, False),
        ({"ipam": MIGRATED}, {}, 0, False),
        ({"ipam": MIGRATED, "options": {MTU_OPTION: "1400"}}, {"driver_opts": {VNI_OPTION: "5000"}}, 0, True),
        ({"ipam": MIGRATED}, {"driver_opts": {"encrypted": ""}}, 1, True),
        ({"ipam": IPAMOptions()}, pool(gateway="10.77.0.1"), 0, False),
        ({"driver": "bridge"}, {"driver": "bridge"}, 0, True),
        ({"options": {"encrypted": ""}}, {"driver_opts": {"encrypted": "true"}}, 0, False),
        ({"options": {"encrypted": ""}}, {}, 0, True),
        ({"options": {"encrypted": "true"}}, {}, 1, True),
    ],
)
def test_networks_that_others_have_created(swarm, stored, in_file, code, is_mentioned):
    run(swarm, "deploy")
    network = swarm.view.by_name(Network, "shop_it")
    swarm.apply(Replace(object=replace(network, spec=replace(network.spec, **stored))))
    found, said = run(swarm, "plan", network=in_file)
    assert (found, "existing network" in said) == (code, is_mentioned), said


def test_the_volumes_that_nodes_have_decide(swarm, volumes):
    volumes.update(n1=(), n2=(Volume(name="shop_it"), Volume(name="other")), n3=())
    code, said = run(swarm, "deploy", volume={"driver_opts": TMPFS})
    assert (code, "node n2 already has" in said) == (1, True)
    volumes["n2"] = (Volume(name="shop_it", options=TMPFS),)
    assert run(swarm, "deploy")[0] == 0, "it was prepared by hand"
    assert run(swarm, "deploy", volume={"driver_opts": TMPFS})[0] == 0
    volumes["n2"] = (Volume(name="shop_it"),)
    code, said = run(swarm, "deploy", volume={"driver_opts": TMPFS})
    assert (code, "node n2 already has" in said) == (0, True), "the file is unchanged"


def test_the_volumes_of_slots_are_found(swarm, volumes):
    per_slot = {"name": "data-{{.Task.Slot}}"}
    run(swarm, "deploy", volume=per_slot)
    (volume,) = requested_volumes(swarm.view.service_named("shop_db").spec).values()
    volumes.update(n1=(replace(volume, name="data-1"), Volume(name="data-of-others")), n2=(), n3=())
    code, said = run(swarm, "plan", volume=per_slot | {"driver_opts": TMPFS})
    assert (code, "data-1" in said, "data-of-others" in said) == (1, True, False)
