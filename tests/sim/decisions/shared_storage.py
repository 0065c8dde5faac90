"""A database on storage that all hosts reach, and a witness of who writes to it."""

import json
from pathlib import Path

from shoal.core.containers.volume import data_of
from shoal.core.settings.service import waits_for_host
from shoal.model.containers.volume import VolumeRequest
from tests.sim.decisions.project import service

PLUGIN = {"driver": "disk"}
NFS = {"driver_opts": {"type": "nfs", "o": "addr=10.0.0.9", "device": ":/data"}}
EXTERNAL = {"external": True, "name": "shop_data"}
# what `shoal deploy` of Shoal 0.7 gave a database on a file server
EARLIER_LEASE = {"shoal.stateful.failover": "60s", "io.shoal.default-lease": "60s"}
ON_WORKERS = {"constraints": ["node.role==worker"]}


def database(release=1, labels=None, deploy=None, **settings):
    deploy = {"placement": ON_WORKERS, "labels": labels or {}, **(deploy or {})}
    return service(release, **{"volumes": ["data:/data"], "deploy": deploy, **settings})


def deploy(swarm, command="deploy", *, volume=PLUGIN, fails=False, **services):
    project = {"name": "shop", "services": services, "volumes": {"data": volume, "local": {}}}
    Path("compose.yaml").write_text(json.dumps(project))
    return swarm.shoal(f"{command} --resolve-image never", fails=fails)


def define_on(swarm, *hosts):
    """Create the volume by hand, as an NFS mount."""
    for host in hosts or swarm.hosts.values():
        swarm.world.run(host.engine.volumes.create(VolumeRequest(name="shop_data", driver_opts=NFS["driver_opts"])))
    swarm.pass_seconds(6)


def lease_of(swarm, name="shop_db"):
    return swarm.get(f"/services/{name}")["Spec"]["Labels"].get("shoal.stateful.failover")


def waits(swarm, name="shop_db"):
    return waits_for_host(swarm.get(f"/services/{name}")["Spec"]["Labels"])


def writers(swarm):
    """Return the hosts of the containers that really write to the volume."""
    found = []
    for host in swarm.hosts.values():
        found += [host for run in host.engine.runs.values() if "shop_data" in data_of(run.config, written=True)]
    return found


class Witness:
    """`overlaps`: the times at which a container has started beside another writer."""

    def __init__(self, swarm):
        self.overlaps, self.starts = [], 0
        note_start = swarm.world.witness.started

        def started(run):
            note_start(run)
            if "shop_data" in data_of(run.config, written=True):
                self.starts += 1
                if len(writers(swarm)) > 1:
                    self.overlaps.append(swarm.world.loop.now)

        swarm.world.witness.started = started
