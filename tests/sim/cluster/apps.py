"""The applications of a history, drawn from its seed, and their specs.

A container's variables tell the simulated engine how it behaves. What an `App` says stays the same for the whole
history, so the judge knows what was promised without asking the product.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, replace

from shoal.model.containers.spec import ContainerSpec, HealthConfig, Mount, ReferenceFileTarget, SecretReference
from shoal.model.objects import Secret
from shoal.model.specs import (
    EndpointSpec,
    GlobalJob,
    GlobalService,
    NetworkAttachmentConfig,
    Placement,
    PortConfig,
    ReplicatedJob,
    ReplicatedService,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
)

SECOND_NS = 1_000_000_000
NETWORK = "backend"
SCHEDULE_SECONDS = 30
PROMOTE_AFTER_SECONDS = 12
STRATEGY_LABELS = {
    "canary": {"shoal.update.canary": "1", "shoal.update.canary.promote-after": f"{PROMOTE_AFTER_SECONDS}s"},
    "blue-green": {"shoal.update.strategy": "blue-green"},
}
DRAIN_LABEL = "shoal.drain"
# how long tasks with data wait for a node that is down, unless the swarm has a setting
DATA_FAILOVER_SECONDS = 20


@dataclass(frozen=True)
class Settings:
    """Of the swarm. `stateful`: new (the default of new swarms), old (founded without it), on or off (by its label)."""

    stateful: str = "new"
    failover_seconds: int | None = None
    history_limit: int = 5

    def labels(self) -> dict[str, str]:
        labels = {"shoal.stateful": str(self.stateful == "on").lower()} if self.stateful in ("on", "off") else {}
        if self.failover_seconds is not None:
            labels["shoal.failover-delay"] = f"{self.failover_seconds}s"
        return labels


@dataclass(frozen=True)
class App:
    """A service. `sizes`: the numbers of replicas it is scaled to, starting with the first; none if it is global.

    `work`: serves, job, or once (a service that exits and isn't restarted). `source`: a volume, or a path to bind.
    `stateful`: the value of its label, if any. `is_busy`: its connections never end by themselves. `home`: the
    host that has its folder.
    """

    name: str
    sizes: tuple[int, ...] = ()
    work: str = "serves"
    source: str = ""
    stateful: str = ""
    home: str = ""
    port: int = 0
    has_route: bool = False
    has_network: bool = False
    has_names: bool = False
    has_health: bool = False
    has_secret: bool = False
    is_busy: bool = False
    is_scheduled: bool = False
    is_rebalanced: bool = False
    role: str = ""
    depends_on: str = ""
    max_attempts: int = 0
    stop_seconds: int = 0
    restart_seconds: int = 5
    order: str = "stop-first"
    parallelism: int = 1
    monitor_seconds: int = 5
    failure_action: str = "pause"
    failure_ratio: float = 0.0
    # canary (one slot, promoted after some seconds), blue-green, or empty
    strategy: str = ""

    @property
    def grace_seconds(self) -> int:
        return self.stop_seconds + 10

    @property
    def deadline_seconds(self) -> int:
        """For the start of an update's task."""
        return self.stop_seconds + 40

    def is_stateful(self, settings: Settings) -> bool:
        if self.stateful or not self.source:
            return self.stateful == "true"
        if self.home:
            return True
        is_own = max(self.sizes, default=2) == 1 or "{{" in self.source
        return settings.stateful in ("new", "on") and is_own and not self.source.startswith("/")


@dataclass(frozen=True)
class Release:
    """A version of an application.

    `flaw`: none, `crash:SECONDS`, `sick` (unhealthy), `deaf` (never listens) or `node:NAME` (fails there).
    """

    number: int
    flaw: str = ""

    @property
    def port(self) -> int:
        return 80 if self.number % 3 else 8000


def variables(env: tuple[str, ...]) -> dict[str, str]:
    return dict(line.split("=", 1) for line in env if "=" in line)


def release_of(spec: ServiceSpec) -> Release:
    found = variables(spec.task_template.container_spec.env)
    return Release(int(found.get("RELEASE", 0)), found.get("FLAW", ""))


def mode_of(app: App, replicas: int) -> ServiceMode:
    if app.work == "job":
        job = ReplicatedJob(max_concurrent=replicas, total_completions=replicas)
        return ServiceMode(replicated_job=job) if app.sizes else ServiceMode(global_job=GlobalJob())
    if app.sizes:
        return ServiceMode(replicated=ReplicatedService(replicas=replicas))
    return ServiceMode(global_=GlobalService())


def spec_of(app: App, release: Release, replicas: int, secret: Secret | None) -> ServiceSpec:
    config = UpdateConfig(
        parallelism=app.parallelism,
        monitor=app.monitor_seconds * SECOND_NS,
        order=app.order,
        failure_action=app.failure_action,
        max_failure_ratio=app.failure_ratio,
    )
    policy = RestartPolicy(
        condition={"serves": "any", "job": "on-failure", "once": "none"}[app.work],
        delay=app.restart_seconds * SECOND_NS,
        max_attempts=app.max_attempts,
    )
    ports = (PortConfig(protocol="tcp", target_port=release.port, published_port=app.port),)
    is_job = app.work == "job"
    return ServiceSpec(
        name=app.name,
        labels=_labels(app) | ({"shoal.https.port": str(release.port)} if app.has_route else {}),
        task_template=TaskSpec(
            container_spec=_container(app, release, secret),
            restart_policy=policy,
            placement=Placement(constraints=(f"node.role=={app.role}",)) if app.role else None,
            networks=(NetworkAttachmentConfig(target=NETWORK),) if app.has_network else (),
        ),
        mode=mode_of(app, replicas),
        update_config=None if is_job else config,
        rollback_config=None if is_job else UpdateConfig(parallelism=app.parallelism),
        endpoint_spec=EndpointSpec(ports=ports) if app.port else None,
    )


def _labels(app: App) -> dict[str, str]:
    labels = {"shoal.update.progress-deadline": f"{app.deadline_seconds}s", **STRATEGY_LABELS.get(app.strategy, {})}
    if app.stateful:
        labels["shoal.stateful"] = app.stateful
    if app.source:
        # volumes have no content here; those that move are in `data.py`
        labels["shoal.stateful.on-drain"] = "wait"
    if app.home:
        labels["shoal.home"] = app.home
    if app.depends_on:
        labels["shoal.depends-on"] = app.depends_on
    if app.has_route:
        labels["shoal.https"] = f"{app.name}.test"
    if app.is_rebalanced:
        labels["shoal.rebalance"] = "auto"
    if app.is_busy:
        labels[DRAIN_LABEL] = "1s"
    if app.is_scheduled:
        labels["swarm.cronjob.enable"] = labels["swarm.cronjob.skip-running"] = "true"
        labels["swarm.cronjob.schedule"] = f"*/{SCHEDULE_SECONDS} * * * * *"
    return labels


def _container(app: App, release: Release, secret: Secret | None) -> ContainerSpec:
    env = {"RELEASE": release.number, "FLAW": release.flaw, "STOPS_IN": app.stop_seconds or ""}
    env |= {"EXITS": "yes" if app.work != "serves" else "", "BUSY": "yes" if app.is_busy else ""}
    env |= {"PORT": release.port if app.port or app.has_route else ""}
    kind = "bind" if app.source.startswith("/") else "volume"
    file = ReferenceFileTarget(name="password", uid="0", gid="0", mode=0o444)
    return ContainerSpec(
        image="busybox:latest",
        env=tuple(f"{name}={value}" for name, value in env.items() if value),
        hostname=app.name + "-{{.Task.Slot}}" if app.has_names else "",
        mounts=(Mount(type=kind, source=app.source, target="/data"),) if app.source else (),
        healthcheck=HealthConfig(test=("CMD", "true")) if app.has_health else None,
        stop_grace_period=app.grace_seconds * SECOND_NS,
        secrets=(SecretReference(file=file, secret_id=secret.id, secret_name=secret.spec.name),) if secret else (),
    )


def draw_settings(chance: random.Random) -> Settings:
    stateful = chance.choice(["new", "new", "old", "old", "on", "off"])
    return Settings(stateful, chance.choice([None, None, None, 8, 30]), chance.choice([5, 5, 5, 1, 0]))


def draw_apps(chance: random.Random) -> list[App]:
    """Return two or three applications: few enough for a short history in which operations and faults meet."""
    makers = {_database: 6, _web: 5, _agent: 2, _limited: 2, _job: 2, _once: 1}
    apps: dict[str, App] = {}
    count = chance.choice([2, 2, 3])
    while len(apps) < count:
        app = chance.choices(list(makers), list(makers.values()))[0](chance, apps)
        apps.setdefault(app.name, app)
    if "web" in apps:
        # again, now that it can depend on any of the others
        apps["web"] = _web(chance, apps)
    # with random numbers of its own, so that it changes no other part of a seed's history
    return _as_in_compose_files(random.Random(repr(apps)), apps)


def _as_in_compose_files(chance: random.Random, apps: dict[str, App]) -> list[App]:
    """Give some applications what a Compose file would: a home, a plain dependency, a migration; or a route."""
    db, web = apps.get("db"), apps.get("web")
    if db is not None and db.source == "/srv" and not db.role and db.stateful != "false" and chance.random() < 0.7:
        apps["db"] = replace(db, home=chance.choice(["h1", "h2"]))
    if web is not None and web.depends_on in ("db", "agent") and chance.random() < 0.4:
        apps["web"] = replace(web, depends_on=f"{web.depends_on}:started")
    elif web is not None and not web.depends_on and chance.random() < 0.3:
        apps["schema"] = App("schema", (1,), work="once")
        apps["web"] = replace(web, depends_on="schema:completed")
    for name in ("web", "agent"):
        if name in apps and chance.random() < 0.5:
            apps[name] = replace(apps[name], has_route=True)
    if web is not None and chance.random() < 0.25:
        apps["web"] = replace(apps["web"], failure_ratio=0.5)
    for name in ("web", "agent"):
        if name in apps and chance.random() < 0.25:
            apps[name] = replace(apps[name], strategy="canary")
        elif name in apps and not apps[name].source and chance.random() < 0.25:
            apps[name] = replace(apps[name], strategy="blue-green", order="start-first")
    return list(apps.values())


def _serving(chance: random.Random) -> dict[str, object]:
    return {
        "has_health": chance.random() < 0.5,
        "has_secret": chance.random() < 0.4,
        "role": chance.choice(["", "", "", "", "worker", "manager"]),
        "restart_seconds": chance.choice([1, 5, 5]),
        "failure_action": chance.choice(["pause", "rollback", "rollback"]),
    }


def _database(chance: random.Random, others: dict[str, App]) -> App:
    if "db" in others:
        # another service on the same volume, if that is a single one
        db = others["db"]
        return App("backup", (1, 0), source=db.source) if db.sizes == (1, 0) and db.source == "data" else db
    sizes, source = chance.choice(
        [((1, 0), "data")] * 3 + [((2, 0, 1, 3), "data-{{.Task.Slot}}")] * 2 + [((1, 0), "/srv"), ((2, 0, 3), "cache")]
    )
    stateful = chance.choice(["", "", "", "false", "" if source == "cache" else "true"])
    has_names = chance.random() < 0.5
    return App(
        "db",
        sizes,
        source=source,
        stateful=stateful,
        is_rebalanced=chance.random() < 0.3,
        has_network=has_names,
        has_names=has_names,
        stop_seconds=chance.choice([0, 0, 0, 8, 8, 130 if max(sizes) == 1 else 70]),
        order="start-first" if stateful != "true" and chance.random() < 0.1 else "stop-first",
        **_serving(chance),
    )


def _web(chance: random.Random, others: dict[str, App]) -> App:
    needs = [name for name in ("db", "agent") if name in others] + ["migrate:completed"] * ("migrate" in others)
    return App(
        "web",
        chance.choice([(2, 0, 1, 3), (3, 0, 2, 4)]),
        port=8080 if chance.random() < 0.5 else 0,
        has_network=True,
        has_names=chance.random() < 0.3,
        is_busy=chance.random() < 0.25,
        depends_on=chance.choice([*needs, ""]),
        stop_seconds=chance.choice([0] * 9 + [70]),
        order=chance.choice(["stop-first", "start-first"]),
        parallelism=chance.choice([1, 1, 2]),
        **_serving(chance),
    )


def _agent(chance: random.Random, _others: dict[str, App]) -> App:
    return App(
        "agent",
        port=9100,
        source=chance.choice(["", "", "state"]),
        has_network=chance.random() < 0.5,
        stop_seconds=chance.choice([0, 0, 8]),
        parallelism=chance.choice([1, 2]),
        **_serving(chance),
    )


def _limited(chance: random.Random, _others: dict[str, App]) -> App:
    return App("queue", chance.choice([(3, 2), (3, 2), ()]), max_attempts=1, restart_seconds=1, parallelism=0)


def _job(chance: random.Random, _others: dict[str, App]) -> App:
    is_scheduled = chance.random() < 0.5
    return App(
        "report" if is_scheduled else "migrate",
        chance.choice([(1,), (2,), ()]),
        work="job",
        is_scheduled=is_scheduled,
        has_network=chance.random() < 0.3,
        restart_seconds=1,
    )


def _once(chance: random.Random, _others: dict[str, App]) -> App:
    return App("prune", chance.choice([(), (), (2,)]), work="once", failure_action=chance.choice(["pause", "rollback"]))
