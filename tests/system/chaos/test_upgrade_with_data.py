"""A swarm of the previous release with every kind of data is upgraded under the witness, with default settings."""

from __future__ import annotations

import contextlib
import json
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.recipes.postgres.records import time_text
from tests.system.chaos.replicated import DEPLOY, prepare_shop
from tests.system.chaos.stage import Setup, Stage, mount_sparse_disk, running_stage
from tests.system.chaos.upgraded_project import UpgradedProject
from tests.system.chaos.upgraded_uploads import UpgradedUploads
from tests.system.chaos.witness.evidence import Evidence, Period, Request
from tests.system.chaos.witness.visitor import AUTHORITY, read_news
from tests.system.daemon import write_shoal_program
from tests.system.postgres.image import BUILT, needs_recipe_image, recipe_image
from tests.system.postgres.site import PATIENCE_SECONDS, Site, running_storage
from tests.system.postgres.test_renewal import STARTED
from tests.system.releases import PREVIOUS, source_of, upgrade
from tests.system.standby.copies import needs_btrfs
from tests.system.test_upgrade import leader_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root

WITH_TOKEN = 'nsenter --net="$OUTSIDE" env SHOAL_TOKEN="$(cat token)"'
DEPLOY_FILES = "shoal stack deploy --wait --resolve-image never -c files.yaml files"
DEPLOY_BLOG = f"{WITH_TOKEN} shoal stack deploy --resolve-image never -c blog.yaml blog"
TASKS = "docker service ls -q | xargs docker service ps --format '{{.Name}} {{.ID}} {{.Node}} {{.CurrentState}}'"
IN_EACH_CONTAINER = "for n in $MANAGERS; do on $n docker ps -q -f 'name=%s' | on $n xargs -rI@ docker exec @ %s; done"
UPDATE_STATE = "docker service inspect -f '{{if .UpdateStatus}}{{.UpdateStatus.State}}{{end}}' blog_web"
BOX = {"image": "busybox", "init": True, "command": ["sleep", "9999999"]}
BACKED_UP = {"labels": {"shoal.backup.repository": "backups"}}
YEARLY = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@every 8760h"}
FILES = {
    "services": {
        "folder": {**BOX, "volumes": ["./uploads:/data"], "deploy": BACKED_UP},
        "volume": {**BOX, "volumes": ["notes:/data"], "deploy": BACKED_UP},
        "copies": {**BOX, "volumes": ["own:/data"], "deploy": {"replicas": 3}},
        "sent": {**BOX, "volumes": ["./site.conf:/etc/site.conf:ro"], "environment": ["EDITION"]},
        "job": {**BOX, "restart": "no", "deploy": {"replicas": 0, "labels": YEARLY}},
    },
    "volumes": {"notes": {}, "own": {"name": "own-{{.Task.Slot}}"}},
}


def blog(*command: str) -> str:
    deploy = {"replicas": 3, "labels": {"shoal.https": "blog.localhost", "shoal.https.port": "80"}}
    deploy["update_config"] = {"failure_action": "pause"}
    return json.dumps({"services": {"web": {**BOX, "command": command, "deploy": deploy}}})


class Swarm:
    def __init__(self, stage: Stage) -> None:
        self._stage, self._evidence = stage, Evidence()
        self._handovers: list[Period] = []

    def do(self, line: str) -> str:
        command = self._stage.shell.run(line)
        assert command.succeeded, str(command)
        return command.output

    def requests(self, since: float = 0) -> list[Request]:
        read_news(self._stage.visits, self._evidence)
        return [each for each in self._evidence.requests if each.began >= since]

    def await_orders(self) -> None:
        since = time.monotonic()
        wait_for(lambda: sum(each.is_order and each.succeeded for each in self.requests(since)) > 5, "orders", 120)

    def prepare_restart(self, node: str) -> None:
        """As `fleet upgrade` does. If that moves the floating address, connections that are open break."""
        began = time.monotonic()
        line = f"api {node} /shoal/nodes/{node}/prepare-restart -X POST"
        wait_for(lambda: not json.loads(self.do(line))["WaitsFor"], f"{node} may restart", 120)
        self._handovers.append(Period(began, time.monotonic()))

    def unexcused_failures(self, since: float) -> list[Request]:
        failed = (each for each in self.requests(since) if not each.succeeded)
        return [
            each
            for each in failed
            if not any(it.began < each.ended and each.began < it.ended for it in self._handovers)
        ]

    def running_tasks(self) -> set[str]:
        rows = [row for row in self.do(TASKS).splitlines() if not row.startswith("wiki_report")]
        return {row.partition(" Running ")[0] for row in rows if " Running " in row}

    def rows(self, service: str) -> list[str]:
        return self.do(IN_EACH_CONTAINER % (service, "cat /data/rows")).split()

    def write(self, service: str, row: str) -> None:
        self.do(IN_EACH_CONTAINER % (service, f'sh -c "echo {row} >>/data/rows"'))


def fill(swarm: Swarm) -> None:
    prepare_shop(swarm.do)
    swarm.do(DEPLOY)
    swarm.do(f"shoal route authority >root.new && mv root.new {AUTHORITY}")
    # each replica gets its volume on another node; the file then leaves them free to move
    swarm.do(f"echo '{json.dumps(FILES)}' >files.yaml; echo first >site.conf")
    swarm.do("echo 'services: {copies: {deploy: {placement: {max_replicas_per_node: 1}}}}' >spread.yaml")
    swarm.do(DEPLOY_FILES.replace("files.yaml", "files.yaml -c spread.yaml"))
    swarm.do(f"EDITION=earlier {DEPLOY_FILES} --accept-losses && {DEPLOY_FILES} --accept-losses")
    swarm.write("files_[fvc]", "$n")
    assert swarm.rows("files_copies") == ["m1", "m2", "m3"]
    swarm.await_orders()
    swarm.do("for name in $PWD/uploads files_notes shop_postgres-1; do shoal volume backup $name || exit; done")
    swarm.do("shoal swarm update --api-port 2376")
    swarm.do("shoal token create ci --role deploy --stack blog --host blog.localhost --base64 >token")
    swarm.do(f"echo '{blog('httpd', '-f', '-h', '/www')}' >blog.yaml; within 30 {DEPLOY_BLOG} --wait")
    swarm.do(f"echo '{blog('false')}' >blog.yaml; ! {DEPLOY_BLOG} --wait")
    assert swarm.do(UPDATE_STATE) == "paused"


