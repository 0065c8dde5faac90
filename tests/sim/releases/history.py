"""A team's project, what happens to it, and the rule.

The rule: whenever the swarm is at rest, every task has exactly the release that Shoal's last verdict names for its
service, plus the changes that a person has made since. The model has more rules about the verdicts themselves, no good
release may be undone, and every deployment and rollback is held to the rule of
`tests/sim/effects/witness.py`.
"""

from __future__ import annotations

import json
import random
import re
from dataclasses import replace
from pathlib import Path

from shoal.client.connection import DaemonUnreachable
from tests.sim.cluster.engine import slot_of
from tests.sim.decisions.project import answers, at_request
from tests.sim.effects.witness import facts_of, marking_the_first_write, unnamed_changes
from tests.sim.releases.hosts import CODE_FILE, Images
from tests.sim.releases.model import Release, Sight, Stack, faults_of_verdict
from tests.sim.swarm.visitor import answer_of

SERVERS, JOB = ("web", "worker"), "report"
JOB_PERIOD_SECONDS = 10
QUICK = {"update_config": {"monitor": "2s", "failure_action": "rollback"}}
SLOW = {"update_config": {"monitor": "15s"}}
LISTENING = ("PORT=80", "LISTENS_IN=0.1")
PATIENCE = {"shoal.update.progress-deadline": "30s"}
ROUTE = {"shoal.https": "shop.localhost", "shoal.https.port": "80"}
RESTART_POLICIES = ("always", "on-failure", "no", "unless-stopped")
# it crashes at once, prints its usage, crashes after its trial, hangs, or listens but answers with errors
FLAWS_OF_SERVERS = ("crash:0.3", "quit:0.3", "crash:6", "deaf", "status:500", "status:500")
# the worker is also the backend of a proxy, which no release changes
PROXY = {
    "image": "busybox",
    "environment": [*LISTENING, "PROXIES=shop_worker"],
    "deploy": {"labels": ROUTE | {"shoal.https": "api.localhost"}, **QUICK},
}
AFTER_MIGRATION = {"migrate": {"condition": "service_completed_successfully"}}


class Broken(AssertionError):
    """Each fault begins with its subject: image, variable, secret, files, hotfix, job, migration or verdict."""


