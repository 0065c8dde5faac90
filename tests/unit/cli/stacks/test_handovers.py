"""One deployment can hand a port or a route from one service to another, in whatever order the file has them."""

import json

import pytest

from shoal.core.settings.service import HTTPS_TRAEFIK


def deploy(swarm, claims):
    def service(claim):
        if isinstance(claim, int):
            return {"image": "good", "ports": [f"{claim}:80"]}
        labels = {"shoal.https": f"{claim}.localhost", "shoal.https.port": "80"} if claim else {}
        return {"image": "good", "deploy": {"labels": labels}}

    text = json.dumps({"services": dict(zip("abc", map(service, claims), strict=True))})
    done = swarm.stack("deploy", text, "--resolve-image", "never", "--accept-losses")
    swarm.settle()
    return done


def claims_of(swarm):
    def claim(service):
        ports = [port.published_port for port in service.endpoint.ports if port.published_port]
        return service.spec.labels.get("shoal.https", "").removesuffix(".localhost") or next(iter(ports), None)

    return tuple(claim(swarm.view.service_named(f"shop_{name}")) for name in "abc")


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ((None, "x", None), ("x", None, None)),
        ((None, 81, 82), (81, 82, None)),
        ((None, None, 80), ("x", None, 8080)),
        ((None, "x", None), (443, None, None)),
        ((None, "x", 81), ("y", "x", 81)),
    ],
)
def test_a_service_gets_what_another_gives_up(swarm, before, after):
    deploy(swarm, before)
    done = deploy(swarm, after)
    assert (done.code, claims_of(swarm)) == (0, after), done.err


@pytest.mark.parametrize(("one", "other"), [("x", "y"), (81, 82)])
def test_a_swap_is_refused_as_a_whole(swarm, one, other):
    deploy(swarm, (one, other, None))
    done = deploy(swarm, (other, one, 90))
    assert (done.code, "nothing was deployed" in done.err, claims_of(swarm)) == (1, True, (one, other, None))


def test_a_route_may_borrow_the_middleware_of_a_later_service(swarm):
    def site(name, **labels):
        own = {"enable": "true", f"http.routers.{name}.rule": f"Host(`{name}.localhost`)"}
        own |= {f"http.services.{name}.loadbalancer.server.port": "80", **labels}
        marked = {f"traefik.{key}": value for key, value in own.items()} | {HTTPS_TRAEFIK.label: "true"}
        return {"image": "good", "deploy": {"labels": marked}}

    borrower = site("a", **{"http.routers.a.middlewares": "office"})
    definer = site("b", **{"http.middlewares.office.ipallowlist.sourcerange": "10.0.0.0/8"})
    done = swarm.stack("deploy", json.dumps({"services": {"a": borrower, "b": definer}}), "--resolve-image", "never")
    assert (done.code, "refuse everybody" in done.err) == (0, False), done.err
    assert sorted(swarm.view.routed_hosts()) == ["a.localhost", "b.localhost"]
