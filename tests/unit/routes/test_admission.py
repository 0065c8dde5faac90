"""What a swarm refuses of routes, their secrets and its settings."""

from __future__ import annotations

import asyncio
import time

import pytest

from shoal.ca.web_certificates import create_authority, issue, key_text, new_key
from shoal.core.networks.kinds import PREDEFINED_BY_NAME
from shoal.core.routes.admission import route_warnings, taken_routes
from shoal.core.routes.labels import routing_of
from shoal.core.settings.service import SERVICE
from shoal.errors import InvalidArgument
from shoal.manager.control.requests import Control
from shoal.manager.control.service_plans import ServiceUpdate
from shoal.model.actions import Create, Replace
from shoal.model.base import replace
from shoal.model.objects import Secret, Service
from shoal.model.specs import EndpointSpec, NetworkAttachmentConfig, PortConfig, SecretSpec, ServiceSpec
from shoal.store.store import Store
from tests.doubles.consensus import slow_down
from tests.doubles.releasing import ReleasingSwarm, labelled
from tests.doubles.swarm import job_spec, service_spec
from tests.unit.manager.test_control import refused
from tests.unit.manager.test_control import run as run_on_a_manager

AUTHORITY = create_authority("s", time.time_ns())
BUNDLE = issue(AUTHORITY, "*.a.test", time.time_ns())
FOR_TRAEFIK = {"traefik.enable": "true", "traefik.http.routers.web.rule": "Host(`a.test`)"}


def routed(name: str, address: str, **labels: str) -> ServiceSpec:
    return replace(
        service_spec(name),
        labels={"shoal.https": address} | {f"shoal.https.{key}": value for key, value in labels.items()},
    )


def publishing(port: int, mode: str = "ingress", protocol: str = "tcp", name: str = "proxy") -> ServiceSpec:
    published = PortConfig(protocol=protocol, target_port=80, published_port=port, publish_mode=mode)
    return replace(service_spec(name), endpoint_spec=EndpointSpec(ports=(published,)))


def run(test) -> None:
    async def with_report(store: Store, control: Control) -> None:
        await store.update(lambda view: [Replace(object=replace(each, volumes=())) for each in view.nodes()])
        await test(store, control)

    run_on_a_manager(with_report)


def add_secret(swarm: ReleasingSwarm, name: str, data: str) -> None:
    swarm.apply(Create(object=Secret(id=name, spec=SecretSpec(name=name, data=data.encode()))))


@pytest.mark.parametrize(
    ("first", "second", "said"),
    [
        (routed("a", "a.test/x"), routed("b", "A.test/x/"), "a.test/x is already a route of service a"),
        (routed("a", "a.test", certificate="acme"), routed("b", "a.test/x", certificate="internal"), "one certificate"),
        (publishing(443, "host"), routed("b", "a.test"), "service proxy publishes 443"),
        (routed("a", "a.test"), publishing(80), "port 80 is used by the routes"),
        (service_spec("a"), replace(publishing(80), labels={"shoal.https": "a"}), "service proxy publishes 80"),
        (service_spec("a"), replace(job_spec(1), labels={"shoal.https": "a"}), "a job answers no requests"),
        (service_spec("a"), routed("b", "*.example.com"), "set shoal.https.certificate=secret:NAME"),
        (service_spec("a"), routed("b", "a", auth="secret:none"), "there is no secret none"),
    ],
)
def test_clashes_are_refused(first: ServiceSpec, second: ServiceSpec, said: str) -> None:
    swarm = ReleasingSwarm()
    if "secret" not in said or "NAME" in said:
        assert [said in each.text for each in taken_routes(swarm.view, [first, second], ())] == [True]
    swarm.launch(first)
    with pytest.raises(InvalidArgument, match=said):
        swarm.launch(second)


def test_what_does_not_clash() -> None:
    swarm = ReleasingSwarm()
    for spec in (
        routed("a", "a.test", certificate="internal"),
        routed("b", "a.test/x"),
        publishing(443, protocol="udp"),
    ):
        swarm.launch(spec)
    swarm.send("s-a", labelled(x="y"))
    assert not list(taken_routes(swarm.view, [routed("c", "a.test")], ["a"]))
    (remark,) = taken_routes(swarm.view, [routed("c", "a.test")], [])
    assert (remark.topic, remark.detail) == ("label", "shoal.https")


