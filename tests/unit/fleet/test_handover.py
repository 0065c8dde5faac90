"""How data and ports change hands between two engines."""

from __future__ import annotations

from pathlib import Path

import pytest

from shoal.engine.volumes.handover import return_data, take_data
from shoal.errors import Conflict, InvalidArgument
from shoal.model.migrate import PortGates
from shoal.model.netstate import Backend, IngressPort, IngressState
from shoal.network.ingress.gates import check_gates, lacks_backends, without_ports
from shoal.network.ingress.port_state import BalancedPort, ForwardedPort, PortState


def directory(path: Path, content: str = "") -> Path:
    path.mkdir()
    if content:
        (path / "rows").write_text(content)
    return path


def test_data_moves_either_way_repeatedly_and_leaves_no_empty_directory(tmp_path: Path) -> None:
    docker, shoal = directory(tmp_path / "docker", "rows"), directory(tmp_path / "shoal")
    for move, source, target in ((take_data, docker, shoal), (return_data, shoal, docker)):
        for _ in range(2):
            move(source, target)
            assert not source.exists()
            assert (target / "rows").read_text() == "rows"


def test_data_is_never_overwritten(tmp_path: Path) -> None:
    docker, shoal = directory(tmp_path / "docker", "stale"), directory(tmp_path / "shoal", "current")
    with pytest.raises(Conflict, match="both"):
        take_data(docker, shoal)
    directory(tmp_path / "docker.before-shoal.1", "older")
    assert return_data(shoal, docker) == tmp_path / "docker.before-shoal.2"
    assert [path.read_text() for path in sorted(tmp_path.glob("*/rows"))] == ["current", "older", "stale"]


def test_an_empty_volume_of_an_interrupted_switch_does_not_replace_the_data(tmp_path: Path) -> None:
    docker = directory(tmp_path / "docker", "rows")
    assert return_data(directory(tmp_path / "shoal"), docker) is None
    assert (docker / "rows").read_text() == "rows"


def test_gated_ports_are_left_out_in_every_mode() -> None:
    tcp, udp = (BalancedPort(protocol=each, published_port=80, target_port=80) for each in ("tcp", "udp"))
    own = ForwardedPort(protocol="tcp", published_port=81, address="172.18.0.2", target_port=80)
    state = PortState(balanced=(tcp, udp), forwarded=(own,), proxied=(own,))
    assert without_ports(state, ("80/tcp", "81/tcp")) == PortState(balanced=(udp,))


def test_a_port_opens_once_the_node_knows_a_task() -> None:
    def mesh(*backends: Backend) -> IngressState:
        return IngressState(
            ports=(IngressPort(protocol="tcp", published_port=80, target_port=80, service_id="s", backends=backends),)
        )

    held = PortGates(held=("80/tcp",))
    assert lacks_backends(mesh(), held, PortGates())
    assert not lacks_backends(mesh(), held, held)
    assert not lacks_backends(mesh(Backend(task_id="t", address="10.0.0.2", node_number=1)), held, PortGates())


@pytest.mark.parametrize("text", ["80", "0/tcp", "65536/tcp", "80/icmp", "80/tcp } ; flush ruleset"])
def test_only_ports_reach_the_ruleset(text: str) -> None:
    with pytest.raises(InvalidArgument, match="Held"):
        check_gates(PortGates(withheld=("53/udp",), held=(text,)))
