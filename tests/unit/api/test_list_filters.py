"""Filters of lists and events select what Docker's do."""

from __future__ import annotations

import json
from urllib.parse import quote

import pytest

from shoal.api.container_filters import filtered_containers
from shoal.api.endpoints.events import _passes_filters
from shoal.api.filters import parse_boolean, parse_filters
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.containers.container import Container, ContainerConfig, ContainerState
from shoal.model.containers.standalone import StandaloneConfig
from shoal.model.events import Event
from shoal.model.netstate import HostPort
from tests.doubles.engine import MemoryEngine
from tests.doubles.http import Api, run_api
from tests.unit.api.test_endpoints import SPEC, create

RUNNING = ContainerState(status="running")


def engine() -> MemoryEngine:
    def container(name: str, state: ContainerState, standalone: StandaloneConfig | None, **config) -> Container:
        made = ContainerConfig(name=name, image="busybox", standalone_config=standalone, **config)
        return Container(id=name.encode().hex(), config=made, image_id="i", created_at_ns=1, state=state)

    ports = (HostPort(protocol="tcp", published_port=8080, target_port=80),)
    # as from an image that was committed from a task
    inherited = {"com.docker.swarm.task.id": "t"}
    found = MemoryEngine()
    for each in (
        container("web", RUNNING, StandaloneConfig(), host_ports=ports),
        container("my-web", RUNNING, StandaloneConfig(exposed_ports=("81/tcp",)), labels=inherited),
        container("done", ContainerState(status="exited", exit_code=1), StandaloneConfig(), host_ports=ports),
        container("db.1.t", RUNNING, None, addresses=("172.17.0.2/16",)),
    ):
        found.containers[each.id] = each
    return found


@pytest.mark.parametrize(
    ("filters", "names"),
    [
        ({"name": ("^web$",)}, "web"),
        ({"name": ("/web",)}, "web"),
        ({"id": ("",)}, ""),
        ({"exited": ("01",)}, "done"),
        ({"is-task": ("1", "true")}, "db.1.t"),
        ({"network": ("bridge",), "name": ("db",)}, "db.1.t"),
        ({"publish": ("8000-9000",)}, "web"),
        ({"publish": ("8080/udp",)}, ""),
        ({"publish": ("8080",), "expose": ("81",)}, "my-web web"),
    ],
)
def test_containers(filters, names) -> None:
    assert sorted(each.config.name for each in filtered_containers(engine(), filters)) == names.split()


@pytest.mark.parametrize("value", ["9-1", "70000", "1:2", "http"])
def test_what_is_no_port_is_refused(value) -> None:
    with pytest.raises(InvalidArgument, match=f"publish={value}"):
        filtered_containers(engine(), {"publish": (value,)})


def test_null_is_no_filter_and_opposites_are_refused() -> None:
    assert parse_filters("null", frozenset()) == parse_filters('{"label": null}', frozenset({"label"})) == {}
    with pytest.raises(InvalidArgument, match="either true or false"):
        parse_boolean(("true", "0"), "dangling")


def test_networks_services_and_secrets() -> None:
    async def test(api: Api) -> None:
        async def names(path: str, key: str, value: str) -> list[str]:
            found = await api.get(f"{path}?filters={quote(json.dumps({key: [value]}))}")
            return sorted(each.get("Spec", each)["Name"] for each in found)

        for name, driver in (("used", "overlay"), ("idle", "overlay"), ("local", "bridge")):
            reply = await api.call("POST", "/networks/create", {"Name": name, "Driver": driver})
        await create(api, Labels={"a": "1"}, TaskTemplate=SPEC["TaskTemplate"] | {"Networks": [{"Target": "used"}]})
        await api.call("POST", "/secrets/create", {"Name": "Key", "Data": "eA=="})
        assert await names("/networks", "dangling", "true") == ["idle", "local"]
        assert {"bridge", "ingress", "used"} <= set(await names("/networks", "dangling", "false"))
        assert await names("/networks", "id", f"^.{reply.json['Id'][1:20]}") == ["local"]
        assert await names("/services", "label", "a=") == ["web"]
        assert await names("/services", "label", "a=2") == []
        assert await names("/secrets", "name", "kE") == ["Key"]

    run_api(test)


START = Event(
    kind="container", action="start", id="c0ffee", attributes={"name": "web.1.t", "image": "app:1"}, at_ns=1, index=0
)


@pytest.mark.parametrize(
    ("filters", "passes"),
    [
        ({"container": ("db", "web")}, True),
        ({"container": ("c0f",), "image": ("app",)}, True),
        ({"container": ("web",), "image": ("other",)}, False),
        ({"container": ("web",), "network": ("app",)}, False),
        ({"service": ("web",)}, True),
    ],
)
def test_an_event_must_pass_every_filter(filters, passes) -> None:
    assert _passes_filters(START, filters) == passes


def test_an_image_is_found_by_its_id_in_events() -> None:
    assert _passes_filters(replace(START, kind="image", id="sha256:1"), {"image": ("sha256:1",)})