def test_tasks_on_the_hosts_network_have_no_routes() -> None:
    spec = service_spec("a", networks=(NetworkAttachmentConfig(target=PREDEFINED_BY_NAME["host"].id),))
    with pytest.raises(InvalidArgument, match="on the network host"):
        ReleasingSwarm().launch(replace(spec, labels={"shoal.https": "a"}))


def test_a_rollback_takes_no_route_from_another_service() -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(routed("a", "a.test"))
    swarm.send(id_, labelled(**{"shoal.https": "b.test"}))
    swarm.launch(routed("b", "a.test"))
    with pytest.raises(InvalidArgument, match=r"can't be rolled back.*already a route"):
        swarm.go_back(id_)


def test_a_node_without_haproxy_is_named() -> None:
    swarm = ReleasingSwarm()
    assert "node n1: install the package haproxy" in route_warnings(swarm.view, routed("a", "a"))[0]
    assert not route_warnings(swarm.view, service_spec())


@pytest.mark.parametrize(
    ("data", "said"),
    [
        ("", "no certificate in PEM format"),
        (AUTHORITY.certificate, "no private key"),
        (AUTHORITY.certificate + key_text(new_key()), "belongs to none of its certificates"),
        (AUTHORITY.certificate + AUTHORITY.key, "is for no name, not for b.a.test"),
        (issue(AUTHORITY, "a.test", time.time_ns()), "is for a.test, not for b.a.test"),
        (BUNDLE + AUTHORITY.certificate * 30, "longer than"),
    ],
    ids=range(6),
)
def test_unusable_certificates_are_refused(data: str, said: str) -> None:
    swarm = ReleasingSwarm()
    add_secret(swarm, "tls", data)
    with pytest.raises(InvalidArgument, match=f"shoal.https.certificate: secret tls: .*{said}"):
        swarm.launch(routed("a", "b.a.test", certificate="secret:tls"))


def test_a_stack_prefers_its_own_secret_however_its_file_is_laid_out() -> None:
    swarm = ReleasingSwarm()
    add_secret(swarm, "tls", "")
    add_secret(swarm, "shop_tls", f"subject=x\n{AUTHORITY.certificate}\n{BUNDLE}".replace("\n", "\r\n"))
    spec = routed("a", "b.a.test", certificate="secret:tls")
    swarm.launch(replace(spec, labels=spec.labels | {"com.docker.stack.namespace": "shop"}))


def test_two_requests_at_once_get_one_route() -> None:
    async def test(store: Store, control: Control) -> None:
        slow_down(store)
        specs = (routed("a", "a.test"), routed("b", "a.test"), publishing(80))
        await asyncio.gather(*map(control.create_service, specs), return_exceptions=True)
        assert [each.spec.name for each in store.view.all(Service)] == ["a"]

    run(test)


def test_a_secret_of_a_route_stays_usable() -> None:
    async def test(store: Store, control: Control) -> None:
        spec = SecretSpec(name="users", data=b"ann:x")
        id_ = await control.payloads.create(spec)
        await control.create_service(routed("a", "a.test", auth="secret:users"))
        version = store.view.get(Secret, id_).meta.version
        await refused(
            InvalidArgument, "line 1 is not", control.payloads.update(Secret, id_, version, replace(spec, data=b"x"))
        )
        await refused(InvalidArgument, "in use by the label shoal.https.auth", control.payloads.remove(Secret, id_))
        await refused(InvalidArgument, "service a depends on it", control.networks.remove("ingress"))

    run(test)


