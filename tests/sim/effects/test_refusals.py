"""What the same team's scripts must not get through, and how somebody who means it says so."""

import json

import pytest

from shoal.client.connection import Client, RemoteError
from shoal.model.route_steps import Maintenance
from shoal.model.volumes.kinds import Sighting
from tests.sim.effects.company import Company
from tests.sim.losses.team import git, write

pytestmark = pytest.mark.usefixtures("images")


@pytest.fixture
def company(team, monkeypatch):
    return Company(team, monkeypatch)


def labels_of(company, name="shop_web"):
    return company.team.swarm.get(f"/services/{name}")["Spec"]["Labels"]


def shows_maintenance(company):
    company.team.swarm.pass_seconds(3)
    (route,) = company.team.swarm.hosts["h1"].kernel.gateway.routes.values()
    return any(isinstance(step, Maintenance) for step in route.steps)


@pytest.mark.parametrize("key", ["key-1", "key-2"])
def test_ci_does_not_bring_back_a_key_that_was_rotated_by_hand(company, key):
    company.by_hand("secret update shop_key -", "key-2")
    company.by_hand("secret update shop_key -", "key-3")
    company.files_of_ci["key"] = key
    assert "secret shop_key, which returns to an earlier value" in company.push(fails=True)


def test_a_hotfix_does_not_go_with_a_scaling(company):
    company.by_hand("service update --replicas 2 --env-add TIMEOUT=5 shop_web")
    assert "has changed by hand in shop_web" in company.push(fails=True)


def test_an_image_that_was_set_by_hand_is_a_hotfix(company, images):
    images.build("hotfix", "hotfix 1", by_hand=True)
    company.by_hand("service update --image hotfix shop_web")
    assert "has changed by hand in shop_web" in company.push({"Dockerfile": "release 2"}, fails=True)


def test_a_retried_job_does_not_undo_the_rollback_of_a_service(company):
    company.web["environment"]["FEATURE"] = "on"
    company.push({"Dockerfile": "release 2"})
    company.by_hand("service rollback shop_web")
    assert "has changed by hand in shop_web" in company.script("deploy", fails=True)


def test_a_database_does_not_return_to_a_tag_that_has_moved_meanwhile(company, images):
    for tag, content in (("postgres:15", "15.1"), ("postgres:17", "17.1"), ("postgres:15", "15.2")):
        images.build(tag, content, by_hand=True)
        company.services["db"]["image"] = tag
        printed = company.push(fails=content == "15.2")
    assert "shop_db returns to an earlier image" in printed


def test_a_database_with_its_own_dockerfile_does_not_go_back(company):
    del company.services["db"]["image"]
    company.services["db"] |= {"build": ".", "volumes": ["data:/rows"]}
    for host in company.team.swarm.hosts.values():
        host.engine.volumes.stamps.databases["shop_data"] = Sighting(server_directory=b".")
    company.push()
    company.push({"Dockerfile": "release 2"})
    assert "--leave-out shop_db" in company.script("rollback", fails=True)
    assert "shop_db returns to an earlier image" in company.script("service rollback shop_db", fails=True)
    git(company.ann, "revert", "--no-edit", "HEAD")
    assert "shop_db returns to an earlier image" in company.script("stack deploy", fails=True)
    company.script("service rollback --accept-losses shop_db")


@pytest.mark.parametrize(
    ("port", "meant"),
    [("5432:5432", "0.0.0.0:5432:5432"), ({"target": 5432}, {"target": 5432, "host_ip": "0.0.0.0"})],
)
def test_a_database_becomes_public_only_in_so_many_words(company, port, meant):
    company.services["db"]["ports"] = [port]
    assert "makes PostgreSQL public" in company.push(fails=True)
    company.services["db"]["ports"] = [meant]
    company.push()
    company.services["store"] = company.services.pop("db") | {"ports": [port]}
    company.push()
    company.services["store"]["ports"] = []
    company.push()
    assert "makes PostgreSQL public" in company.script("rollback", fails=True)


@pytest.mark.parametrize(
    "settings",
    [
        {"environment": ["STOPS_IN=0.1", "PASSWORD=${PASSWORD}"]},
        {"command": "run --password $PASSWORD"},
        {"labels": {"a": "${OTHER:-${PASSWORD}}"}},
    ],
)
def test_an_unset_variable_is_refused_until_it_is_blank_in_production(company, settings):
    company.services["worker"] |= settings
    assert "PASSWORD is not set, and would be blank" in company.push(fails=True)
    company.script("deploy --accept-losses")
    company.services["db"]["command"] = "postgres $PASSWORD"
    company.push({"Dockerfile": "release 2"})


