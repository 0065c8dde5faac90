"""A short piece of `tests/system/chaos/run.py`; the script runs for as long as one likes."""

import pytest

from tests.system.chaos.run import run
from tests.system.etcd.lab_etcd import LabEtcd
from tests.system.etcd.server import needs_etcd

pytestmark = [pytest.mark.root, pytest.mark.long]


def test_two_minutes_of_faults():
    done = run(120.0, seed=1, managers=3, workers=2)
    assert done["update done"] > 20
    assert done["read seen"] > 40


@needs_etcd
def test_two_minutes_of_faults_with_an_etcd():
    """Managers and members of etcd are killed and frozen."""
    done = run(120.0, seed=1, managers=3, workers=2, only="etcd", etcd=LabEtcd(3))
    assert done["update done"] > 20
    assert done["read seen"] > 40
