"""No protection passes over an entry of the inventory: it covers that, or gives its reason."""

import random

import pytest

from shoal.core.data.backups.gaps import OPTED_OUT, unprotected_findings, with_backups
from shoal.core.data.backups.subjects import subjects
from shoal.core.data.standby.findings import standby_findings
from shoal.core.data.standby.pooling import is_pooled, pool_of, yet_to_enter_pool
from shoal.core.data.volumes.inventory import Inventory, OnLoss, Place
from shoal.core.data.volumes.moves.groups import group_of
from shoal.core.data.volumes.moves.obstacles import placement_obstacle
from shoal.core.data.volumes.only_copies import only_copies
from shoal.core.services.data_sources import is_part_of
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.containers.spec import BindOptions, Driver, Mount, VolumeOptions
from shoal.model.volumes.records import NODE_STAMPS
from shoal.model.volumes.stamps import NodeStamps, Stamp
from shoal.model.volumes.standby import NODE_POOLS, NodePool
from tests.seeds import further_seeds
from tests.unit.volumes.swarm import DataSwarm, spec_of


def volume(name, **options):
    driver = VolumeOptions(driver_config=Driver(name="local", options=options)) if options else None
    return Mount(type="volume", source=name, target=f"/{name[:5]}", volume_options=driver)


def folder(path, **options):
    return Mount(type="bind", source=path, target=f"/host{path}", bind_options=BindOptions(**options))


MOUNTS = (
    volume("rows"),
    volume("uploads"),
    volume("slots{{.Task.Slot}}"),
    volume("hosts{{.Node.Hostname}}"),
    volume("bound", type="none", o="bind", device="/srv/bound"),
    volume("disk", type="ext4", device="/dev/sdb"),
    volume("media", type="nfs", device=":/media"),
    folder("/srv/own", create_mountpoint=True),
    folder("/srv/hosts"),
    folder("/var/log"),
)
LABELS = ({}, {}, {}, {"stateful": "true"}, {"stateful": "false"}, {"backup.skip": "uploads"}, {"replaceable": "rows"})


def random_swarm(seed):
    chance = random.Random(seed)
    specs = [spec_of("first", volume("first"))]
    for number in range(3):
        mounts = [replace(each, read_only=chance.random() < 0.2) for each in chance.sample(MOUNTS, 2)]
        replicas = chance.choice([1, 1, 2, None])
        specs.append(spec_of(f"s{number}", *mounts, replicas=replicas, labels=chance.choice(LABELS)))
    swarm = DataSwarm(*specs)
    cluster, labels = swarm.view.cluster(), {"shoal.standby": "true", "shoal.backup.repository": "backups"}
    swarm.apply(Replace(object=replace(cluster, spec=replace(cluster.spec, labels=labels))))
    for node in list(swarm.view.nodes()):
        swarm.apply(NODE_POOLS.put(swarm.view, node.id, NodePool(stacks=yet_to_enter_pool(swarm.view, node.id))))
        writers = {}
        for entry in (each for each in Inventory(swarm.view).entries if each.node_id == node.id):
            writers.setdefault(entry.name, []).append(entry.service.id)
        stamps = {name: Stamp(generations=(1,), service_ids=tuple(ids)) for name, ids in writers.items()}
        swarm.apply(NODE_STAMPS.put(swarm.view, node.id, NodeStamps(daemon_id=node.id, stamps=stamps)))
    return swarm


@pytest.fixture(params=[*range(40), *further_seeds(40, 400)])
def swarm(request):
    return random_swarm(request.param)


def data_on_nodes(inventory):
    return [entry for entry in inventory.entries if entry.is_data and entry.node_id]


def test_data_is_saved_or_skipped_or_a_failure(swarm):
    view, inventory = swarm.view, Inventory(swarm.view)
    saved = {(name, each.node_id(inventory.homes.catalog)) for each in subjects(view) for name in each.volumes}
    failures = " ".join(each.text for each in unprotected_findings(view) if each.cause == "unsavable")
    for item in (each for each in with_backups(view) if each.is_data):
        is_nowhere = not item.node_id and inventory.place_of(item) != Place.SHARED_STORAGE
        assert is_nowhere or (item.name, item.node_id) in saved or item.gap == OPTED_OUT or item.name in failures


def test_data_that_waits_for_its_one_node_is_copied_or_reported(swarm):
    view, inventory = swarm.view, Inventory(swarm.view)
    reported = " ".join(each.text for each in standby_findings(view, swarm.now_ns))
    for entry in data_on_nodes(inventory):
        if is_pooled(entry.service.spec):
            assert is_part_of(entry.name, pool_of(view, entry.node_id).stacks) or entry.name in reported
        else:
            assert inventory.on_loss(entry) != OnLoss.FAILS_OVER or inventory.has_standby_copy(entry)


def test_a_move_takes_all_data_of_its_slots_or_is_refused(swarm):
    view, inventory = swarm.view, Inventory(swarm.view)
    for entry in (each for each in data_on_nodes(inventory) if each.is_readable):
        group = group_of(view, (entry.name,), entry.node_id)
        target = next(node for node in view.nodes() if node.id != entry.node_id)
        if not placement_obstacle(view, group, entry.node_id, target, swarm.now_ns):
            of_slots = (each for each in inventory.entries if (each.service.spec.name, each.slot) in group.slots)
            assert all(is_part_of(each.name, group.volumes) for each in of_slots if each.is_data and each.node_id)


def test_a_node_is_not_removed_with_data_that_a_slot_waits_for(swarm):
    view, inventory = swarm.view, Inventory(swarm.view)
    for entry in data_on_nodes(inventory):
        is_awaited = inventory.place_of(entry) == Place.ONE_NODE and inventory.on_loss(entry) != OnLoss.STARTS_EMPTY
        if is_awaited and entry.is_readable:
            assert entry.name in only_copies(view, view.node(entry.node_id))
