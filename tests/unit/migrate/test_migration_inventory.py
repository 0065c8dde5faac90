"""How Docker's services are read, parked and translated, including the fields that Docker leaves out."""

import pytest

from shoal.core.migrate import inventory, parking, plans, translation
from shoal.core.migrate.inventory import Group, Member, Place
from shoal.model.base import replace

VOLUME, FOLDER = {"Type": "volume", "Source": "data"}, {"Source": "/srv"}
GLOBAL, TWO = {"Global": {}}, {"Replicated": {"Replicas": 2}}
EVERYWHERE = Place(node_ids=("a", "b", "c"), running_count=3, slots={1: "a", 2: "b", 3: "c"})


def member(*mounts, name="db", mode=TWO, networks=(), place=EVERYWHERE, **more):
    template = {"Networks": [{"Target": each} for each in networks]}
    template |= {"ContainerSpec": {"Mounts": list(mounts)}} if mounts else {}
    return Member(
        id=name, spec={"Name": name, "Labels": {}, "Mode": mode, "TaskTemplate": template}, place=place, **more
    )


def group(*members):
    return Group(name="shop", members=members)


@pytest.mark.parametrize(
    ("mount", "volumes", "folders"),
    [
        (VOLUME, ["data"], []),
        (FOLDER, [], ["/srv"]),
        ({"Type": "volume"}, [], []),
        (FOLDER | {"ReadOnly": True}, [], []),
        ({"Source": "/run/docker.sock"}, [], []),
    ],
)
def test_only_named_volumes_and_written_folders_are_data(mount, volumes, folders):
    service = member(mount)
    assert (service.volumes, service.folders) == (volumes, folders)
    assert inventory.reason_to_stop_first(group(service)) == ("db has data" if volumes or folders else "")


@pytest.mark.parametrize(
    ("service", "count", "nodes"),
    [
        (member(), 2, ""),
        (member(VOLUME), 2, "ab"),
        (member(FOLDER), 2, "ab"),
        (member(ports=({"PublishMode": "host"}, {})), 2, "ab"),
        (member(ports=({},)), 2, ""),
        (member(mode=GLOBAL), 3, "abc"),
    ],
)
def test_how_many_tasks_must_run_again_and_where(service, count, nodes):
    assert (service.expected_count, service.tied_node_ids) == (count, set(nodes))


def test_a_port_without_a_number_is_not_handed_over():
    assert group(member(ports=({"Protocol": "tcp"}, {"Protocol": "udp", "PublishedPort": 53}))).ports == ["53/udp"]


def test_a_service_is_read_with_its_own_started_tasks_and_its_networks_from_the_older_field():
    running = {"State": "running", "ContainerStatus": {"ContainerID": "c"}}
    tasks = [
        {"ServiceID": service, "NodeID": node, "DesiredState": "running", "Status": status, "CreatedAt": "1"}
        for service, node, status in (("db", "a", running), ("db", "b", {"State": "new"}), ("web", "c", running))
    ]
    spec = member(mode=GLOBAL).spec | {"Networks": [{"Target": "id"}]}
    (read,) = inventory.read_members([{"ID": "db", "Spec": spec}], tasks, {"id": "back"})
    expected = member(
        mode=GLOBAL, networks=["back"], place=Place(node_ids=("a",), running_count=1, running_node_ids=("a",))
    )
    assert read == replace(expected, is_busy=True)
    assert translation.translated(read, {}) == read.spec


def test_services_that_share_the_volumes_of_their_slots_move_together():
    mount = VOLUME | {"Source": "data-{{.Task.Slot}}"}
    assert inventory.belong_together(member(mount), member(mount, name="backup"))


@pytest.mark.parametrize(("nodes", "moves"), [(("a", "b"), True), (("b", ""), False), (("", ""), True), ((), False)])
def test_a_volume_moves_where_one_of_its_users_ran_or_if_none_has(nodes, moves):
    users = group(*(member(VOLUME, place=Place(node_ids=tuple(each))) for each in nodes))
    assert plans.volumes_to_move(users, {"a": ["data"], "b": ["data"]})["a"] == ["data"] * moves


@pytest.mark.parametrize(
    ("mode", "modes", "placement"),
    [
        (TWO, [{"Replicated": {"Replicas": count}} for count in (0, 1)], None),
        (GLOBAL, [GLOBAL, GLOBAL], {"Constraints": [parking.NOWHERE]}),
    ],
)
def test_a_service_is_parked_and_resumed_as_its_mode_allows(mode, modes, placement):
    parked = parking.parked(member(mode=mode).spec, ())
    resumed = parking.resumed(parked, 1, ())
    assert [parked["Mode"], resumed["Mode"]] == modes
    assert (parked["TaskTemplate"].get("Placement"), resumed["TaskTemplate"]["Placement"]) == (placement, {})


@pytest.mark.parametrize(
    ("configs", "pools", "changes"),
    [
        ([{"Subnet": "10.0.1.1/24"}], ["10.0.0.1/16", "10.1.0.0/16"], True),
        ([{"Subnet": "10.0.1.0/24"}], ["10.0.0.0/16"], False),
        ([{"Subnet": "10.0.1.0/25"}], None, False),
        (None, None, False),
    ],
)
def test_only_a_subnet_from_a_pool_gives_way_to_a_route_that_can_be_avoided(configs, pools, changes):
    network, swarm = {"IPAM": {"Config": configs}}, {"DefaultAddrPool": pools}
    assert bool(translation.reason_for_another_subnet(network, swarm, (), ["10.0.0.0/16"])) == changes


def test_a_network_may_gain_encryption_but_not_lose_it():
    encrypted = {"Options": {"encrypted": ""}}
    pairs = (({}, {}), ({}, encrypted), (encrypted, encrypted), (encrypted, {}))
    assert [translation.network_differences(*each) for each in pairs] == [[], [], [], ["encryption"]]
