"""A drain leaves the data of a stack on one host."""

from pathlib import Path

import pytest

from tests.sim.decisions.project import deploy, service
from tests.sim.releases.hosts import CODE_FILE


@pytest.mark.parametrize("with_database", ["h3", "h4"])
def test_the_folder_of_several_replicas_joins_the_database(images, swarm, with_database):
    Path("uploads").mkdir()
    Path("uploads", CODE_FILE).write_text("1")
    web = service(1, volumes=["./uploads:/data"], deploy={"replicas": 2})
    on_its_host = {"placement": {"constraints": [f"node.hostname=={with_database}"]}}
    deploy(swarm, "--timeout 60s", web=web)
    deploy(swarm, "--timeout 60s", web=web, db=service(1, volumes=["data:/data"], deploy=on_its_host))
    assert swarm.places("shop_web") == [swarm.hosts["h1"]] * 2
    swarm.shoal("node update --availability drain h1")
    swarm.until(lambda: swarm.places("shop_web") == [swarm.hosts[with_database]] * 2, 60)
