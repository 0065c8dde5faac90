"""The impatient user of the simulated applications: deploys, scales, rolls back, rotates secrets and removes."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from shoal.manager.control.payloads import Deployment
from shoal.manager.control.service_plans import ServiceUpdate
from shoal.model.base import replace
from shoal.model.objects import Network, Secret, Service
from shoal.model.specs import NetworkSpec, SecretSpec, ServiceSpec
from tests.sim.cluster.apps import DRAIN_LABEL, NETWORK, App, Release, mode_of, release_of, spec_of
from tests.sim.cluster.facts import OPERATOR, is_updating

if TYPE_CHECKING:
    from tests.sim.cluster.world import World

Step = Callable[[App], Awaitable[None]]
# in a history, each kind of step occurs with this probability
KIND_SHARE = 0.75
FOLLOW_UP_SHARE = 0.7
REMOVAL_SECONDS = 600.0
# longer than the progress deadline of most applications
NIGHT_SECONDS = 50.0


class Operator:
    """Like a user with stack files, it remembers the release, size and secret that it last asked for."""

    def __init__(self, world: World, apps: list[App], chance: random.Random) -> None:
        self._world = world
        self._apps = apps
        self._chance = chance
        self._numbers = itertools.count(2)
        self._releases = {app.name: Release(1) for app in apps}
        self._sizes = {app.name: app.sizes[0] if app.sizes else 0 for app in apps}
        self._secrets = {app.name: f"{app.name}-password-1" for app in apps}

    async def deploy_all(self) -> None:
        for app in self._chance.sample(self._apps, len(self._apps)):
            await self._deploy(app)

    async def work(self, until: float) -> None:
        kinds: dict[Step, int] = {
            self._good_release: 4,
            self._bad_release: 5,
            self._scale: 3,
            self._roll_back: 1,
            self._send_again: 1,
            self._promote: 3,
            self._change_secret: 2,
            self._replace_secret: 2,
            self._change_drain: 4,
            self._recreate: 1,
            self._remove_stack: 1,
        }
        kinds = {kind: weight for kind, weight in kinds.items() if self._chance.random() < KIND_SHARE} or kinds
        while self._world.loop.now < until:
            await self._step(kinds)
            await self._world.pass_time(min(self._chance.expovariate(1 / 10), max(0.0, until - self._world.loop.now)))

    async def work_calmly(self) -> None:
        """Do one thing without further faults, though a node may be away."""
        await self._world.pass_time(self._chance.uniform(0.0, 8.0))
        kinds = {self._good_release: 3, self._scale: 1, self._remove_for_good: 2, self._crash_alone: 15}
        kinds |= {self._recreate_for_fewer_nodes: 6, self._leave_bad_release: 6, self._regret_new_secret: 3}
        await self._step(kinds)

    async def keep_one_web_task(self) -> None:
        for app in (each for each in self._apps if each.name == "web"):
            await self._scale_to(app, 1)

    async def _step(self, kinds: dict[Step, int]) -> None:
        possible = [(kind, app) for kind in kinds for app in self._apps if self._applies(kind, app)]
        if possible:
            await self._do(*self._chance.choices(possible, [kinds[kind] for kind, _app in possible])[0])

    async def _do(self, kind: Step, app: App) -> None:
        word = kind.__name__.strip("_").replace("_", " ")
        self._world.say(f"-- {app.name}: {word}")
        self._world.judge.seen[f"step: {word}"] += 1
        await kind(app)

    def _applies(self, kind: Step, app: App) -> bool:
        serves = app.work == "serves"
        needs = {
            self._bad_release: serves and not app.max_attempts,
            self._leave_bad_release: app.name in ("web", "agent"),
            self._roll_back: serves,
            self._send_again: serves,
            self._promote: app.strategy == "canary",
            self._scale: serves and app.sizes,
            self._change_secret: app.has_secret,
            self._replace_secret: app.has_secret,
            self._regret_new_secret: app.has_secret and serves,
            self._change_drain: app.is_busy,
            self._crash_alone: app.depends_on,
            self._recreate_for_fewer_nodes: app.name == "web" and not app.role,
        }
        return bool(needs.get(kind, True))

    # -- for the end of a history

    def must_repair(self, service: Service) -> bool:
        """Whether a service has a bad release whose update has ended, and with which the swarm can't cope."""
        app = next((app for app in self._apps if app.name == service.spec.name), None)
        flaw = release_of(service.spec).flaw
        if app is None or not flaw or is_updating(service):
            return False
        return not (flaw.startswith("node") and app.sizes and not app.source and not app.role)

    async def repair(self, app: App) -> None:
        await self._do(self._good_release, app)

    def size_of(self, app: App) -> int:
        return self._sizes[app.name]

    async def release(self, app: App, flaw: str) -> Release:
        self._releases[app.name] = Release(next(self._numbers), flaw)
        await self._deploy(app)
        return self._releases[app.name]

    async def remove_network(self) -> None:
        """Remove the network, which no task may prevent in calm times."""
        error = await self._world.call(self._remove_network, REMOVAL_SECONDS)
        if not error or "in use by task" in error:
            self._world.judge.check("unused-network-is-removed", not error, error)

    async def _remove_network(self, manager: Any) -> None:
        await manager.control.networks.remove(NETWORK, OPERATOR)

    # -- steps

    async def _good_release(self, app: App) -> None:
        self._releases[app.name] = Release(next(self._numbers))
        await self._deploy(app)

    async def _bad_release(self, app: App) -> None:
        """Send a bad release, and often something else while it is rolled out."""
        on_node = f"node:{self._chance.choice(self._world.hosts).name}"
        flaws = ["crash:1", "crash:4", "crash:4", "crash:9", on_node, on_node, *["sick"] * 5 * app.has_health]
        flaws += ["deaf"] * 5 * (bool(app.port or app.has_route) and not app.has_health)
        self._releases[app.name] = Release(next(self._numbers), self._chance.choice(flaws))
        kinds = [self._deploy, self._replace_secret, self._deploy_with_data] if app.has_secret else [self._deploy]
        await self._chance.choice(kinds)(app)
        if self._chance.random() < FOLLOW_UP_SHARE:
            await self._world.pass_time(self._chance.uniform(0.1, 8.0))
            kinds = [self._send_again, self._send_again, self._scale, self._roll_back]
            await self._do(self._chance.choice([kind for kind in kinds if self._applies(kind, app)]), app)

    async def _leave_bad_release(self, app: App) -> None:
        """Send a bad release and go home. During the night, a task of an earlier one crashes."""
        await self._bad_release(app)
        await self._world.pass_time(NIGHT_SECONDS)
        for known in self._world.facts.alive.values():
            if known.app is app and known.release != self._releases[app.name]:
                next(host for host in self._world.hosts if host.name == known.run.host_name).engine.exit(known.run, 1)
                break
        await self._world.pass_time(3.0)

    async def _send_again(self, app: App) -> None:
        await self._deploy(app)

    async def _promote(self, app: App) -> None:
        await self._world.call(lambda manager: manager.control.promote_service(app.name, OPERATOR))

    async def _scale(self, app: App) -> None:
        size = self._chance.choice([each for each in app.sizes if each != self._sizes[app.name]])
        await self._scale_to(app, size)
        if not size and self._chance.random() < FOLLOW_UP_SHARE:
            await self._world.pass_time(self._chance.uniform(0.1, 6.0))
            await self._scale_to(app, app.sizes[0])

    async def _scale_to(self, app: App, size: int) -> None:
        self._sizes[app.name] = size
        await self._change(app, lambda spec: replace(spec, mode=mode_of(app, size)))

    async def _roll_back(self, app: App) -> None:
        await self._change(app, lambda spec: spec, rollback="previous")

    async def _change_drain(self, app: App) -> None:
        drain = f"{self._chance.choice([500, 1500, 2500])}ms"
        await self._change(app, lambda spec: replace(spec, labels=spec.labels | {DRAIN_LABEL: drain}))
        await self._world.pass_time(self._chance.uniform(0.0, 6.0))
        await self._scale_to(app, 1)

    async def _change_secret(self, app: App) -> None:
        name, data = self._secrets[app.name], f"password {next(self._numbers)}".encode()

        async def work(manager: Any) -> None:
            if secret := manager.store.view.by_name(Secret, name):
                spec = replace(secret.spec, data=data)
                await manager.control.payloads.update(Secret, secret.id, secret.meta.version, spec, OPERATOR)

        await self._world.call(work)

    async def _replace_secret(self, app: App) -> None:
        """Switch to a new secret and remove the old one; sometimes somebody removes the new one at the same time."""
        old, new = self._secrets[app.name], f"{app.name}-password-{next(self._numbers)}"
        self._secrets[app.name] = new
        if self._chance.random() < 0.2:
            await self._world.call(lambda manager: self._secret_of(manager, app))
            await asyncio.gather(self._remove_secret(new), self._deploy(app))
        else:
            await self._deploy(app)
        await self._remove_secret(old)

    async def _regret_new_secret(self, app: App) -> None:
        """Roll back to a secret that is gone. It can only be removed once the update away from it has ended."""
        old = self._secrets[app.name]
        await self._replace_secret(app)
        await self._world.pass_time(NIGHT_SECONDS)
        await self._remove_secret(old)
        await self._roll_back(app)

    async def _remove_secret(self, name: str) -> None:
        await self._world.call(lambda manager: manager.control.payloads.remove(Secret, name, OPERATOR))

    async def _recreate(self, app: App) -> None:
        await self._remove(app)
        await self._world.pass_time(self._chance.uniform(0.0, 5.0))
        await self._good_release(app)

    async def _recreate_for_fewer_nodes(self, app: App) -> None:
        await self._remove(app)
        self._releases[app.name] = Release(next(self._numbers), f"node:{self._chance.choice(self._world.hosts).name}")
        await self._deploy(app)

    async def _remove_all(self, _app: App) -> None:
        for app in self._apps:
            await self._remove(app)
            self._releases[app.name] = Release(next(self._numbers))

    async def _remove_for_good(self, app: App) -> None:
        await self._remove_all(app)
        await self.remove_network()

    async def _remove_stack(self, app: App) -> None:
        await self._remove_all(app)
        await self._world.call(self._remove_network)
        await self._world.pass_time(self._chance.uniform(0.0, 5.0))
        await self.deploy_all()

    async def _crash_alone(self, app: App) -> None:
        """Remove what an application depends on, and let one of its containers crash."""
        await self._remove(next(other for other in self._apps if other.name == app.depends_on.partition(":")[0]))
        await self._world.pass_time(3.0)
        for host in self._world.hosts:
            for run in host.engine.runs.values():
                if run.config.name.startswith(f"{app.name}."):
                    host.engine.exit(run, 1)
                    return

    # -- requests

    async def _remove(self, app: App) -> None:
        await self._world.call(lambda manager: manager.control.remove_service(app.name, OPERATOR))

    async def _secret_of(self, manager: Any, app: App) -> Secret | None:
        name = self._secrets[app.name]
        if app.has_secret and manager.store.view.by_name(Secret, name) is None:
            await manager.control.payloads.create(SecretSpec(name=name, data=name.encode()), OPERATOR)
        return manager.store.view.by_name(Secret, name)

    async def _deploy_with_data(self, app: App) -> None:
        await self._deploy(app, data=f"password {next(self._numbers)}".encode())

    async def _deploy(self, app: App, data: bytes = b"") -> None:
        """Do what `stack deploy` does for one service; `data` is new for its secret."""
        release, size = self._releases[app.name], self._sizes[app.name]

        async def work(manager: Any) -> None:
            control, began_at = manager.control, self._world.loop.now
            if app.has_network and manager.store.view.by_name(Network, NETWORK) is None:
                await control.networks.create(NetworkSpec(name=NETWORK, driver="overlay"), OPERATOR)
            secret = await self._secret_of(manager, app)
            if data:
                changed, deployment = replace(secret.spec, data=data), Deployment(service_names=(app.name,))
                await control.payloads.update(Secret, secret.id, secret.meta.version, changed, OPERATOR, deployment)
            spec = spec_of(app, release, size, secret)
            service = manager.store.view.by_name(Service, app.name)
            if service is None:
                await control.create_service(spec, actor=OPERATOR)
            else:
                await control.update_service(service.id, ServiceUpdate(service.meta.version, spec), OPERATOR)
            if data:
                self._world.promises.deployed_together(app, release, secret.id, secret.data_version + 1, began_at)

        await self._world.call(work)

    async def _change(self, app: App, change: Callable[[ServiceSpec], ServiceSpec], rollback: str = "") -> None:
        async def work(manager: Any) -> None:
            if service := manager.store.view.by_name(Service, app.name):
                update = ServiceUpdate(service.meta.version, change(service.spec), rollback=rollback)
                await manager.control.update_service(service.id, update, OPERATOR)

        await self._world.call(work)