def test_one_setting_turns_traefiks_labels_into_routes_and_back() -> None:
    async def test(store: Store, control: Control) -> None:
        async def switch(value: str) -> None:
            cluster = store.view.cluster()
            await control.update_cluster(
                cluster.meta.version, replace(cluster.spec, labels={"shoal.traefik-labels": value})
            )

        async def send(name: str, labels: dict[str, str]) -> None:
            service = store.view.service_named(name)
            await control.update_service(
                name, ServiceUpdate(version=service.meta.version, spec=replace(service.spec, labels=labels))
            )

        guarded = FOR_TRAEFIK | {"traefik.http.routers.web.middlewares": "login"}
        for name, labels in (("web", FOR_TRAEFIK), ("admin", guarded)):
            await control.create_service(replace(service_spec(name), labels=labels))
        await refused(
            InvalidArgument, "service admin: service label traefik.http.routers.web.middlewares", switch("true")
        )
        assert not list(store.view.routed_hosts())
        await send("admin", guarded | {"shoal.https.traefik": "false"})
        await switch("true")
        assert [each.spec.name for each in store.view.services_of_host("a.test")] == ["web"]
        # a stack that is deployed again doesn't have the mark
        revision = store.view.service_named("web").spec_version
        await send("web", FOR_TRAEFIK)
        assert store.view.service_named("web").spec_version == revision
        await refused(InvalidArgument, "middleware login", send("web", guarded))
        await switch("false")
        assert store.view.service_named("web").spec.labels == FOR_TRAEFIK

    run(test)


def for_traefik(name: str, labels: dict[str, str]) -> ServiceSpec:
    rule = {"traefik.http.routers.web.rule": f"Host(`{name}.test`)"}
    return replace(service_spec(name), labels=FOR_TRAEFIK | rule | labels)


@pytest.mark.parametrize(
    ("public", "private"),
    [
        ({"traefik.constraint-label": "public"}, {"traefik.constraint-label": "internal"}),
        ({"traefik.tags": "public"}, {}),
        ({"traefik.docker.network": "public"}, {"traefik.swarm.network": "internal"}),
    ],
)
def test_services_of_another_traefik_need_a_choice(public: dict[str, str], private: dict[str, str]) -> None:
    async def test(store: Store, control: Control) -> None:
        async def switch() -> None:
            cluster = store.view.cluster()
            spec = replace(cluster.spec, labels={"shoal.traefik-labels": "true"})
            await control.update_cluster(cluster.meta.version, spec)

        async def send(name: str, labels: dict[str, str]) -> None:
            version = store.view.service_named(name).meta.version
            await control.update_service(name, ServiceUpdate(version=version, spec=for_traefik(name, labels)))

        (label,) = public
        await control.create_service(for_traefik("shop", public))
        await control.create_service(for_traefik("books", private))
        await refused(InvalidArgument, label, switch())
        await send("books", private | {"shoal.https.traefik": "false"})
        await switch()
        await control.create_service(for_traefik("blog", public))
        # as from a stack file that lacks the choice
        await refused(InvalidArgument, label, send("books", private))
        assert [label in each.text for each in taken_routes(store.view, [for_traefik("wiki", private)], ())] == [True]
        assert sorted(store.view.routed_hosts()) == ["blog.test", "shop.test"]
        await send("books", private | {"shoal.https.traefik": "true"})
        await send("shop", public)

    run(test)


def test_a_plain_router_without_a_guard_gets_a_warning() -> None:
    view, marked = ReleasingSwarm().view, {"shoal.https.traefik": "true"}
    plain = marked | {"traefik.http.routers.web.entrypoints": "web"}
    for labels, is_warned in ((plain, True), (marked, False), (plain | {"shoal.https.allow": "10.0.0.0/8"}, False)):
        assert ("books.test has only" in str(route_warnings(view, for_traefik("books", labels)))) == is_warned


@pytest.mark.parametrize("word", ["none", "None/api", "false", "none, off"])
def test_none_is_no_route(word: str) -> None:
    swarm = ReleasingSwarm()
    swarm.launch(routed("books", word, port="8000"))
    swarm.launch(publishing(80))
    assert not list(swarm.view.routed_hosts())


def test_the_documented_defaults_may_be_spelled_out() -> None:
    swarm = ReleasingSwarm()
    labels = {label: each.default for label, each in SERVICE.items() if ".https" in label and each.default} | {
        "shoal.https": "a.test,none"
    }
    swarm.launch(replace(service_spec("web"), labels=labels))
    assert routing_of(swarm.view.service_named("web").spec.labels) == routing_of({"shoal.https": "a.test"})
