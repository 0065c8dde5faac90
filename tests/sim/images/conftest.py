import json
from pathlib import Path

import pytest

from shoal.cli.services.sending import ResolvedImage
from shoal.core.images.shared import digest_of as digest_of_images
from shoal.core.images.tags import find_images
from shoal.language.image_reference import parse_reference
from tests.doubles.lookups import RESOLVE_IMAGES, for_each_image
from tests.sim.cluster.engine import slot_of
from tests.sim.images.hosts import ImageHost, Registry, digest_of

API = "registry.example/api:latest"


class Shop:
    """`web` is built and `api` is pulled. Release N has the images `web N` and `api N`."""

    def __init__(self, swarm, registry):
        self.swarm, self.registry, self.hosts = swarm, registry, list(swarm.hosts.values())
        self.builder, self.last = self.hosts[0], 0

    def write(self, **environment):
        common = {"restart": "always", "environment": environment, "deploy": {"update_config": {"monitor": "1s"}}}
        services = {"web": {"build": ".", **common}, "api": {"image": API, **common}}
        Path("compose.yaml").write_text(json.dumps({"name": "shop", "services": services}))

    def release(self):
        self.last += 1
        Path("Dockerfile").write_text(f"web {self.last}")
        self.registry.push(API, f"api {self.last}")
        self.write()
        return self.swarm.shoal("deploy", fails=not self.registry.is_up)

    def build(self, _client, group):
        self.builder.build(group[0].image, Path("Dockerfile").read_text(), is_of_deployment=True)

    def resolve(self, _client, image, *_, **__):
        own = find_images(self.swarm.store.view, image)
        pushed = self.registry.tags.get(image) if self.registry.is_up else None
        if digest := digest_of_images(own) if own else pushed:
            return ResolvedImage(f"{parse_reference(image).with_default_tag().familiar}@{digest}")
        return ResolvedImage(image, error="it can't be looked up")

    def images_of(self, service):
        """Return the ids of the images that really run."""
        runs = ((host, run) for host in self.hosts for run in host.engine.runs.values())
        own = ((host, run) for host, run in runs if slot_of(run).startswith(f"{service}."))
        return [host.engine.get(run.container_id).image_id for host, run in own]

    def await_image(self, service, text):
        self.swarm.until(lambda: self.images_of(service) == [digest_of(text)], 120)

    def holders(self, text):
        return [host for host in self.hosts if host.is_up and host.has(text)]

    def risks(self):
        return [finding.text for finding in self.swarm.findings() if finding.cause == "single-copy"]


@pytest.fixture
def registry():
    registry = Registry()
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr("tests.sim.swarm.world.Host", type("Host", (ImageHost,), {"registry": registry}))
        yield registry


@pytest.fixture
def shop(registry, swarm, monkeypatch):
    shop = Shop(swarm, registry)
    monkeypatch.setattr("shoal.cli.stacks.build_images._build_unless_known", shop.build)
    monkeypatch.setattr(RESOLVE_IMAGES, for_each_image(shop.resolve))
    monkeypatch.setattr("shoal.cli.deployments.following.POLL_SECONDS", 1.0)
    return shop
