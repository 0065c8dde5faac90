import pytest

from tests.suite.evidence import watched
from tests.system.network.testbed import Place
from tests.system.network.three_hosts import ThreeHosts


@pytest.fixture
def place():
    made = Place()
    try:
        with watched(made.root):
            yield made
    finally:
        made.close()


@pytest.fixture
def hosts():
    made = ThreeHosts()
    try:
        with watched(made.root):
            yield made
    finally:
        made.close()
