"""A new task gets visitors only after it has answered as well as an old one."""

from pathlib import Path

import pytest

from tests.sim.decisions.project import deploy, releases_of, service, site, watching

URL = "https://shop.localhost"


def labelled(spec, **labels):
    spec["deploy"]["labels"] |= {f"shoal.https.{key.replace('_', '-')}": value for key, value in labels.items()}
    return spec


def told(spec, *variables):
    return spec | {"environment": [*spec["environment"], *variables]}


def met(seen):
    """Return the releases that visitors have met; None stands for a moment without any."""
    return {release for _, releases in seen for release in releases or [None]}


@pytest.mark.parametrize(
    ("status", "replicas", "says", "seconds"),
    [
        (500, 1, "answers 500", 30),
        (0, 3, "gives no answer", 90),
        (503, 1, "answers 503", 90),
        (404, 2, "answers 404", 30),
    ],
)
def test_no_visitor_meets_a_release_whose_page_fails(swarm, status, replicas, says, seconds):
    deploy(swarm, web=site(1, deploy={"replicas": replicas}))
    with watching(swarm) as seen:
        printed = deploy(swarm, web=site(2, f"status:{status}", deploy={"replicas": replicas}), fails=True)
    assert met(seen) == {1}
    assert seconds < seen[-1][0] - seen[0][0] < seconds + 20
    assert f"gets no visitors, since {URL} {says}" in printed
    assert ("shoal.https.check" in printed) == (status == 404)
    assert ("stop-first" in printed) == (status == 0)
    assert releases_of(swarm, "web") == [1] * replicas


def test_a_hotfix_is_checked_too_even_across_a_change_of_leader(swarm):
    swarm.promote("h2", "h3")
    deploy(swarm, web=site(1))
    with watching(swarm) as seen:
        swarm.shoal("service update --detach --env-add RELEASE=2 --env-add FLAW=status:500 shop_web")
        swarm.pass_seconds(15)
        assert f"{URL} answers 500" in swarm.shoal("service ps --no-trunc shop_web")
        swarm.change_leader()
        swarm.until(lambda: releases_of(swarm, "web") == [1])
    assert met(seen) == {1}


def test_a_fix_that_overtakes_a_bad_release_does_not_let_it_through(swarm):
    deploy(swarm, web=site(1))
    with watching(swarm) as seen:
        swarm.shoal("service update --detach --env-add RELEASE=2 --env-add FLAW=status:500 shop_web")
        swarm.pass_seconds(10)
        swarm.shoal("service update --env-add RELEASE=3 --env-rm FLAW shop_web")
    assert met(seen) == {1, 3}


def test_a_bad_page_is_better_than_none(swarm):
    deploy(swarm, web=site(1, restart="no"))
    swarm.shoal("service update --detach --env-add RELEASE=2 --env-add FLAW=status:500 shop_web")
    swarm.pass_seconds(10)
    for host in swarm.hosts.values():
        for run in [run for run in host.engine.runs.values() if "RELEASE=1" in run.config.env]:
            host.engine.exit(run, 1)
    with watching(swarm) as seen:
        swarm.pass_seconds(3)
    assert 2 in met(seen)


@pytest.mark.parametrize(
    ("flaw", "variables", "labels"),
    [
        ("status:503", ["WARMS_UP_IN=90"], {}),
        ("status:500", ["WARMS_UP_IN=32"], {}),
        ("status:503", ["LISTENS_IN=570", "WARMS_UP_IN=640"], {}),
        ("status:0", ["WARMS_UP_IN=200"], {"shoal.update.progress-deadline": "5m"}),
    ],
)
def test_a_slow_start_passes_and_meets_no_visitor_meanwhile(swarm, flaw, variables, labels):
    deploy(swarm, web=site(1))
    web = told(site(2, flaw), *variables)
    web["deploy"]["labels"] |= labels
    with watching(swarm) as seen:
        deploy(swarm, web=web)
    switched_at = next(at for at, releases in seen if 2 in releases)
    assert switched_at - seen[0][0] > int(variables[-1].partition("=")[2])


@pytest.mark.parametrize("depends_on", [{}, {"web": {"condition": "service_healthy"}}])
def test_the_times_begin_once_the_other_services_work(swarm, depends_on):
    deploy(swarm, web=site(1))
    setup = service(2, "quit:700", restart="no", depends_on=depends_on, deploy={"mode": "replicated-job"})
    web = told(site(2, "status:500", healthcheck={"test": "true"}), "NEEDS=shop_setup")
    deploy(swarm, web=web, setup=setup)
    assert releases_of(swarm, "web") == [2]


