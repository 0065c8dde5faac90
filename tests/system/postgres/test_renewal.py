"""A database with the first image of the recipe gets today's image, and keeps its archive."""

from __future__ import annotations

import json
import shutil
import time

import pytest

from shoal.lab.lab import Lab
from shoal.recipes.postgres.records import time_text
from tests.system.postgres.image import BUILT, needs_recipe_image, recipe_image
from tests.system.postgres.site import running_site
from tests.system.registry import registry
from tests.system.releases import source_of

FIRST_WITH_RECIPE = "526ead6d"
pytestmark = [pytest.mark.root, needs_recipe_image]
STARTED = "select pg_postmaster_start_time()"


def provide_images(site, source):
    """Both have today's packages. The earlier image has the earlier program, and the base image has none."""
    site.do(f"docker secret create backups backups.env; docker load -q -i {recipe_image()}")
    clearing = "rm -r /etc/apt/sources.* /opt/recipe/built /opt/recipe/shoal/recipes/postgres"
    site.do(f"""docker run --name base --network none {BUILT} sh -c '{clearing}'; docker commit base postgres:17-trixie
        docker cp {source}/shoal/recipes/postgres base:/opt/recipe/shoal/recipes
        docker commit base shop-db-postgres:1""")


def renew(site):
    """A renewal pulls the base image, so the lab gets a mirror of Docker Hub."""
    (node,) = Lab(site.shell.environment["SHOAL_LAB"]).nodes
    with registry(site.shell.directory, netns=node.namespace.name) as mirror:
        base = f"{mirror}/library/postgres:17-trixie"
        site.do(f"docker tag postgres:17-trixie {base}; docker push -q {base}")
        settings = json.loads(node.settings_path.read_text()) | {"registry-mirrors": [f"http://{mirror}"]}
        node.settings_path.write_text(json.dumps(settings))
        node.restart()
        site.do(site.deployment("shop", {}) + " --renew-recipes")


@pytest.mark.skipif(not shutil.which("buildkitd"), reason="there is no BuildKit on the PATH")
def test_a_renewed_database_is_restored_to_a_time_before_the_renewal(tmp_path, tmp_path_factory):
    source = source_of(FIRST_WITH_RECIPE, tmp_path_factory.mktemp("previous"))
    with running_site(tmp_path, 1) as site:
        provide_images(site, source)
        site.deploy("shop", {})
        started = site.sql("shop", f"create table t as select 1; {STARTED}")
        before = time_text(time.time())
        site.sql("shop", "insert into t values (2)")
        site.until("shoal status | grep -e --renew-recipes")
        assert "too old for roles" in site.refusal(site.deployment("shop", {"roles": {"reports": "password"}}))
        site.deploy("shop", {})
        assert site.sql("shop", STARTED) == started

        renew(site)
        assert site.sql("shop", "insert into t values (3); table t") == "1\n2\n3"
        site.await_archive("shop")
        assert "--renew-recipes" not in site.do("shoal status")
        site.deploy("shop", {"generation": 2, "at": before})
        assert site.sql("shop", "table t") == "1"
