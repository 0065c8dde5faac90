"""A person is asked, and a script is refused."""

import base64

import pytest

from shoal.client.connection import Client
from tests.sim.effects.shop import SCENARIOS, Shop
from tests.sim.effects.witness import facts_of
from tests.sim.losses.team import is_quiet, write

COMMANDS = ["deploy", "stack deploy --wait"]


@pytest.fixture
def shop(team):
    return Shop(team, "deploy")


@pytest.fixture
def answering(shop, monkeypatch):
    """Run a command on a terminal."""

    def run(folder, line, answers, *, fails=False):
        monkeypatch.chdir(folder)
        with monkeypatch.context() as patches:
            patches.setattr("shoal.cli.deployments.effects.consent.is_on_terminal", lambda: True)
            return shop.swarm.shoal(line, answers, fails=fails)

    return run


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("name", ["a lost route", "a missing .env"])
def test_only_a_yes_lets_a_harmful_deployment_write(shop, answering, command, name):
    clone, line = SCENARIOS[name].prepare(shop), f"{command} --resolve-image never"
    before = facts_of(shop.swarm)
    for answer in ("", "\n", "no\n"):
        assert "nothing was deployed" in answering(clone, line, answer, fails=True)
    assert (facts_of(shop.swarm), len(shop.swarm.get("/shoal/stacks/shop/deployments"))) == (before, 1)
    assert answering(clone, line, "y\n").count("[y/N]") == 1
    assert facts_of(shop.swarm) != before


@pytest.mark.parametrize(
    ("name", "flag", "ci"),
    [("a committed variable", "", ""), ("a lost route", "--accept-losses", ""), ("a lost route", "", "true")],
)
def test_nobody_is_asked(shop, answering, monkeypatch, name, flag, ci):
    clone = SCENARIOS[name].prepare(shop)
    monkeypatch.setenv("CI", ci)
    assert "[y/N]" not in answering(clone, f"deploy --resolve-image never {flag}", "", fails=bool(ci))


def test_jobs_of_ci_may_bring_new_values_but_not_one_that_ann_has_replaced(shop, monkeypatch):
    def job(name, *, fails=False, **variables):
        write(clone := shop.team.clone(name, "--depth=1"), {"key": "hunter-1", ".env": f"MAIL=hunter-{name}"})
        with monkeypatch.context() as patches:
            for variable, value in {"CI": "true", **variables}.items():
                patches.setenv(variable, value)
            return shop.deploy(clone, fails=fails)

    assert is_quiet(job("ci1", MAIL="hunter-old"))
    assert is_quiet(job("ci2"))
    assert is_quiet(job("ci3", MAIL="hunter-old"))
    write(shop.ann, {".env": "MAIL=hunter-new"})
    shop.deploy(shop.ann, "deploy --accept-losses")
    assert "MAIL, which returns to an earlier value (ann@" in job("ci4", fails=True, MAIL="hunter-old")


def test_a_new_key_may_be_deployed_again_after_its_release_was_undone(shop):
    write(shop.ann, {"key": "hunter-2"})
    shop.project["services"]["worker"] = {"image": "busybox"}
    shop.with_variables(FLAW="crash:0.3")
    shop.team.deploy(shop.ann, fails=True)
    assert "Its undo: worker: removed" in shop.run(shop.ann, "stack history")
    shop.with_variables(FLAW="")
    assert is_quiet(shop.deploy(shop.ann))


@pytest.mark.parametrize("way_back", ["rollback", "rollback --to 1"])
def test_a_rollback_keeps_a_secret_that_was_rotated_by_hand(shop, way_back):
    shop.deploy(shop.with_variables(RELEASE="2"))
    SCENARIOS["a key that was rotated by hand"].prepare(shop)
    printed = shop.run(shop.ann, way_back)
    assert (is_quiet(printed), "keeps the present data of secret shop_payment_key" in printed) == (True, True)
    facts = {fact.word: value for fact, value in facts_of(shop.swarm).items()}
    assert (facts["payment_key"], "RELEASE" in facts) == (b"hunter-2", False)


@pytest.mark.parametrize(
    ("flag", "answers", "is_kept"), [("", "n\n", True), ("--leave-out db", "", True), ("", "y\n", False)]
)
def test_a_person_may_leave_a_database_out_of_a_rollback(shop, answering, flag, answers, is_kept):
    shop.with_variables(RELEASE="2")
    shop.deploy(shop.edit("db", image="busybox:9"))
    shop.swarm.journal.clear()
    printed = answering(shop.ann, f"rollback {flag}", answers)
    assert ("+shop_web.1" in shop.swarm.journal, "+shop_db.1" in shop.swarm.journal) == (True, not is_kept)
    assert ("without db" in printed) == is_kept


@pytest.mark.parametrize(("flag", "answers"), [("", "n\n"), ("--leave-out payment_key", "")])
def test_a_person_may_keep_a_key_that_a_deployment_has_rotated(shop, answering, flag, answers):
    write(shop.ann, {"key": "hunter-2"})
    shop.with_variables(RELEASE="2")
    shop.deploy(shop.ann)
    answering(shop.ann, f"rollback {flag}", answers)
    facts = {fact.word: value for fact, value in facts_of(shop.swarm).items()}
    assert (facts["payment_key"], "RELEASE" in facts) == (b"hunter-2", False)


