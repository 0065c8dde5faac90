"""`shoal lab link` with real packets."""

import subprocess
import sys
from collections.abc import Iterator

import pytest

from shoal.lab.lab import Lab
from shoal.lab.processes import is_running, wait_until
from shoal.lab.state import StateFile
from tests.system.lab import running_lab

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running_lab(managers=1, workers=1) as running:
        yield running


def link_command(lab: Lab, words: str) -> list[str]:
    return [sys.executable, "-m", "shoal.cli.start", "lab", "link", "--name", lab.name, *words.split()]


def link(lab: Lab, words: str = "") -> str:
    done = subprocess.run(link_command(lab, words), capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def pings(lab: Lab, size_bytes: int = 100) -> bool:
    command = ("busybox", "ping", "-c1", "-W1", f"-s{size_bytes - 28}", lab.node("m1").address)
    return lab.node("w1").execute(*command, check=False).returncode == 0


def test_a_link_outlasts_a_power_cut_until_it_is_healed(lab: Lab) -> None:
    link(lab, "w1 all --mtu 1400 --delay 5ms")
    lab.node("w1").kill()
    lab.node("w1").start()
    assert "delay 5 ms, MTU 1400" in link(lab)
    assert pings(lab, 1400)
    assert not pings(lab, 1401)
    shaper = StateFile(lab.name).read().shaper
    assert is_running(shaper)
    lab.heal("w1")
    assert pings(lab, 1401)
    assert not is_running(shaper)


def test_tcp_passes_where_only_icmp_is_lost(lab: Lab) -> None:
    link(lab, "m1 w1 --loss 100 --only icmp --one-way")
    assert not pings(lab)
    connect = f"import ssl; ssl.get_server_certificate(('{lab.node('m1').address}', 2377), timeout=20)"
    lab.node("w1").execute(sys.executable, "-c", connect)
    link(lab, "m1 w1 --clear")
    assert pings(lab)


def test_a_blip_ends_even_if_its_command_is_killed(lab: Lab) -> None:
    with subprocess.Popen(link_command(lab, "m1 all --blip 3")) as command:
        assert wait_until(lambda: not pings(lab), 30)
        command.kill()
    assert wait_until(lambda: pings(lab), 30)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("m1 m1 --loss 1", "no link to itself"),
        ("m1 w1 --loss nan", "from 0 to 100"),
        ("m1 w1 --delay 50", "such as 50ms"),
        ("m1 w1 --queue 1s", "add --rate"),
        ("m1 w1 --blip 1 --loss 1", "one of"),
    ],
)
def test_mistakes_are_explained(lab: Lab, words: str, message: str) -> None:
    assert message in link(lab, words)
