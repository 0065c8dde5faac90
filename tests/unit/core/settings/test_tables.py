"""The tables of settings, and that nothing goes around them."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from shoal.core.data.backups.checks import check_swarm_backups
from shoal.core.orchestrate.comparison import replaces_all_tasks
from shoal.core.settings import service, swarm
from shoal.core.settings.service import (
    BACKOFF,
    BALANCING,
    CANARY,
    DRAIN,
    INGRESS_POLICY,
    PROGRESS_DEADLINE,
    PROMOTE_AFTER,
    SERVICE,
    check_labels,
    drain_time_ns,
)
from shoal.core.settings.setting import Setting
from shoal.core.settings.swarm import SWARM
from shoal.core.settings.values import Canary
from shoal.core.validation.swarm import prepare_cluster
from shoal.errors import InvalidArgument
from shoal.manager.control.service_plans import new_service
from shoal.model.base import replace
from shoal.model.specs import ClusterSpec
from tests.doubles.swarm import PureSwarm, service_spec

SECOND = 1_000_000_000


def test_labels_are_read_and_others_left_alone() -> None:
    plain = {"a": "b"}
    assert (BALANCING.of(plain), INGRESS_POLICY.of(plain), drain_time_ns(plain)) == ("random", "cluster", 2 * SECOND)
    assert (PROGRESS_DEADLINE.of(plain), CANARY.of(plain), BACKOFF.of(plain)) == (600 * SECOND, None, 0)
    given = {"shoal.lb": "source", "shoal.ingress.policy": "local", CANARY.label: "10%", PROMOTE_AFTER.label: "5m"}
    assert (BALANCING.of(given), INGRESS_POLICY.of(given)) == ("source", "local")
    assert (CANARY.of(given), PROMOTE_AFTER.of(given)) == (Canary(percent=10), 300 * SECOND)


@pytest.mark.parametrize(
    ("label", "value"),
    [
        ("shoal.nosuch", "1"),
        ("shoal.stateful", "yes"),
        ("shoal.lb", "best"),
        (DRAIN.label, "-1s"),
        (DRAIN.label, "soon"),
        ("shoal.update.progress-deadline", "0"),
        (CANARY.label, "0"),
        (CANARY.label, "101%"),
        (CANARY.label, "-1"),
        (CANARY.label, "half"),
        (PROMOTE_AFTER.label, "5m"),
        ("shoal.update.strategy", "red"),
        ("shoal.restart.backoff", "0s"),
    ],
)
def test_a_bad_label_is_named(label: str, value: str) -> None:
    with pytest.raises(InvalidArgument, match=re.escape(label)):
        check_labels({label: value})


@pytest.mark.parametrize(
    ("canary", "total", "slots"),
    [
        (Canary(slots=2), 10, 2),
        (Canary(percent=10), 10, 1),
        (Canary(percent=10), 11, 2),
        (Canary(percent=1), 3, 1),
        (Canary(percent=100), 3, 3),
    ],
)
def test_a_share_of_the_slots_is_one_at_least(canary: Canary, total: int, slots: int) -> None:
    assert canary.slots_of(total) == slots


@pytest.mark.parametrize("setting", [each for each in SERVICE.values() if each.default], ids=str)
def test_every_default_of_a_service_can_be_written(setting) -> None:
    spec = replace(service_spec(), labels={setting.label: setting.default})
    new_service(PureSwarm().view, "id", spec, "", 1)
    assert setting.parse(spec.labels) == setting.parse({})
    assert not replaces_all_tasks(service_spec(), spec)


@pytest.mark.parametrize("setting", SWARM.values(), ids=str)
def test_every_default_of_the_swarm_can_be_written(setting) -> None:
    spec = prepare_cluster(ClusterSpec(labels={setting.label: setting.default}))
    check_swarm_backups(PureSwarm().view, spec, ClusterSpec())
    assert setting.parse(spec.labels) == setting.parse({})


def test_labels_are_stored_as_earlier_releases_spell_them() -> None:
    kept = {"shoal.later": "none", "shoal.update.auto": "never", "swarm.cronjob.enable": "True"}
    given = kept | {"shoal.stateful": "True", "shoal.autoscale": "none"}
    assert SERVICE.to_store(given) == kept | {"shoal.stateful": "true"}


def test_no_module_reads_a_setting_from_the_raw_labels() -> None:
    names = [name for name, value in (vars(service) | vars(swarm)).items() if isinstance(value, Setting)]
    key = rf"""(\b({"|".join(names)})(\.label|_LABEL)|"({"|".join(map(re.escape, SERVICE | SWARM))})")"""
    # also a constant, through which the label could be read unnoticed
    reading = re.compile(rf"(\.get\(|\.pop\(|[\w\])]\[|^[A-Z_]+ = ){key}|{key} (not )?in ")
    root = Path(service.__file__).parents[2]
    # these are below core, and only write labels
    paths = (path for path in root.rglob("*.py") if path.relative_to(root).parts[0] not in ("compose", "language"))
    lines = (line for path in paths for line in path.read_text().splitlines())
    assert not [line for line in lines if ("label" in line.lower() or '"shoal.' in line) and reading.search(line)]
