"""A writable file of the project holds up no failover as long as no task has changed it."""

from __future__ import annotations

import msgspec
import pytest

from shoal.core.data.standby.waiting_services import waiting_services
from shoal.model.base import replace
from shoal.model.containers.project_files import LABEL_PREFIX, SentFiles
from shoal.model.specs import ServiceSpec
from tests.sim.standby.copied import ONLY_AT_HOME, Copied, in_stack
from tests.unit.volumes.swarm import mount, spec_of

ENV = "/srv/shop/.env"
LABELS = {"own-folders": "all"}


def with_file(name: str, *others: str, is_sent: bool = True, **template: object) -> ServiceSpec:
    spec = spec_of(name, ENV, *others, labels=LABELS, **template)
    sent = {LABEL_PREFIX + mount(ENV).target: msgspec.json.encode(SentFiles(name=".env", content="1")).decode()}
    container = replace(spec.task_template.container_spec, labels=sent if is_sent else {})
    return in_stack("shop", replace(spec, task_template=replace(spec.task_template, container_spec=container)))


@pytest.fixture(autouse=True)
def _without_real_files(monkeypatch):
    async def no_fillings(*_):
        return ()

    monkeypatch.setattr("shoal.agent.runner.fillings_of", no_fillings)


def shop(swarm, *specs: ServiceSpec, is_unchanged: bool = True) -> Copied:
    pool = swarm.hosts["h2"].volumes.pool
    pool.single_files, pool.unchanged_files = (ENV,), (ENV,) * is_unchanged
    return Copied(swarm, *specs)


def waiting(swarm):
    return waiting_services(swarm.store.view, swarm.store.view.services())


@pytest.mark.parametrize("others", [("uploads",), ()], ids=["beside data", "alone"])
def test_an_unchanged_file_needs_no_copy(swarm, others):
    copied = shop(swarm, with_file("web", *others), with_file("worker"))
    assert (copied.findings(), waiting(swarm)) == ({}, {})
    target = swarm.hosts[copied.protection(ENV).standby]
    copied.lose_home()
    copied.fail_over()
    assert swarm.places("web") == swarm.places("worker") == [target]
    assert "no data of node h2" in copied.fail_over(fails=True)


@pytest.mark.parametrize(("is_unchanged", "is_sent"), [(False, True), (True, False)], ids=["changed", "no longer sent"])
def test_any_other_file_keeps_its_service_on_its_host(swarm, is_unchanged, is_sent):
    copied = shop(swarm, with_file("web", "uploads", is_sent=is_sent), is_unchanged=is_unchanged)
    assert ENV in copied.findings()["no-standby"]
    assert is_unchanged or ENV in waiting(swarm)["web"]
    copied.lose_home()
    assert ENV in copied.fail_over(fails=True)
    assert swarm.places("web") == []


def test_a_service_without_data_still_needs_a_node_that_may_run_it(swarm):
    copied = shop(swarm, with_file("web", placement=ONLY_AT_HOME))
    assert copied.protection(ENV) is None
    copied.lose_home()
    assert "can't run service web" in copied.fail_over(fails=True)


def test_no_file_is_resent_without_standby_copies(swarm):
    copied = shop(swarm, with_file("web"))
    swarm.shoal("swarm update --standby=false")
    copied.lose_home()
    assert "no data of node h2" in copied.fail_over(fails=True)
