import os

import pytest

from shoal.engine.runtime.rootless import load_of_processes
from shoal.lab.plan import subordinate_range
from shoal.lab.ports import of_swarm
from shoal.lab.user_namespace import describe_refusal


@pytest.mark.parametrize(("names", "ids"), [(["me"], range(10, 15)), (["me", "7"], range(20, 29)), (["m"], range(0))])
def test_the_largest_range_of_ids_counts(names, ids):
    assert subordinate_range("me:10:5\nme:x:y\n7:20:9\nother:100:100", names) == ids


@pytest.mark.parametrize(("value", "remedy"), [("1", "apparmor_restrict_unprivileged_userns=0"), ("0", "--privileged")])
def test_a_refusal_names_the_setting_behind_it(tmp_path, value, remedy):
    (tmp_path / "kernel").mkdir()
    (tmp_path / "kernel/apparmor_restrict_unprivileged_userns").write_text(f"{value}\n")
    assert remedy in describe_refusal("Permission denied", tmp_path)


def test_a_public_name_has_to_be_resolved_to_loopback():
    routes = of_swarm([], [{"Service": "web", "Address": each} for each in ("a.localhost/api", "example.com")])
    assert [each.describe(8443)[2] for each in routes] == [
        "https://a.localhost:8443/api",
        "https://example.com:8443 (resolve it to 127.0.0.1)",
    ]


def test_load_is_measured_without_a_cgroup():
    assert all(load_of_processes(os.getpid()))
    assert load_of_processes(0) is None
