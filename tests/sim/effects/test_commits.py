"""The files say what runs, and nothing from outside the commit changes production unasked."""

import pytest

from shoal.model.volumes.kinds import Sighting
from tests.sim.effects.company import SMALL, Company

pytestmark = pytest.mark.usefixtures("images")
CACHE = SMALL | {"command": "cache", "volumes": ["reports:/cache"]}


@pytest.fixture
def company(team, monkeypatch):
    return Company(team, monkeypatch)


def running(company):
    return {service["Spec"]["Name"].removeprefix("shop_") for service in company.team.swarm.get("/services")}


def add_cache(company):
    company.services["cache"] = CACHE
    company.push()
    company.team.fill("shop_reports")
    del company.services["cache"]


def test_a_renamed_worker_does_not_keep_running(company):
    company.services["mailer"] = company.services.pop("worker")
    company.push()
    assert running(company) == {"web", "mailer", "db"}


@pytest.mark.parametrize("command", ["deploy --prune=false", "stack deploy --wait"])
def test_what_was_left_over_or_made_by_hand_needs_the_flag(company, command):
    company.by_hand("service create --name shop_tool --label com.docker.stack.namespace=shop busybox")
    del company.services["worker"]
    company.commit({"Dockerfile": "release 2"})
    assert "left as they are" in company.script(command)
    assert "left as they are" not in company.push({"Dockerfile": "release 3"})
    assert running(company) == {"web", "worker", "db", "tool"}
    company.script("deploy --prune")
    assert running(company) == {"web", "db"}


def test_the_deployment_after_a_failed_one_removes_the_service(company):
    company.services["mailer"] = company.services.pop("worker") | {"environment": {"FLAW": "crash:1"}}
    company.push(fails=True)
    company.services["mailer"]["environment"] = {}
    company.push()
    assert running(company) == {"web", "mailer", "db"}


@pytest.mark.parametrize("new", [{}, {"mailer": SMALL}])
def test_a_service_goes_although_it_has_filled_a_cache(company, new):
    add_cache(company)
    company.services |= new
    company.push()
    assert "cache" not in running(company)


@pytest.mark.parametrize(
    "heir", [{"volumes": ["other:/elsewhere"]}, {"volumes": ["uploads:/cache"]}, {"command": "cache"}]
)
def test_data_does_not_stay_behind_if_a_new_service_may_need_it(company, heir):
    add_cache(company)
    company.project["volumes"]["other"] = {}
    company.services["store"] = SMALL | heir
    assert "the data of shop_cache" in company.push(fails=True)


def test_a_database_does_not_go_unasked(company):
    add_cache(company)
    for host in company.team.swarm.hosts.values():
        host.engine.volumes.stamps.databases["shop_reports"] = Sighting(database_file=b"app.sqlite")
    del company.services["db"]
    printed = company.push(fails=True)
    assert ("the data of shop_cache" in printed, "the data of shop_db" in printed) == (True, True)


@pytest.mark.parametrize("command", ["deploy", "rollback", "service rollback shop_worker"])
def test_a_volume_is_empty_only_until_the_moment_of_its_first_write(company, command):
    company.services["worker"]["volumes"].append("reports:/reports")
    company.push()
    company.services["worker"]["volumes"].pop()
    company.commit()
    company.script(f"{command} --dry-run")
    company.team.fill("shop_reports")
    assert "/reports no longer has" in company.script(command, fails=True)


@pytest.mark.parametrize("meant", ["0.0.0.0:2222:22", "127.0.0.1:2222:22", "203.0.113.7:2222:22"])
def test_a_port_beside_a_route_states_its_address(company, meant):
    company.services["worker"]["ports"] = ["2222:22"]
    assert "write 0.0.0.0:2222:22" in company.push(fails=True)
    company.services["worker"]["ports"] = [meant]
    company.push()


def test_a_live_port_and_a_stack_without_routes_need_no_address(company):
    company.web["ports"] = ["8080:80"]
    company.push()
    company.labels.clear()
    company.web["ports"] = ["8081:80"]
    company.commit()
    assert "opens to everybody" not in company.script("deploy --accept-losses")


def test_no_job_brings_back_what_was_rolled_back_until_a_service_changes(company):
    company.push({"Dockerfile": "release 2"})
    company.script("rollback")
    for text in ("A shop", "The shop"):
        assert "has rolled back in deployment 3" in company.push({"README": text}, fails=True)
    company.services["db"]["command"] = "postgres -c max_connections=200"
    company.push()
    company.services["db"]["command"] = "postgres -c max_connections=300"
    company.push()


@pytest.mark.parametrize("files", [{"Dockerfile": "release 1"}, {"settings.ini": "a=2"}])
def test_a_revert_or_a_corrected_config_follows_a_rollback(company, files):
    company.push({"Dockerfile": "release 2"})
    company.script("rollback")
    company.push(files)


@pytest.mark.parametrize("name", ["MAIL", "HOST"])
def test_only_the_shell_of_ci_overrides_a_stored_variable(company, monkeypatch, name):
    ann, run = company.ann, company.team.run
    (ann / ".env").write_text("HOST=live\nMAIL=smtp://${HOST}\nEDITOR=unused")
    run(ann, "env push --accept-losses")
    monkeypatch.setenv("EDITOR", "vi")
    monkeypatch.setenv("HOST", "live")
    run(ann, "deploy")
    monkeypatch.setenv(name, "for-tests")
    printed = run(ann, "deploy", fails=True)
    assert (f"this shell gives {name} another value" in printed, "for-tests" in printed) == (True, False)
    company.push()


def test_an_env_file_that_ci_has_left_empty_is_no_removal(company):
    company.web["environment"].pop("MAIL")
    company.web["env_file"] = ".env"
    company.files_of_ci[".env"] = "SMTP=mail-1\nPAYMENT=live"
    company.push()
    for text in ("\n", "SMTP=mail-1\nPAYMENT="):
        company.files_of_ci[".env"] = text
        assert "PAYMENT" in company.push(fails=True)


@pytest.mark.parametrize("text", ["MAIL=mail-1\nLEVEL=", "\n"])
def test_a_job_that_lacks_a_secret_does_not_fall_back_on_defaults(company, text):
    company.web["environment"]["MAIL"] = "${MAIL:-localhost}"
    company.files_of_ci[".env"] = "MAIL=mail-1\nLEVEL=warn"
    company.push()
    company.files_of_ci[".env"] = text
    assert "LEVEL" in company.push(fails=True)


@pytest.mark.parametrize("tags", [("16.3", "17.1"), ("16.3-alpine", "16.4"), ("9.5.1", "9.6.1"), ("latest", "16")])
def test_postgres_does_not_return_to_another_major_version_or_variant(company, tags):
    for tag in tags:
        company.services["db"]["image"] = f"postgres:{tag}"
        company.commit()
        company.script("deploy --accept-losses")
    assert "returns to an earlier image" in company.script("rollback", fails=True)
