"""A deployment is live only if the addresses that answered before it still do."""

from types import SimpleNamespace

import pytest

from tests.sim.decisions.project import DATA, DATABASE, deploy, outcomes, releases_of, service, site, write
from tests.sim.swarm.visitor import answer_of

URL = "https://shop.localhost"
# no old task is left to compare with, so only the leader's check can find a bad release
STOP_FIRST = {"update_config": {"order": "stop-first"}}


def status(swarm):
    return answer_of(swarm.world, swarm.hosts["h2"], "shop.localhost").status


def labelled(spec, **labels):
    spec["deploy"]["labels"] |= {f"shoal.https.{key}": value for key, value in labels.items()}
    return spec


def with_proxy(release, flaw="", listens_in=0.1, **settings):
    proxy = site(0)
    proxy["environment"].append("PROXIES=shop_app")
    app = service(release, flaw, ["PORT=9000", f"LISTENS_IN={listens_in}"], restart="always", **settings)
    return {"proxy": proxy, "app": app}


@pytest.mark.parametrize("flaw", ["status:500", "status:503", "status:0"])
@pytest.mark.parametrize("page_seconds", [0.01, 3])
def test_a_healthy_release_that_serves_errors_is_undone(swarm, flaw, page_seconds):
    swarm.world.page_seconds = page_seconds
    deploy(swarm, web=site(1, healthcheck={"test": "true"}))
    printed = deploy(swarm, web=site(2, flaw, deploy=STOP_FIRST, healthcheck={"test": "true"}), fails=True)
    assert f" s: {URL} " in printed.splitlines()[-1]
    assert f"Deployment 1 still serves {URL}" in printed
    assert (status(swarm), releases_of(swarm, "web")) == (200, [1])
    assert URL in swarm.shoal("status", fails=None)


def test_a_backend_that_never_listens_is_undone_although_its_proxy_is_unchanged(swarm):
    deploy(swarm, **with_proxy(1))
    assert f"{URL} answers 502" in deploy(swarm, **with_proxy(2, "deaf"), fails=True)
    assert (status(swarm), releases_of(swarm, "app")) == (200, [1])


@pytest.mark.parametrize(("seconds", "labels"), [(70, {}), (200, {"shoal.update.progress-deadline": "5m"})])
def test_a_slow_backend_is_awaited(swarm, seconds, labels):
    deploy(swarm, **with_proxy(1))
    printed = deploy(swarm, **with_proxy(2, listens_in=seconds, deploy={"labels": labels}))
    assert (status(swarm), "warning" in printed) == (200, False)


@pytest.mark.parametrize("flaw", ["status:302", "status:401", "status:429"])
def test_other_answers_are_no_failure(swarm, flaw):
    deploy(swarm, web=site(1))
    assert "warning" not in deploy(swarm, web=site(2, flaw))


def test_maintenance_is_no_failure_but_counts_as_an_answer(swarm):
    deploy(swarm, web=site(1))
    assert "warning" not in deploy(swarm, web=labelled(site(2), maintenance="true"))
    deploy(swarm, web=site(3, "status:500"), fails=True)


def test_only_a_change_for_the_worse_fails(swarm):
    assert f"warning: {URL} answers 500" in deploy(swarm, web=site(1, "status:500"))
    assert f"warning: {URL} answers 500" in deploy(swarm, web=site(2, "status:500"))
    assert "warning" not in deploy(swarm, web=site(3))


@pytest.mark.parametrize("before", ["", "status:302"])
@pytest.mark.parametrize("refusal", [400, 403, 404])
def test_a_release_that_takes_the_page_away_is_undone(swarm, before, refusal):
    deploy(swarm, web=site(1, before))
    verdict = deploy(swarm, web=site(2, f"status:{refusal}", deploy=STOP_FIRST), fails=True).splitlines()[-1]
    assert f"{URL} answers {refusal}" in verdict
    assert "shoal.https.check" in verdict
    assert releases_of(swarm, "web") == [1]


@pytest.mark.parametrize("before", ["status:401", "status:404"])
def test_an_address_that_gave_no_page_loses_none(swarm, before):
    deploy(swarm, web=site(1, before))
    assert "warning" not in deploy(swarm, web=site(2, "status:404"))


def test_a_page_is_removed_on_purpose_by_naming_another(swarm):
    deploy(swarm, web=site(1))
    web = labelled(site(2, "status:404"), check="/up")
    web["environment"].append("GOOD_PATH=/up")
    deploy(swarm, web=web)


@pytest.mark.parametrize(
    ("subnet", "refusal", "fails"),
    [("192.0.2.0/24", 403, False), ("192.0.2.0/24", 400, True), ("0.0.0.0/0", 403, True)],
)
def test_an_allow_list_explains_only_its_own_answer(swarm, subnet, refusal, fails):
    deploy(swarm, web=site(1))
    deploy(swarm, web=labelled(site(2, f"status:{refusal}"), allow=subnet), fails=fails)


def test_repeating_a_release_that_has_lost_the_page_fails_again(swarm):
    deploy(swarm, web=site(1, **DATA))
    for _ in range(3):
        assert "answers 404" in deploy(swarm, web=site(2, "status:404", **DATA), fails=True)
    deploy(swarm, web=site(3, **DATA))


