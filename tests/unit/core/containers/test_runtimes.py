"""Which runtimes a node has, and which one is the default."""

import pytest

from shoal.core.containers.runtimes import choose_runtimes, find_runtime, parse_runtimes
from shoal.errors import InvalidArgument
from shoal.model.containers.runtimes import Runtime, RuntimeFacts

CRUN = RuntimeFacts(version="1.21", mounts_recursively=True)
NONE = RuntimeFacts(error="is not installed")
KATA = {"kata": Runtime(path="/opt/kata", arguments=("--debug",))}


@pytest.mark.parametrize(
    ("crun", "cgroup_v2", "default", "reason"),
    [
        (CRUN, True, "crun", "crun 1.21 is installed"),
        (CRUN, False, "runc", "version 2 of cgroups"),
        (NONE, True, "runc", "crun, which starts containers faster, is not installed"),
        (RuntimeFacts(error="does not work: no libyajl"), True, "runc", "does not work: no libyajl"),
        (RuntimeFacts(version="0.17"), True, "runc", "crun 0.17 is older than 1.8"),
        (RuntimeFacts(version="1.8.1"), True, "crun", "crun 1.8.1"),
    ],
)
def test_crun_is_the_default_where_it_works(crun, cgroup_v2, default, reason):
    runtimes = choose_runtimes(KATA, "", crun, cgroup_v2)
    assert runtimes.default == default
    assert reason in runtimes.reason
    assert find_runtime(runtimes, "kata").command == ("/opt/kata", "--debug")


def test_the_settings_choose_the_default():
    runtimes = choose_runtimes(KATA, "kata", CRUN, True)
    assert (runtimes.default, runtimes.reason) == ("kata", "chosen in the settings")
    assert choose_runtimes({}, "runc", CRUN, True).default == "runc"
    assert find_runtime(choose_runtimes(KATA, "Kata", CRUN, True), "Kata") == KATA["kata"]
    with pytest.raises(InvalidArgument, match="specified default runtime 'crun' does not exist: known are "):
        choose_runtimes({}, "crun", NONE, True)


def test_a_crun_of_the_settings_replaces_the_installed_one():
    runtimes = choose_runtimes({"crun": Runtime(path="/opt/crun")}, "crun", CRUN, True)
    assert find_runtime(runtimes, "crun").path == "/opt/crun"


def test_containers_without_a_runtime_have_runc():
    runtimes = choose_runtimes(KATA, "kata", CRUN, True)
    assert find_runtime(runtimes, "").command == ("runc",)
    assert find_runtime(runtimes, "io.containerd.runc.v2").command == ("runc",)
    with pytest.raises(InvalidArgument) as caught:
        find_runtime(runtimes, "gvisor")
    assert caught.value.message == "unknown or invalid runtime name: gvisor"


def test_added_runtimes():
    assert parse_runtimes(("Kata=/opt/kata", "b = c=d")) == {
        "kata": Runtime(path="/opt/kata"),
        "b": Runtime(path="c=d"),
    }


@pytest.mark.parametrize(
    ("values", "text"),
    [
        (("kata",), '--add-runtime "kata": invalid runtime argument: must be NAME=PATH'),
        (("=/x",), "must be NAME=PATH"),
        (("kata=",), "must be NAME=PATH"),
        (("kata=/x", "KATA=/y"), "runtime 'kata' was already defined"),
    ],
)
def test_invalid_runtimes(values, text):
    with pytest.raises(InvalidArgument) as caught:
        parse_runtimes(values)
    assert text in caught.value.message


@pytest.mark.parametrize("name", ["runc", "io.containerd.runc.v2"])
def test_reserved_names(name):
    with pytest.raises(InvalidArgument, match=f"runtime name '{name}' is reserved"):
        choose_runtimes({name: Runtime(path="/x")}, "", CRUN, True)


def test_an_added_runtime_needs_a_path() -> None:
    with pytest.raises(InvalidArgument, match="runtime 'gvisor' has no path"):
        choose_runtimes({"gvisor": Runtime(path="")}, "", RuntimeFacts(), cgroup_v2=True)
