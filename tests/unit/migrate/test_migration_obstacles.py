"""What on a host keeps a group from moving between Docker and Shoal, and what only resembles that."""

import pytest

from shoal.core.migrate.inventory import SERVICE_NAME_LABEL
from shoal.core.migrate.obstacles import DockerHost, find_obstacles, find_obstacles_back, find_obstacles_to_finish
from tests.unit.migrate.test_migration_inventory import FOLDER, VOLUME, group, member

DATA = {"Name": "data", "Driver": "local", "Options": None}
PLAIN = {"Id": "c1", "State": "running", "Labels": None}
TASK = PLAIN | {"Labels": {SERVICE_NAME_LABEL: "db"}}
ATTACHED = {"NetworkSettings": {"Networks": {"back": {}}}}
BY_PATH = {"Mounts": [{"Type": "bind", "Source": "/var/lib/docker/volumes/data/_data"}]}


def hosts(**facts):
    return [DockerHost(name="one", node_id="a", **facts)]


@pytest.mark.parametrize(
    ("mount", "facts", "text"),
    [
        (VOLUME, {"can_rename": False, "volumes": (DATA,)}, "different mounts"),
        (VOLUME, {"can_rename": False, "volumes": (DATA | {"Driver": "nfs"},)}, ""),
        (VOLUME, {"can_rename": False, "volumes": (DATA | {"Options": {"type": "nfs"}},)}, ""),
        (FOLDER, {"can_rename": False, "volumes": (DATA,)}, ""),
        (VOLUME, {"remaps_users": True, "volumes": (DATA,)}, "userns-remap"),
        (FOLDER, {"remaps_users": True}, "userns-remap"),
        (VOLUME, {"remaps_users": True}, ""),
        (VOLUME, {"is_active": False}, "takes none"),
        (VOLUME, {"shoal_volumes": ("data", "other")}, "a volume data already"),
        (VOLUME, {"containers": (PLAIN, TASK | ATTACHED)}, ""),
        (VOLUME, {"containers": (PLAIN | ATTACHED,)}, "c1 uses back, and doesn't move: stop it"),
        (VOLUME, {"containers": (PLAIN | ATTACHED | {"State": "created"},)}, "remove it"),
        (VOLUME, {"containers": (PLAIN | BY_PATH,), "volumes": (DATA,)}, "container c1 mounts"),
        (VOLUME, {"containers": (TASK | BY_PATH,), "volumes": (DATA,)}, "db mounts"),
    ],
)
def test_the_way_to_shoal(mount, facts, text):
    shop = group(member(mount, networks=["back"]), member(name="web"))
    found = find_obstacles(shop, hosts(**facts), (), discards_anonymous=False)
    assert [text in each for each in found if each.startswith("one: ")] == [True] * bool(text)


@pytest.mark.parametrize("is_active", [False, True])
def test_the_way_back_needs_each_node_with_data(is_active):
    seen = hosts(is_active=is_active, shoal_volumes=("data",), containers=(PLAIN,))
    assert bool(list(find_obstacles_back(group(member(VOLUME), member(name="web")), seen, ()))) != is_active
    assert not list(find_obstacles_back(group(member()), seen, ()))


def test_only_plain_containers_hold_on_to_dockers_networks():
    seen = hosts(containers=(PLAIN | ATTACHED | {"Id": "c2"}, TASK | ATTACHED, PLAIN))
    (found,) = find_obstacles_to_finish((), (), seen, ["back"])
    assert "c2 would lose the network back" in found
