"""What clients of the classic builder may send, and the lines by which they recognize the image."""

import pytest

from shoal.core.build.classic import BuildRequest, Progress, read_request, solve_request

IMAGE = "sha256:" + "a" * 64


def read(**query):
    return read_request({name: (text,) for name, text in query.items()})


def test_empty_values_are_like_missing_ones():
    nulls = dict.fromkeys(("buildargs", "labels", "outputs", "ulimits"), "null")
    assert read(t="", securityopt="[]", isolation="default", memory="0", **nulls) == read()


def test_only_version_2_has_a_session():
    assert [read(session="s", version=each).session for each in "12"] == ["", "s"]


def test_outputs_keep_their_attributes():
    assert read(outputs='[{"Type": "a", "Attrs": {"k": "v"}}, {"Type": "b"}]').outputs == (("a", {"k": "v"}), ("b", {}))


@pytest.mark.parametrize("network", ["", "none", "host"])
def test_a_build_may_only_use_the_hosts_network_if_it_asks(network):
    assert (b"network.host" in solve_request(read(networkmode=network), "r", "s", "")) == (network == "host")


def test_the_last_lines_name_the_image():
    progress = Progress(BuildRequest(names=("web",)))
    assert not progress.is_complete
    assert list(progress.result(IMAGE)) == [
        {"aux": {"ID": IMAGE}},
        {"stream": "Successfully built aaaaaaaaaaaa\n"},
        {"stream": "Successfully tagged web:latest\n"},
    ]
