"""What a command sends to deploy a stack, and the leader's plan for it (docs/adr/0026)."""

from __future__ import annotations

from typing import Any

from shoal.model.base import Spec
from shoal.model.containers.release_sources import ReleaseSources
from shoal.model.deployments import ChangesByHand, ProjectOrigin
from shoal.model.specs import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec
from shoal.model.stacks.effects import Effect, ValueOrigins
from shoal.model.stacks.projects import ProjectIdentity


class Provenance(Spec):
    """Where a release comes from. `is_news`: it differs from that of the live release, whatever the specs are."""

    commit: str = ""
    commit_subject: str = ""
    has_uncommitted_files: bool = False
    inputs: tuple[str, ...] = ()
    origin: ProjectOrigin = ProjectOrigin()
    sources: ReleaseSources | None = None
    values: ValueOrigins = ValueOrigins()
    is_news: bool = False
    project: ProjectIdentity | None = None


class ReleaseRequest(Spec):
    """Body of `POST /shoal/stacks/{name}/release`. Services name their networks, secrets and configs without ids."""

    services: tuple[ServiceSpec, ...] = ()
    networks: tuple[NetworkSpec, ...] = ()
    secrets: tuple[SecretSpec, ...] = ()
    configs: tuple[ConfigSpec, ...] = ()
    # the names of the services to prune
    removed: tuple[str, ...] = ()
    # the X-Registry-Auth header of each service that gets one
    registry_auths: dict[str, str] = {}
    # the paths of relative folders by their names, and those of them that get the project's files
    folders: dict[str, str] = {}
    filled: tuple[str, ...] = ()
    # what the files declare about services; see model/stacks/deployed_services.py
    may_finish: tuple[str, ...] = ()
    exposed_ports: dict[str, tuple[int, ...]] = {}
    image_ports: dict[str, tuple[int, ...]] = {}
    builds: dict[str, str] = {}
    provenance: Provenance = Provenance()

    author: str = ""
    # A release is written once for each id, however often it is sent.
    client_id: str = ""
    # the last deployment when the client got its turn
    after: int | None = None
    undoes_failure: bool = False
    # the client waits for a verdict, so there must be a deployment to judge
    awaits_verdict: bool = False
    # the effects that only the command can find, and those of the leader's plan that it has shown
    checkout_effects: tuple[Effect, ...] = ()
    shown_effects: tuple[Effect, ...] = ()


class PayloadForecast(Spec):
    """What happens to an existing secret or config."""

    kind: str
    name: str
    has_new_data: bool = False


class ReleasePlan(Spec):
    """Answer to a dry run. `services`: the forecasts of existing ones, with their specs as Docker's API shows them."""

    payloads: tuple[PayloadForecast, ...] = ()
    services: tuple[dict[str, Any], ...] = ()
    # the services that need no write
    unchanged: tuple[str, ...] = ()
    changed_by_hand: dict[str, ChangesByHand] = {}
    # the pruned services that keep running until the verdict
    to_prune: tuple[str, ...] = ()
    effects: tuple[Effect, ...] = ()
    refusals: tuple[Effect, ...] = ()
    # only a leader of 0.9 has these beside its effects
    warnings: tuple[str, ...] = ()


class WrittenRelease(Spec):
    """Answer to the write. `number`: of the deployment; 0 if there was nothing to record."""

    number: int = 0