@contextlib.contextmanager
def recipe_database(stage: Stage, source: Path) -> Iterator[None]:
    """Deploy the recipe of an earlier release. Afterwards, restore it from the archive that this release has begun."""
    site = Site(stage.shell)
    stage.shell.command_seconds = PATIENCE_SECONDS
    with running_storage(stage.shell):
        site.do(f"""docker secret create archive backups.env; docker load -q -i {recipe_image()}
            docker run --name recipe --network none {BUILT} rm -r /opt/recipe/built /opt/recipe/shoal/recipes/postgres
            docker cp {source}/shoal/recipes/postgres recipe:/opt/recipe/shoal/recipes
            docker commit recipe ledger-db-postgres:1""")
        site.deploy("ledger", {"archive": "archive"})
        started = site.sql("ledger", f"create table t as select 1; {STARTED}")
        before = time_text(time.time())
        yield
        site.deploy("ledger", {"archive": "archive"})
        assert site.sql("ledger", f"insert into t values (2); {STARTED}") == started
        site.await_archive("ledger")
        site.deploy("ledger", {"archive": "archive", "generation": 2, "at": before})
        assert site.sql("ledger", "table t") == "1"


def restore_earlier_backups(swarm: Swarm) -> None:
    for service, name in (("files_folder", "$PWD/uploads"), ("files_volume", "files_notes")):
        saved = swarm.rows(service)
        swarm.write(service, "later")
        swarm.do(f"shoal volume restore {name}")
        wait_for(lambda service=service, saved=saved: swarm.rows(service) == saved, f"{name} is restored", 60)
    # it loads the dump, and looks for an order
    swarm.do("shoal volume rehearse shop_postgres-1")


@needs_btrfs
@needs_recipe_image
def test_no_row_is_lost_and_no_task_is_replaced(tmp_path: Path) -> None:
    with contextlib.ExitStack() as held:
        stage = held.enter_context(running_stage(Setup(revision=PREVIOUS, variant="replicated"), mount_sparse_disk))
        swarm = Swarm(stage)
        project = UpgradedProject(swarm.do, stage.shell.directory)
        fill(swarm)
        project.create()
        recipe = held.enter_context(contextlib.ExitStack())
        recipe.enter_context(recipe_database(stage, source_of(PREVIOUS, tmp_path)))
        uploads = UpgradedUploads(swarm.do, stage.shell.directory, stage.lab)
        uploads.create()
        swarm.await_orders()
        began, rows = time.monotonic(), swarm.rows("files_[fvc]")
        # the bad release's task ends again and again
        tasks = {each for each in swarm.running_tasks() if not each.startswith("blog_")}
        good_tasks = swarm.do("docker service ps blog_web | awk '/Running +Running/ {print $1}'").split()

        def check_nothing_has_changed() -> None:
            swarm.await_orders()
            now = swarm.running_tasks()
            assert {each for each in now if not each.startswith("blog_")} == tasks
            assert sum(each.split()[1] in good_tasks for each in now) >= 2
            assert (swarm.rows("files_[fvc]"), swarm.do(UPDATE_STATE)) == (rows, "paused")
            swarm.do(f"visit blog.localhost / && within 20 {WITH_TOKEN} shoal service ls")
            project.check()
            uploads.check()

        leader = leader_of(list(stage.lab.nodes))
        for node in sorted(stage.lab.nodes, key=lambda each: each.name == leader.name):
            swarm.prepare_restart(node.name)
            upgrade(stage.lab, node)
            swarm.do("within 60 all_nodes_are_ready")
            check_nothing_has_changed()
        # the team's scripts stay as they are, and only get today's command
        write_shoal_program(stage.shell.directory / "bin")
        swarm.do(f"{DEPLOY} && {DEPLOY_FILES}")
        project.deploy()
        uploads.deploy()
        check_nothing_has_changed()

        swarm.do("shoal deploy --resolve-image never -c files.yaml files")
        check_nothing_has_changed()
        swarm.do("shoal stack rollback files && shoal exec files_sent env | grep EDITION=earlier")

        restore_earlier_backups(swarm)
        project.go_back_and_on()
        swarm.do(f"echo '{blog('httpd', '-f', '-v', '-h', '/www')}' >blog.yaml; {DEPLOY_BLOG} --wait")
        assert swarm.do(UPDATE_STATE) == "completed"
        stage.end_visits()
        acknowledged = {each.number for each in swarm.requests() if each.is_order and each.succeeded}
        assert acknowledged <= set(json.loads(swarm.do("list_orders")))
        print(Counter(each.status for each in swarm.requests(began)), f"{len(acknowledged)} rows")
        failed = [str(each) for each in swarm.unexcused_failures(began)]
        assert not failed, "\n".join([*stage.shell.transcript, *failed])

        # its database must not have restarted so far, but does so when it enters a pool
        recipe.close()
        uploads.fail_over()
        assert acknowledged <= set(json.loads(swarm.do("within 120 list_orders")))