def test_a_default_that_a_commit_removes_was_no_blank(company):
    company.web["environment"]["LEVEL"] = "${LEVEL}"
    assert "LEVEL is not set" in company.push(fails=True)


def test_a_blank_that_another_client_has_deployed_passes(company):
    company.by_hand("service update --env-add OPTIONS= shop_worker")
    company.services["worker"]["environment"]["OPTIONS"] = "${OPTIONS}"
    company.push()


def test_a_dollar_sign_does_not_cut_a_password_short(company):
    company.files_of_ci[".env"] = "MAIL=mail-1\nPASSWORD=ab$cdefgh"
    company.push()
    company.project["secrets"]["password"] = {"environment": "PASSWORD"}
    company.web["secrets"].append("password")
    printed = company.push(fails=True)
    assert ("the value of PASSWORD lacks a part" in printed, "cdefgh" in printed) == (True, False)
    company.script("deploy --accept-losses")
    assert "cdefgh" not in json.dumps(company.team.swarm.get("/shoal/stacks/shop/release"))


def test_an_ignored_override_must_be_named_once(company):
    run, ann = company.team.run, company.ann
    write(ann, {"compose.override.yaml": "services: {worker: {environment: [DEBUG=1]}}"})
    assert "compose.override.yaml is merged, although git ignores it" in run(ann, "deploy", fails=True)
    run(ann, "deploy -c compose.yaml -c compose.override.yaml")
    run(ann, "deploy")


def test_a_committed_override_is_merged(company):
    company.push({".gitignore": "key\n.env", "compose.override.yaml": "services: {worker: {environment: [A=1]}}"})


def test_a_command_before_the_release_needs_no_consent(company):
    company.services["db"]["volumes"] = []
    company.push(fails=True)
    company.script("stack run --detach worker true")


def test_only_a_person_ends_a_maintenance_page_that_a_person_has_set(company):
    company.by_hand("service update --https-maintenance true shop_web")
    for release in "23":
        company.push({"Dockerfile": f"release {release}"})
        assert shows_maintenance(company)
    company.script("rollback --to 1")
    assert shows_maintenance(company)
    company.push({"Dockerfile": "release 4"})
    company.by_hand("service update --https-maintenance false shop_web")
    company.script("rollback")
    assert not shows_maintenance(company)


def test_a_renamed_site_does_not_end_the_maintenance(company):
    company.by_hand("service update --https-maintenance true shop_web")
    company.services["site"] = company.services.pop("web")
    assert "would lose the maintenance page" in company.push(fails=True)


def test_a_second_rollback_names_its_target(company):
    company.push({"Dockerfile": "release 2"})
    company.script("rollback")
    assert "use --to" in company.script("rollback", fails=True)
    company.by_hand("service update --env-add HOTFIX=1 shop_web")
    assert "only those are undone" in company.script("rollback")
    assert "use --to" in company.script("rollback", fails=True)
    assert "Deployment 2 is live again" in company.script("rollback --to 2")


def test_a_rollback_does_not_end_a_backup(company):
    company.by_hand("secret create backups -", "RESTIC_REPOSITORY=/mnt/backups\nRESTIC_PASSWORD=p\n")
    company.services["db"]["deploy"]["labels"] = {"shoal.backup.repository": "backups"}
    company.push()
    assert "shop_data" in company.script("rollback", fails=True).partition("nothing was rolled back")[2]


def deploy_as_docker_does(company, labels):
    service = company.team.swarm.get("/services/shop_web")
    del service["Spec"]["TaskTemplate"]["Runtime"]
    spec = service["Spec"] | {"Labels": labels}
    Client().post("/services/shop_web/update", spec, {"version": service["Version"]["Index"]})


@pytest.mark.parametrize(("key", "value"), [("auth", "secret:users"), ("allow", "10.0.0.0/8")])
def test_no_client_deploys_a_guard_away_that_was_set_by_hand(company, key, value):
    of_file = labels_of(company)
    company.by_hand("secret create users -", "ann:long-enough\n")
    company.by_hand(f"service update --https-{key} {value} shop_web")
    company.by_hand("service update --label-add owner=ann shop_web")
    with pytest.raises(RemoteError, match="it was set by hand"):
        deploy_as_docker_does(company, of_file)
    company.script("stack deploy", fails=True)
    assert labels_of(company)[f"shoal.https.{key}"] == value
    # once a file has it, a file may end it
    deploy_as_docker_does(company, of_file | {f"shoal.https.{key}": value})
    deploy_as_docker_does(company, of_file)
    company.by_hand(f"service update --https-{key} {value} shop_web")
    company.script("deploy --accept-losses")
    assert f"shoal.https.{key}" not in labels_of(company)
