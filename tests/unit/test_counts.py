"""A number that counts things costs no more than the things that can exist."""

from __future__ import annotations

import pytest

from shoal.core.containers.processors import numbers_of_set
from shoal.core.images.commit_changes import apply_changes
from shoal.engine.keeper.logfile import LogFile
from shoal.errors import InvalidArgument
from shoal.language.device_names import MAX_GPUS, requested_names
from shoal.language.platform import Platform, unsuitability
from shoal.language.values import parse_nano_cpus
from shoal.model.containers.requests import DriverRequest
from tests.caps import capped
from tests.unit.compose.files import Files, service

HUGE = 10**15


@pytest.fixture(autouse=True)
def _capped():
    with capped(cpu_seconds=20):
        yield


@pytest.mark.parametrize("counts", [[HUGE], [MAX_GPUS] * 1000, [-HUGE, HUGE]])
def test_gpus(counts):
    with pytest.raises(ValueError, match="at most 1024 GPUs"):
        requested_names(DriverRequest(driver="nvidia", count=count) for count in counts)


@pytest.mark.parametrize("text", ["1e99980", "1e999999999", "-1e30"])
def test_cpus(text):
    with pytest.raises(ValueError, match=r"out of range|rational number"):
        parse_nano_cpus(text)


def test_sets_of_cpus():
    assert numbers_of_set("0-2,4,9-7,2-3") == {0, 1, 2, 3, 4}
    assert len(numbers_of_set("0-8191," * 20_000)) == 8192


def test_exposed_ports():
    with pytest.raises(InvalidArgument, match="more than 200000 ports"):
        apply_changes(("EXPOSE " + "1-65535 " * 1000,))


def test_published_ports(monkeypatch):
    monkeypatch.setattr("shoal.compose.converting.ports.MAX_EXPANDED_PORTS", 2000)
    with pytest.raises(InvalidArgument, match="more than 2000 ports"):
        service("ports: [" + "".join(f"{first}-{first + 1499}," for first in range(1, 20_000)) + "]")


def test_a_repeated_range_of_ports():
    spec = service("ports: [" + "1-1500," * 20_000 + "]")
    assert len(spec["EndpointSpec"]["Ports"]) == 1500


def test_variants_of_a_platform():
    wanted = Platform(os="linux", architecture="arm", variant=f"v{HUGE}")
    assert unsuitability(Platform(os="linux", architecture="amd64"), wanted) is None


def test_log_files(tmp_path):
    log = LogFile(str(tmp_path / "log"), 10, HUGE)
    for number in range(4):
        log.write([b"%d23456789\n" % number])
    log.close()
    assert [path.read_bytes()[:1] for path in sorted(tmp_path.iterdir())] == [b"3", b"2", b"1", b"0"]


@pytest.mark.parametrize("entry", ["null", "[]", "{path: []}"])
def test_an_include_of_no_files(entry):
    with pytest.raises(InvalidArgument, match=r"c\.yml:1: .*include"):
        Files({"c.yml": f"include: [{entry}]"}).project()