@pytest.mark.parametrize("next_release", [2, 3])
@pytest.mark.parametrize("flaw", ["status:500", "status:400"])
def test_a_release_whose_check_could_not_finish_is_no_standard(swarm, flaw, next_release):
    def release(number, flaw="", **keywords):
        web = site(number, flaw, deploy={"placement": {"constraints": ["node.hostname==h2"]}, **STOP_FIRST})
        db = service(1, restart="always", deploy={"placement": {"constraints": ["node.hostname==h3"]}}, **DATA)
        return deploy(swarm, web=web, db=db, **keywords)

    release(1)
    swarm.world.loop.call_later(12, swarm.hosts["h3"].power_off, context=swarm.world.loop.neutral)
    assert "may be because the node of shop_db is down" in release(2, flaw, fails=True)
    swarm.switch_on(swarm.hosts["h3"])
    swarm.pass_seconds(60)
    assert f"{URL} answers" in release(next_release, flaw, fails=True).splitlines()[-1]
    release(4)
    assert "Nothing has changed" in release(4)


def test_a_label_chooses_the_path_or_ends_the_check(swarm):
    deploy(swarm, web=site(1))
    web = labelled(site(2, "status:500"), check="/up")
    web["environment"].append("GOOD_PATH=/up")
    deploy(swarm, web=web)
    assert f"{URL}/up answers 500" in deploy(swarm, web=labelled(site(3, "status:500"), check="/up"), fails=True)
    deploy(swarm, web=labelled(site(4, "status:500"), check="false"))
    assert "use a path such as /up" in deploy(swarm, web=labelled(site(5), check="up"), fails=True)


def test_a_service_without_replicas_gets_no_request(swarm):
    deploy(swarm, web=site(1, deploy={"replicas": 0}), worker=service(1))
    deploy(swarm, web=site(1, deploy={"replicas": 0}), worker=service(2))
    assert swarm.world.requested == []


def test_stack_deploy_fails_without_an_undo_and_its_rollback_is_live(swarm):
    deploy(swarm, web=site(1))
    write(web=site(2, "status:500"))
    assert f"{URL} answers 500" in swarm.shoal("stack deploy --wait --resolve-image never shop", fails=True)
    assert "is live again" in swarm.shoal("rollback")
    assert status(swarm) == 200


def test_a_rollback_to_errors_is_not_live(swarm):
    deploy(swarm, web=site(1, "status:500"))
    deploy(swarm, web=site(2))
    assert f"{URL} answers 500" in swarm.shoal("rollback", fails=True).splitlines()[-1]


def test_the_verdict_says_that_a_site_which_keeps_its_release_still_fails(swarm):
    deploy(swarm, web=site(1, **DATABASE))
    printed = deploy(swarm, web=site(2, "status:500", **DATABASE), fails=True)
    assert f"{URL} still answers 500; `shoal rollback --to 1 shop`" in printed
    for release in (2, 2, 3):
        printed = deploy(swarm, web=site(2, "status:500", **DATABASE), worker=service(release), fails=True)
        assert ("so nothing was undone" in printed, releases_of(swarm, "worker")) == (True, [release])
    swarm.shoal("rollback --to 1 shop")
    assert status(swarm) == 200


def test_a_new_leader_and_the_next_deployment_know_what_has_answered(swarm):
    swarm.promote("h2", "h3")
    deploy(swarm, web=site(1))
    deploy(swarm, "--timeout 15s", web=site(2, "status:500"), fails=True)
    swarm.change_leader()
    deploy(swarm, "--take-over", web=site(3, "status:500"), fails=True)
    assert (outcomes(swarm)[-1], releases_of(swarm, "web")) == ("undone", [1])


def test_a_broken_link_fails_no_release(swarm):
    def on(node, release):
        return with_proxy(release, deploy={"placement": {"constraints": [f"node.hostname=={node}"]}})

    swarm.watch_paths()
    pinned = {"placement": {"constraints": ["node.hostname==h2"]}}
    first, second = on("h3", 1), on("h4", 2)
    for services in (first, second):
        services["proxy"]["deploy"] |= pinned
    deploy(swarm, **first)
    swarm.break_pair("h2", "h4")
    assert "a link between nodes is broken" in deploy(swarm, **second)


def test_a_renamed_site_is_asked_once_it_has_the_route(swarm):
    deploy(swarm, web=site(1))
    assert f"{URL} answers 500" in deploy(swarm, "--prune", app=site(2, "status:500"), fails=True)
    assert (status(swarm), releases_of(swarm, "web")) == (200, [1])


@pytest.mark.parametrize(("is_new", "listens", "most_at_once"), [(True, True, 2), (False, True, 1), (True, False, 1)])
def test_a_port_of_the_image_lets_only_a_new_backend_start_first(swarm, monkeypatch, is_new, listens, most_at_once):
    def sources_of(_client, images):
        return {image: SimpleNamespace(exposed_ports=tuple(exposed)) for image in images}

    def release(number):
        variables = ["PORT=9000", "LISTENS_IN=3"] if listens else []
        deploy(swarm, "--build=false", app=service(number, "", variables, restart="always", build="."))

    exposed, counts = {"9000/tcp": {}} if is_new else {}, []
    monkeypatch.setattr("shoal.cli.deployments.release.sources_of", sources_of)
    release(1)
    exposed["9000/tcp"] = {}
    swarm.world.witness.started = lambda _run: counts.append(len(releases_of(swarm, "app")))
    release(2)
    release(3)
    assert counts == [most_at_once] * 2


def test_a_backend_may_leave_the_port_that_its_image_exposes(swarm, monkeypatch):
    monkeypatch.setattr("shoal.cli.deployments.release._image_ports", lambda *_: {"shop_app": (9000,)})
    for release, port in enumerate((9000, 9001, 9001)):
        deploy(swarm, "--timeout 40s", app=service(release, "", [f"PORT={port}"], restart="always"))
