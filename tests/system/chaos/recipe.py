"""The drill on the PostgreSQL recipe. It adds sick hosts, an S3 that is away, and restores to random times."""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Sequence

from shoal.recipes.postgres.records import time_text
from tests.system.chaos.replicated import FAULTS, PLANNED, ReplicatedDrill
from tests.system.chaos.stage import Stage
from tests.system.chaos.steps.opening import IMAGES
from tests.system.chaos.witness.restores import restore_violations
from tests.system.chaos.witness.visitor import AUTHORITY
from tests.system.debian_images import SEARCH_PATH, SETTINGS
from tests.system.postgres.site import PATIENCE_SECONDS, S3_IS_SILENT, S3_REFUSES, S3_RETURNS, Site, running_storage

DEPLOY = "shoal stack deploy -q --wait --timeout 15m -c compose.yaml -c compose.production.yaml shop"
# what begins and what ends each
LINES = FAULTS | {
    "short_pause": ("shoal lab pause {node} 8", "true"),
    "long_pause": ("shoal lab pause {node} 30", "true"),
    "blip": ("shoal lab link {node} all --blip 5", "true"),
    "broken_pair": ("shoal lab link {node} {other} --loss 100; sleep 30", "shoal lab heal"),
    "bad_links": ("shoal lab link all all --delay 15ms --loss 5 --mtu 1400; sleep 40", "shoal lab heal"),
    "slow_flushes": ("shoal lab disk {node} slow --delay 300ms; sleep 15; shoal lab disk {node} healthy", "true"),
    "stalled_disk": ("shoal lab disk {node} stalled; sleep 5", "shoal lab disk {node} healthy"),
    "read_only_disk": ("shoal lab disk {node} read-only; sleep 5", "shoal lab disk {node} healthy"),
    "memory_leak": ("leak_memory {node}", "true"),
    "drain": PLANNED["drain"],
    "update": ("shoal service update -q --force shop_db", "shoal service update -q --force shop_db-etcd"),
    "deploy": (DEPLOY, "true"),
}
RECIPE_STEPS = (*LINES, "copy", "rehearse")
SHARE_WITHOUT_S3 = 0.3


def import_shop_images(site: Site) -> None:
    site.do("docker import $ROOT_FILESYSTEM debian; docker create --name base debian true")
    for image in IMAGES:
        changes = shlex.join(f"--change={setting}" for setting in (SEARCH_PATH, *SETTINGS[image]))
        site.do(f"docker commit {changes} base {image}")


class RecipeDrill(ReplicatedDrill):
    lines, choices = LINES, (*RECIPE_STEPS, "copy", "copy")
    # a new host must fetch the image first
    deadline_seconds = PATIENCE_SECONDS

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        stage.shell.command_seconds = 2 * PATIENCE_SECONDS
        self._site = Site(stage.shell)
        self._opened_at, self._copies = 0.0, 0

    def run(self, plan: Sequence[str], keeps_going: bool) -> None:
        with running_storage(self._stage.shell):
            super().run(plan, keeps_going)

    def _open(self) -> None:
        import_shop_images(self._site)
        self._site.equip("shop")
        self._do(f"echo first >db_password; shoal swarm update --address $FLOATING && {DEPLOY}")
        self._do(f"shoal route authority >root.new && mv root.new {AUTHORITY}")
        self._await_answers()
        self._opened_at = time.monotonic()

    def _choose_node(self, number: int, name: str) -> str:
        return self._roles()["primary"] if number % 2 else self._chance.choice(self._stage.nodes)

    def _take_step(self, number: int, name: str) -> None:
        if name not in LINES:
            try:
                self._use_archive(number, name)
            except AssertionError as error:
                # the site itself is unharmed
                self.result.broken.append(f"seed {self._stage.setup.seed}, {self._title}: {error}")
                print(self.result.broken[-1], flush=True)
        elif self._chance.random() < SHARE_WITHOUT_S3:
            self._do(self._chance.choice((S3_REFUSES, S3_IS_SILENT)))
            super()._take_step(number, name)
            self._do(S3_RETURNS)
            self.result.faults["of S3"] += 1
        else:
            super()._take_step(number, name)

    def _use_archive(self, number: int, name: str) -> None:
        self._title, began = f"step {number}, {name}", time.monotonic()
        self._site.await_archive("shop")
        if name == "copy":
            self._compare_copy(self._chance.uniform(self._opened_at, began))
        else:
            self._do("shoal service run shop_db-rehearsal rehearsal")
        self.result.steps[name] += 1
        self.result.seconds[name] += time.monotonic() - began
        print(f"seed {self._stage.setup.seed}, {self._title}", flush=True)

    def _compare_copy(self, moment: float) -> None:
        self._copies += 1
        at = time_text(time.time() - time.monotonic() + moment)
        options = {"from": "shop_db", "at": at}
        # each copy has a name, and so an archive, of its own
        stack = f"copy{self._copies}"
        self._site.tag_image(stack)
        self._site.deploy(stack, options, environment={"POSTGRES_USER": "postgres"})
        rows = set(json.loads(self._site.sql(stack, "select coalesce(json_agg(number), '[]') from orders")))
        violations = restore_violations(self._requests(0), rows, moment)
        assert not violations, f"the copy of {at}: {violations}"
        self.result.totals["restored rows"] += len(rows)
        self._do(
            f"shoal stack rm --wait {stack}; for node in $MANAGERS; do on $node docker volume rm -f {stack}_db-1; done"
        )
