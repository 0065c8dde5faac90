"""Backups, logins and allow lists never end in silence."""

from __future__ import annotations

import pytest

from shoal.core.data.backups.checks import password_warnings
from shoal.core.data.backups.coverage import coverage_findings, ended_backups
from shoal.core.effects.comparison import Circumstances, compare
from shoal.core.effects.harm import harmful
from shoal.core.effects.release import Release
from shoal.manager.control.service_plans import warnings_of_harm
from shoal.model.actions import Remove, Replace
from shoal.model.backups import COVERAGES
from shoal.model.base import replace
from shoal.model.specs import ClusterSpec, ServiceSpec
from shoal.model.stacks.effects import Evidence
from tests.unit.backups.test_backups import HOURLY, Scheduled
from tests.unit.backups.test_recovery import add_secret, saving_its_state
from tests.unit.volumes.swarm import REPOSITORY, DataSwarm, spec_of

BY_HAND = {"backup.repository": "backups"}
ROUTED = {"https": "shop.example.com"}
GUARDED = {**ROUTED, "https.auth": "secret:users", "https.allow": "10.0.0.0/8"}


def change(swarm: Scheduled, spec: ServiceSpec) -> list[str]:
    """Update the service db; return the warnings."""
    service = swarm.service("s-db")
    changed = replace(service, spec=spec, spec_version=service.spec_version + 1)
    warnings = warnings_of_harm(swarm.view, service, changed, Evidence.NAMED)
    swarm.apply(Replace(object=changed))
    swarm.after(1)
    return warnings


def ended(swarm: Scheduled) -> dict[str, int]:
    swarm.after(1)
    return {each.subject: each.occurrence for each in coverage_findings(swarm.view)}


@pytest.mark.parametrize("spec", [spec_of(), spec_of(labels=BY_HAND), spec_of("db", "other", labels=HOURLY)])
def test_less_protection_is_a_warning_and_a_finding_until_it_is_back(spec: ServiceSpec) -> None:
    swarm = Scheduled()
    (warning,) = change(swarm, spec)
    assert "data is no longer backed up" in warning
    first = ended(swarm)
    assert list(first) == ["data"]
    assert (change(swarm, spec), ended(swarm)) == ([], first)
    change(swarm, spec_of(labels=HOURLY))
    assert not ended(swarm)
    change(swarm, spec)
    assert ended(swarm)["data"] != first["data"], "the earlier confirmation doesn't cover this"


def test_another_service_may_take_the_backups_over() -> None:
    swarm = Scheduled(spec_of("twin", labels=HOURLY))
    assert (change(swarm, spec_of()), ended(swarm)) == ([], {})


def test_the_finding_outlives_the_service_but_not_the_volume() -> None:
    swarm = Scheduled()
    renamed = replace(swarm.service("s-db"), spec=spec_of("postgres"))
    swarm.apply(Remove(kind="service", id="s-db"))
    assert list(ended(swarm)) == ["data"]
    assert ended_backups(swarm.view, None, renamed)
    assert not ended_backups(swarm.view, None, replace(renamed, spec=spec_of("postgres", labels=HOURLY)))
    swarm.list_volumes("n1", remove=["data"])
    assert (ended(swarm), COVERAGES.all(swarm.view)) == ({}, {})


def test_the_state_of_the_swarm_counts_as_data() -> None:
    swarm = saving_its_state()
    assert not ended(swarm)
    swarm.apply(Replace(object=replace(swarm.view.cluster(), spec=ClusterSpec())))
    assert list(ended(swarm)) == ["swarm"]


def test_logins_and_allow_lists() -> None:
    swarm = Scheduled(labels=GUARDED)
    login, allow_list = change(swarm, spec_of(labels=ROUTED))
    assert ("asks for a password" in login, "open to all addresses" in allow_list) == (True, True)
    assert not change(swarm, spec_of(labels=GUARDED))
    assert not change(swarm, spec_of()), "without a route, nobody gets in"
    renamed = compare(
        Release({"old": spec_of(labels=GUARDED)}), Release({"db": spec_of(labels=ROUTED)}), Circumstances()
    )
    assert [effect.kind for effect in harmful(renamed)] == ["login-goes", "protection-ends"]


def test_an_ambiguous_password_is_pointed_out_before_the_first_backup() -> None:
    swarm = DataSwarm()
    add_secret(swarm, "unclear", REPOSITORY.replace(b"secret", b"secret #2"))
    assert "line 2" in password_warnings(swarm.view, spec_of(labels={"backup.repository": "unclear"}))[0]
    assert not password_warnings(swarm.view, spec_of(labels=HOURLY)) + password_warnings(swarm.view, spec_of())