def test_two_bad_services_do_not_wait_for_each_other(swarm):
    def release(number, flaw="", **keywords):
        api = site(number, flaw)
        api["deploy"]["labels"]["shoal.https"] = "api.localhost"
        return deploy(swarm, web=site(number, flaw), api=api, **keywords)

    release(1)
    with watching(swarm) as seen:
        release(2, "status:500", fails=True)
    assert (met(seen), seen[-1][0] - seen[0][0] < 60) == ({1}, True)


@pytest.mark.parametrize(
    ("before", "after", "labels"),
    [
        ("status:500", "status:500", {}),
        ("status:404", "status:403", {}),
        ("", "status:401", {}),
        ("", "status:403", {"allow": "192.0.2.0/24"}),
        ("", "status:500", {"maintenance": "true"}),
        ("", "status:500", {"check": "false"}),
    ],
)
def test_what_is_no_change_for_the_worse_passes(swarm, before, after, labels):
    deploy(swarm, web=site(1, before))
    assert "gets no visitors" not in deploy(swarm, web=labelled(site(2, after), **labels))
    assert releases_of(swarm, "web") == [2]


def test_a_task_gets_the_request_that_its_gateway_would_send(swarm):
    def release(number, address):
        web = labelled(site(number), strip_prefix="true", check="/up")
        web["deploy"]["labels"]["shoal.https"] = address
        deploy(swarm, web=web)

    release(1, "shop.localhost/api")
    assert swarm.world.probed == []
    release(2, "shop.localhost/api,new.localhost/api")
    assert {(each.host, each.path) for _, each in swarm.world.probed} == {("shop.localhost", "/up")}


def test_a_rollback_is_not_held_up(swarm):
    deploy(swarm, web=site(1, "status:404"))
    deploy(swarm, web=site(2))
    swarm.shoal("service rollback shop_web")
    assert releases_of(swarm, "web") == [1]


class TestBehindAProxy:
    @pytest.fixture(autouse=True)
    def _dockerfile(self, swarm):
        Path("Dockerfile").write_text("FROM busybox\nEXPOSE 9000\n")
        self.proxy_settings = {}

    def release(self, swarm, number, flaw="", variables=(), *, fails=False, depends_on=("app",), **settings):
        proxy = told(site(0, depends_on=list(depends_on), **self.proxy_settings), "PROXIES=shop_app")
        app = service(number, flaw, ["PORT=9000", "LISTENS_IN=0.1", *variables], restart="always", expose=[9000])
        return deploy(swarm, "--build=false", proxy=proxy, app=app | (settings or {"build": "."}), fails=fails)

    def test_a_failing_backend_never_gets_the_traffic(self, swarm):
        self.release(swarm, 1)
        started_before = len(swarm.world.witness.lines)
        assert f"gets no visitors, since {URL} answers 500" in self.release(swarm, 2, "status:500", fails=True)
        assert swarm.world.witness.lines[started_before:] == ["+shop_app.1", "-shop_app.1"]
        assert releases_of(swarm, "app") == [1]

    def test_a_backend_is_not_probed_in_the_release_that_reconfigures_its_proxy(self, swarm):
        self.proxy_settings = {"volumes": ["./proxy.conf:/proxy.conf:ro"]}
        for number in (1, 2):
            Path("proxy.conf").write_text(str(number))
            self.release(swarm, number)
        assert all(each.is_from_gateway for _, each in swarm.world.probed)
        assert "gets no visitors" in self.release(swarm, 3, "status:500", fails=True)

    def test_a_backend_is_probed_if_its_proxy_is_replaced_for_another_reason(self, swarm):
        self.release(swarm, 1)
        self.proxy_settings = {"hostname": "other"}
        self.release(swarm, 2)
        assert 2 in {release for release, each in swarm.world.probed if not each.is_from_gateway}

    @pytest.mark.parametrize(("hang_ups", "fails"), [(1, True), (99, False)])
    def test_a_backend_that_keeps_hanging_up_speaks_another_protocol(self, swarm, hang_ups, fails):
        self.release(swarm, 1)
        printed = self.release(swarm, 2, "status:0" if fails else "", [f"HANGS_UP={hang_ups}"], fails=fails)
        assert ("gets no visitors" in printed) == fails

    def test_a_refusal_is_left_to_the_check_of_the_route(self, swarm):
        self.release(swarm, 1)
        assert "gets no visitors" not in self.release(swarm, 2, "status:404", fails=True)

    def test_a_backend_that_speaks_no_http_gets_one_request(self, swarm):
        for number in (1, 2):
            self.release(swarm, number, variables=["NO_HTTP=9000"])
        assert [release for release, _ in swarm.world.probed] == [1]

    @pytest.mark.parametrize("settings", [{"image": "busybox"}, {"depends_on": ()}])
    def test_nothing_else_is_probed(self, swarm, settings):
        for number in (1, 2):
            self.release(swarm, number, **settings)
        assert swarm.world.probed == []