class History:
    """`seed` also chooses the project's layout."""

    def __init__(self, swarm, images: Images, seed: int) -> None:
        self.swarm, self.images, self.chance = swarm, images, random.Random(seed)
        self.tag = self.chance.choice(("app", "app", "registry.test/app"))
        self.job_mode = self.chance.choice(("replicated", "replicated-job"))
        self.folder_users = self.chance.choice(
            (("web", "migrate"), ("web", "migrate", JOB), ("web", "worker"), ("web",))
        )
        self.restart_policy = RESTART_POLICIES[seed % len(RESTART_POLICIES)]
        self.labels_of_web = {"shoal.backup.repository": "backups"}
        self.shop = Stack((*SERVERS, JOB))
        self.number, self.volume, self.staged = 0, "data1", None
        self.image_by_hand, self.is_deployed_as_written, self.has_backups = "", False, False
        self.runs, self._faults, self.slip = [], [], ""
        witness = swarm.world.witness
        witness.started, witness.ended = self.runs.append, self._note_end

    # -- the project

    def _service(self, name: str, flaws: dict[str, str], *variables: str, **settings: object) -> dict:
        environment = [f"RELEASE={self.number}", "STOPS_IN=0.1", f"FLAW={flaws.get(name, '')}", *variables]
        volumes = ["./app:/app"] if name in self.folder_users else []
        built = {"image": self.tag, "build": ".", "secrets": ["key"]}
        return {**built, "environment": environment, "volumes": volumes, **settings}

    def _written_release(self) -> Release:
        release = Release.numbered(self.number)
        return replace(release, secret=Release.numbered(1).secret) if self.slip == "key" else release

    def write(self, flaws: dict[str, str]) -> None:
        release = self._written_release()
        Path("app").mkdir(exist_ok=True)
        for path, text in {
            "Dockerfile": release.image,
            "key": release.secret,
            f"app/{CODE_FILE}": release.files,
        }.items():
            Path(path).write_text(text)
        backed_up = {"labels": {"shoal.backup.repository": "backups"}, **QUICK}
        # a late crash comes before the verdict only if the other server takes longer
        of_web = {
            "labels": self.labels_of_web | ({} if self.slip == "route" else ROUTE) | PATIENCE,
            **(SLOW if flaws.get("worker") == "crash:6" else QUICK),
        }
        of_worker = {"labels": PATIENCE, **(SLOW if flaws.get("web") == "crash:6" else QUICK)}
        policy = self.restart_policy
        schedule = {"mode": self.job_mode, "labels": {"shoal.schedule": f"*/{JOB_PERIOD_SECONDS} * * * * *"}}
        data = f"{self.volume}:{'/dat' if self.slip == 'mount' else '/data'}"
        services = {
            "db": {"image": "busybox", "restart": "always", "volumes": [data], "deploy": backed_up},
            "migrate": self._service("migrate", flaws, "EXITS=yes", depends_on=["db"]),
            "web": self._service("web", flaws, *LISTENING, restart=policy, depends_on=AFTER_MIGRATION, deploy=of_web),
            "worker": self._service("worker", flaws, *LISTENING, restart=policy, expose=[80], deploy=of_worker),
            "proxy": PROXY,
            JOB: self._service(JOB, {}, "EXITS=yes", depends_on=AFTER_MIGRATION, deploy=schedule),
        }
        project = {
            "name": "shop",
            "services": services,
            "volumes": {self.volume: {}},
            "secrets": {"key": {"file": "key"}},
        }
        Path("compose.yaml").write_text(json.dumps(project))

    def _note_end(self, run) -> None:
        """A migration writes the number of its release to the database."""
        if slot_of(run).startswith("shop_migrate.") and run.end == "done":
            release = self.swarm.hosts[run.host_name].got_at_start[run.container_id]
            for rows in self._databases():
                rows.append(int(release.variable))

    def _databases(self) -> list[list[int]]:
        found = []
        for host in self.swarm.hosts.values():
            runs = [run for run in host.engine.runs.values() if slot_of(run).startswith("shop_db.")]
            found += [host.volumes.rows.setdefault(run.config.mounts[0].source, []) for run in runs]
        return found

    # -- deployments

    def _deployments(self) -> list[dict]:
        return self.swarm.get("/shoal/stacks/shop/deployments") if self.shop.expected else []

    def deploy(self, flaws: dict[str, str] | None = None, mishap=None) -> None:
        """Deploy what is in the files, and tell the model the verdict."""
        swarm, known = self.swarm, {each["Number"] for each in self._deployments()}
        self.write(flaws or {})
        before, facts = self._sight(), facts_of(swarm)
        skip = self.chance.randrange(8)
        with at_request(
            "POST .*/release|.*/deployments" if mishap else "$^", mishap, skip, lasts=mishap is _lose_client
        ):
            printed = self._run_marked("deploy --accept-losses", fails=None if flaws or mishap else False)
        self.image_by_hand, self.is_deployed_as_written = "", False
        path = "/shoal/stacks/shop/deployments"
        swarm.until(lambda: all(each["Outcome"] != "running" for each in swarm.get(path)))
        for number in sorted({each["Number"] for each in swarm.get(path)} - known):
            verdict, release = swarm.get(f"{path}/{number}"), self._written_release()
            kept = [name.removeprefix("shop_") for name in verdict["Kept"]]
            swarm.pass_seconds(0.5)
            if faults := faults_of_verdict(verdict["Outcome"], kept, before, self._sight()):
                raise Broken("; ".join(faults))
            if verdict["Outcome"] == "live":
                self.shop.went_live(number, release)
                self.is_deployed_as_written = True
            elif not flaws and mishap is not _lose_client:
                raise Broken(f"verdict: a good release has failed: {verdict['Reason']}")
            else:
                assert verdict["Outcome"] == "undone", verdict
                self.shop.was_undone(number, release, kept)
        if not flaws and not mishap:
            self._check_was_named(facts, printed)
            self.is_deployed_as_written = True
            if self.number not in swarm.until(self._databases)[0]:
                raise Broken(f"migration: the database lacks that of release {self.number}")

    def _run_marked(self, line: str, *, fails: bool | None = False) -> str:
        with marking_the_first_write():
            return self.swarm.shoal(line, fails=fails)

    def _check_was_named(self, before: dict, printed: str) -> None:
        if unnamed := unnamed_changes(before, facts_of(self.swarm), printed):
            raise Broken("; ".join(unnamed))

    def _sight(self) -> Sight:
        runs = [run for host in self.swarm.hosts.values() for run in host.engine.runs.values() if run.port]
        working = {name for name in SERVERS for run in runs if slot_of(run).startswith(f"shop_{name}.")}
        world, host = self.swarm.world, self.swarm.hosts["h1"]
        if host.kernel.gateway is None:
            return Sight(frozenset(working), frozenset(), {})
        statuses = {
            route.host: answer_of(world, host, route.host).status for route in host.kernel.gateway.routes.values()
        }
        return Sight(frozenset(working), frozenset(map(str, answers(self.swarm))), statuses)

    def release(self) -> None:
        self.number += 1
        self.deploy()

    def fail(self) -> None:
        self.number += 1
        culprit = self.chance.choice(("migrate", "migrate", "web", "web", "worker", "worker"))
        mishap = self.chance.choice((None, None, self.swarm.change_leader))
        flaw = "crash:0.3" if culprit == "migrate" else self.chance.choice(FLAWS_OF_SERVERS)
        self.deploy({culprit: flaw}, mishap)

    def slip_and_mend(self) -> None:
        """The file loses its route or mounts the data elsewhere, or an outdated key returns."""
        self.slip = self.chance.choice(("route", "mount", "key"))
        self.release()
        self.check()
        self.slip = ""
        self.release()

    def lose_client(self) -> None:
        self.number += 1
        self.deploy(mishap=_lose_client)

    def change_volume(self) -> None:
        if self.is_deployed_as_written:
            self.volume, self.has_backups = f"{self.volume}0", False
            self.deploy()

    def deploy_staging(self) -> None:
        """Another stack builds the same tag."""
        self.staged = Release.numbered(1000 + len(self.images.contents))
        Path("staging").mkdir(exist_ok=True)
        Path("staging/Dockerfile").write_text(self.staged.image)
        service = {"image": self.tag, "build": ".", "restart": "always", "deploy": QUICK}
        Path("staging/compose.yaml").write_text(json.dumps({"services": {"web": service}}))
        self.swarm.shoal("deploy -c staging/compose.yaml staging")
        self.image_by_hand = ""

    def roll_back(self) -> None:
        targets = self.shop.earlier_live_numbers()[-3:]
        if not targets:
            return
        known = self._deployments()[0]
        is_plain = known["Outcome"] == "live" and len(self.shop.live_numbers) == known["Number"] and not known["Note"]
        flag = "" if is_plain else f"--to {self.chance.choice(targets)}"
        facts = facts_of(self.swarm)
        printed = self._run_marked(f"rollback --accept-losses {flag}")
        self.swarm.until(lambda: self._deployments()[0]["Outcome"] != "running")
        self._check_was_named(facts, printed)
        number = self._deployments()[0]["Number"]
        to = int(re.search(r"to deployment (\d+)", printed)[1])
        if "only those are undone" in printed:
            self.shop.undid_hotfixes(number)
            return
        self.shop.rolled_back(number if number != known["Number"] else None, to)
        self.image_by_hand, self.is_deployed_as_written, self.has_backups = "", False, False

    # -- what people do by hand

    def _update(self, name: str, flags: str) -> None:
        self.swarm.shoal(f"service update --detach --no-resolve-image {flags} shop_{name}")
        self.is_deployed_as_written = False

    def restart(self) -> None:
        """For the job, that is "Run now"."""
        name = self.chance.choice((*SERVERS, JOB))
        self._update(name, "--force")
        if self.image_by_hand:
            self.shop.changed_by_hand(name, image=self.image_by_hand)

    def hotfix(self) -> None:
        name, value = self.chance.choice(SERVERS), str(len(self.runs))
        self._update(name, f"--env-add HOTFIX={value}")
        self.shop.changed_by_hand(name, hotfix=value)

    def scale(self) -> None:
        self._update("worker", f"--replicas {self.chance.choice((1, 2, 3))}")

    def build_by_hand(self) -> None:
        """A restart and a scheduled run take such a build."""
        if "/" not in self.tag:
            self.image_by_hand = f"by hand {len(self.images.contents)}"
            self.images.build(self.tag, self.image_by_hand, by_hand=True)
            self.shop.changed_by_hand(JOB, image=self.image_by_hand)
            self.is_deployed_as_written = False

    def run_one_off(self) -> None:
        name, count = self.chance.choice(SERVERS), len(self.runs)
        self.swarm.shoal(f"service run --detach --with-volumes --env EXITS=yes shop_{name} true")
        (run,) = self.swarm.until(lambda: [run for run in self.runs[count:] if "-run-" in slot_of(run)])
        self._compare(f"a one-off task of {name}", self.shop.expected[name], self.got_at_start(run))

    def drain(self) -> None:
        if self.restart_policy == "no":
            return
        (host,) = self.swarm.places("shop_web")
        self.swarm.shoal(f"node drain --wait {host.name}")
        self.swarm.shoal(f"node update --availability active {host.name}")

    def back_up_or_restore(self) -> None:
        sources = (f"shop_{self.volume}", "./app")
        if not self.has_backups:
            self.has_backups = self.is_deployed_as_written
            for source in sources if self.has_backups else ():
                self.swarm.shoal(f"volume backup {source}")
            return
        source = self.chance.choice(sources)
        self.swarm.shoal(f"volume restore {source}")
        if source != "./app" and self.is_deployed_as_written:
            self.deploy()

    def lose_host(self) -> None:
        if self.restart_policy == "no":
            return
        host = self.chance.choice(list(self.swarm.hosts.values()))
        host.power_off()
        self.swarm.pass_seconds(self.chance.choice((2, 25)))
        self.swarm.switch_on(host)
        self.swarm.pass_seconds(5)

    def change_leader(self) -> None:
        self.swarm.change_leader()

    # -- the rule

    def runs_of(self, name: str) -> list:
        return [run for run in self.runs if slot_of(run).startswith(f"shop_{name}.")]

    def got_at_start(self, run) -> Release:
        return self.swarm.hosts[run.host_name].got_at_start[run.container_id]

    def _compare(self, who: str, expected: Release, got: Release) -> None:
        self._faults += [f"{difference}, in {who}" for difference in expected.differences(got)]

    def servers(self, service: str) -> list[Release]:
        hosts = self.swarm.hosts.values()
        runs = [(host, run) for host in hosts for run in host.engine.runs.values()]
        return [host.got_by(run.container_id) for host, run in runs if slot_of(run).startswith(f"{service}.")]

    def _is_at_rest(self) -> bool:
        for name in ("db", *SERVERS):
            service = self.swarm.store.view.service_named(f"shop_{name}")
            is_updating = service.update_status is not None and not service.update_status.state.endswith("completed")
            if is_updating or len(self.swarm.places(f"shop_{name}")) != service.spec.mode.replicated.replicas:
                return False
        return True

    def check(self) -> None:
        swarm = self.swarm
        swarm.pass_seconds(1)
        for _ in range(60):
            if self._is_at_rest():
                break
            swarm.pass_seconds(1)
        else:
            raise Broken(f"migration: a server doesn't come to rest: {[each.text for each in swarm.findings()]}")
        since = swarm.world.loop.now
        for _ in range(6 * JOB_PERIOD_SECONDS):
            swarm.pass_seconds(1)
            runs = [run for run in self.runs_of(JOB) if run.started_at > since + 2]
            if runs:
                break
        if runs:
            self._compare("the job", self.shop.expected[JOB], self.got_at_start(runs[0]))
        else:
            self._faults.append("job: it doesn't run any more")
        for name in SERVERS:
            for got in self.servers(f"shop_{name}"):
                self._compare(name, self.shop.expected[name], got)
        for got in self.servers("staging_web"):
            if got.image != self.staged.image:
                self._faults.append(f"image: {got.image!r} instead of {self.staged.image!r}, in staging")
        if self._faults:
            raise Broken("; ".join(self._faults))

    def begin(self) -> None:
        self.swarm.promote("h2", "h3")
        self.swarm.shoal("secret create backups -", "RESTIC_REPOSITORY=/mnt/backups\nRESTIC_PASSWORD=p\n")
        self.release()

    def go_on(self, count: int) -> None:
        deployments = (self.release, self.fail, self.fail, self.lose_client, self.roll_back, self.roll_back)
        by_hand = (self.restart, self.restart, self.hotfix, self.scale, self.build_by_hand, self.run_one_off)
        of_data = (self.drain, self.back_up_or_restore, self.back_up_or_restore, self.change_volume)
        others = (self.slip_and_mend, self.deploy_staging, self.lose_host, self.change_leader)
        for _ in range(count):
            step = self.chance.choice((*deployments, *by_hand, *of_data, *others))
            print(f"== {step.__name__}")
            step()
            self.check()


def _lose_client() -> None:
    raise DaemonUnreachable("the lid is closed")