def test_a_rollback_that_leaves_everything_out_fails(shop, answering):
    shop.deploy(shop.edit("db", image="busybox:9"))
    assert "nothing was rolled back" in answering(shop.ann, "rollback", "\n", fails=True)


def test_a_script_does_not_roll_a_login_away(shop):
    shop.deploy(shop.with_variables(RELEASE="2"))
    SCENARIOS["a login that was set by hand"].prepare(shop)
    assert "would lose the login" in shop.run(shop.ann, "rollback", fails=True)
    shop.run(shop.ann, "rollback --accept-losses")


def test_ci_does_not_bring_back_a_key_that_ci_has_replaced(shop, monkeypatch):
    monkeypatch.setenv("CI", "true")
    for number, is_harmless in ((2, True), (3, True), (2, False)):
        write(shop.ann, {"key": f"hunter-{number}"})
        assert is_quiet(shop.deploy(shop.ann, fails=not is_harmless)) == is_harmless


def test_a_misspelt_service_stops_a_rollback(shop):
    shop.deploy(shop.with_variables(RELEASE="2"))
    assert "the rollback changes shop_web" in shop.run(shop.ann, "rollback --leave-out wbe", fails=True)


def test_a_release_keeps_its_number(shop):
    shop.deploy(shop.with_variables(RELEASE="2"))
    assert "to deployment 1 (commit" in (printed := shop.run(shop.ann, "rollback"))
    assert ('"Begin", deployed ' in printed, "Deployment 1 is live again" in printed) == (True, True)
    assert "Deployment 1 still serves" in shop.team.deploy(shop.with_variables(FLAW="crash:0.3"), fails=True)
    shop.deploy(shop.with_variables(FLAW=""))
    assert "Deployment 1 is live again" in shop.run(shop.ann, "rollback")


@pytest.mark.parametrize("command", COMMANDS)
def test_a_folder_that_has_never_existed_is_no_loss(team, monkeypatch, command):
    shop = Shop(team, command)
    shop.edit("web", volumes=["./certs:/etc/letsencrypt:ro"])
    shop.deploy(shop.ann)
    assert is_quiet(shop.deploy(shop.ann))
    # certbot has created it on a node meanwhile
    monkeypatch.setattr("shoal.cli.stacks.project_files.deliveries.missing_on_nodes", lambda *_: set())
    assert "production" not in shop.deploy(shop.ann, "stack plan", fails=None)


def test_staging_is_told_that_it_would_overwrite_a_secret_of_production(shop):
    shop.project["secrets"]["payment_key"]["name"] = "shop_payment_key"
    write(shop.bob, {"key": "hunter-test"})
    printed = shop.team.run(shop.edit("web", deploy={}), "stack plan --resolve-image never staging", fails=True)
    assert "secret shop_payment_key, which changes (it belongs to another stack)" in printed


def test_a_client_without_a_plan_gets_the_warnings_of_the_manager(shop):
    def update(name, change):
        service = shop.swarm.get(f"/services/{name}")
        spec = service["Spec"]
        del spec["TaskTemplate"]["Runtime"]
        change(spec)
        return Client().post(f"/services/{name}/update", spec, {"version": service["Version"]["Index"]})["Warnings"]

    assert (
        "https://shop.localhost"
        in update(
            "shop_web", lambda spec: spec["Labels"].pop("shoal.https") and spec["Labels"].pop("shoal.https.port")
        )[0]
    )
    assert "/rows" in update("shop_db", lambda spec: spec["TaskTemplate"]["ContainerSpec"].pop("Mounts"))[0]


@pytest.mark.parametrize("sends_secret", [False, True])
def test_an_update_through_the_api_warns_if_it_brings_withdrawn_data_back(shop, sends_secret):
    write(shop.ann, {"key": "hunter-2"})
    shop.deploy(shop.ann)
    shop.run(shop.ann, "rollback --accept-losses")
    if sends_secret:
        secret = shop.swarm.get("/secrets/shop_payment_key")
        data = {"Data": base64.b64encode(b"hunter-2").decode()}
        Client().post(f"/secrets/{secret['ID']}/update", secret["Spec"] | data, {"version": secret["Version"]["Index"]})
    service = shop.swarm.get("/services/shop_web")
    del service["Spec"]["TaskTemplate"]["Runtime"]
    service["Spec"]["TaskTemplate"]["ForceUpdate"] = 1
    answer = Client().post("/services/shop_web/update", service["Spec"], {"version": service["Version"]["Index"]})
    assert "secret shop_payment_key again" in " ".join(answer["Warnings"])


def test_the_dry_run_that_the_dashboard_shows_warns_of_a_rollback(shop):
    write(shop.ann, {"key": "hunter-2"})
    shop.deploy(shop.ann)
    before = facts_of(shop.swarm)
    said = shop.swarm.shoal("stack rollback --detach --to=1 shop --dry-run --accept-losses")
    assert "\nwarning: production would lose the live value of secret shop_payment_key" in said
    assert facts_of(shop.swarm) == before
