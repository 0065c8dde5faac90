"""What a team with CI does in a year. A refusal of any of it would stop their jobs for nothing."""

from collections.abc import Callable

import pytest

from tests.sim.effects.company import QUICK, ROUTE, SERVES, Company
from tests.sim.losses.team import commit, git

pytestmark = pytest.mark.usefixtures("images")

ORDINARY: list[Callable[[Company], object]] = []


def ordinary(act):
    ORDINARY.append(act)
    return act


@ordinary
def new_code(company):
    company.push({"Dockerfile": "release 2"})


@ordinary
def a_job_runs_twice(company):
    company.push({"Dockerfile": "release 2"})
    company.script("deploy")


@ordinary
def a_committed_variable_comes_changes_and_goes(company):
    for value in ("1", "2", "1"):
        company.web["environment"]["WORKERS"] = value
        company.push()
    del company.web["environment"]["WORKERS"]
    company.push()


@ordinary
def a_new_variable_from_ci(company):
    company.web["environment"]["TOKEN"] = "${TOKEN}"
    company.variables_of_ci["TOKEN"] = "token-1"
    company.push()


@ordinary
def an_optional_variable_that_nobody_sets(company):
    company.web["environment"] |= {"DSN": "${DSN:-}", "TLS": "${CERTIFICATE:+on}"}
    company.push()


@ordinary
def a_new_default(company):
    company.web["environment"]["LEVEL"] = "${LEVEL:-warn}"
    company.push()


@ordinary
def a_variable_is_no_longer_needed(company):
    del company.web["environment"]["MAIL"]
    company.files_of_ci[".env"] = ""
    company.push()


@ordinary
def ci_brings_a_new_value_for_one_of_the_laptop(company):
    company.files_of_ci[".env"] = "MAIL=mail-2"
    company.push()


@ordinary
def ci_brings_a_new_key_for_one_of_the_laptop(company):
    company.files_of_ci["key"] = "key-2"
    company.push()


@ordinary
def a_key_is_rotated_by_hand_then_in_ci_and_then_once_more(company):
    company.by_hand("secret update shop_key -", "key-2")
    company.files_of_ci["key"] = "key-2"
    company.push()
    company.by_hand("secret update shop_key -", "key-3")
    company.files_of_ci["key"] = "key-4"
    company.push()


@ordinary
def a_build_number_and_a_rollback(company):
    company.web["environment"]["BUILD"] = "${BUILD}"
    for number in "12":
        company.variables_of_ci["BUILD"] = number
        company.push()
    company.script("rollback")


@ordinary
def a_port_is_removed(company):
    del company.web["ports"]
    company.push()


@ordinary
def a_port_gets_another_number(company):
    company.web["ports"] = ["8081:80"]
    company.push()


@ordinary
def the_database_gets_a_port_for_its_host(company):
    company.services["db"]["ports"] = ["127.0.0.1:5432:5432"]
    company.push()


@ordinary
def a_site_with_uploads_is_reverted_in_git(company):
    company.push({"Dockerfile": "release 2"})
    git(company.ann, "revert", "--no-edit", "HEAD")
    company.script("deploy")


@ordinary
def a_site_with_uploads_is_rolled_back_and_fixed(company):
    company.push({"Dockerfile": "release 2"})
    company.script("rollback")
    company.push({"Dockerfile": "release 3"})
    company.script("rollback")


@ordinary
def one_service_is_rolled_back_and_fixed(company):
    company.web["environment"]["FEATURE"] = "on"
    company.push({"Dockerfile": "release 2"})
    company.script("service rollback shop_web")
    company.push({"Dockerfile": "release 3"})


@ordinary
def a_failed_release_is_fixed(company):
    company.web["environment"]["FLAW"] = "crash:0.3"
    assert "failed" in company.push(fails=True)
    del company.web["environment"]["FLAW"]
    company.push({"Dockerfile": "release 2"})


@ordinary
def a_config_is_changed_and_reverted(company):
    company.push({"settings.ini": "a=2"})
    company.push({"settings.ini": "a=1"})


@ordinary
def the_site_is_renamed(company):
    company.services["site"] = company.services.pop("web")
    company.push()


@ordinary
def the_worker_is_removed(company):
    del company.services["worker"]
    company.push()


@ordinary
def a_service_was_scaled_by_hand(company):
    company.by_hand("service scale shop_worker=3")
    company.push({"Dockerfile": "release 2"})


@ordinary
def a_service_was_restarted_and_another_stopped(company):
    company.by_hand("service update --force shop_web")
    company.by_hand("stop shop_worker")
    company.push({"Dockerfile": "release 2"})


@ordinary
def a_hotfix_is_committed(company):
    company.by_hand("service update --env-add TIMEOUT=5 shop_web")
    company.web["environment"]["TIMEOUT"] = "5"
    company.push()


@ordinary
def deployments_during_and_after_maintenance(company):
    company.by_hand("service update --https-maintenance true shop_web")
    company.push({"Dockerfile": "release 2"})
    company.by_hand("service update --https-maintenance false shop_web")
    company.push({"Dockerfile": "release 3"})


@ordinary
def a_commit_ends_the_maintenance_that_a_commit_began(company):
    company.labels["shoal.https.maintenance"] = "true"
    company.push()
    del company.labels["shoal.https.maintenance"]
    company.push()


@ordinary
def a_second_domain_is_added_and_rolled_back(company):
    company.labels["shoal.https"] = "shop.localhost,store.localhost"
    company.push()
    company.script("rollback")


@ordinary
def a_new_site_with_a_volume_is_rolled_back(company):
    labels = ROUTE | {"shoal.https": "admin.localhost"}
    admin = {"build": ".", "environment": SERVES, "volumes": ["reports:/reports"], "deploy": QUICK | {"labels": labels}}
    company.services["admin"] = admin
    company.push()
    company.script("rollback")


@ordinary
def the_database_is_upgraded_and_tuned(company):
    company.services["db"]["image"] = "postgres:16.4"
    company.push()
    company.services["db"]["command"] = "postgres -c max_connections=200"
    company.push()


@ordinary
def the_command_of_the_worker_is_reverted(company):
    for command in ("work", "work --verbose", "work"):
        company.services["worker"]["command"] = command
        company.push()


@ordinary
def an_allow_list_gets_other_addresses(company):
    for addresses in ("10.0.0.0/8,127.0.0.0/8", "127.0.0.0/8"):
        company.labels["shoal.https.allow"] = addresses
        company.push()


@ordinary
def a_tool_for_development_has_a_variable_and_a_port(company):
    tool = {"image": "redis:7", "profiles": ["dev"], "ports": ["6379:6379"], "environment": ["A=${ON_LAPTOPS}"]}
    company.services["tool"] = tool
    company.push()


@ordinary
def ann_deploys_between_two_jobs(company):
    company.push({"Dockerfile": "release 2"})
    commit(company.ann, {"Dockerfile": "release 3"})
    company.team.run(company.ann, "deploy")
    company.push({"Dockerfile": "release 4"})


@ordinary
def a_patch_release_of_postgres_is_reverted(company):
    for tag in ("16.3", "16.4", "16.3"):
        company.services["db"]["image"] = f"postgres:{tag}"
        company.push()
    company.script("rollback")


@ordinary
def a_setting_of_the_database_is_reverted(company):
    for connections in (100, 200, 100):
        company.services["db"]["command"] = f"postgres -c max_connections={connections}"
        printed = company.push()
    assert "warning: shop_db returns to an earlier command" in printed


@ordinary
def a_release_with_a_new_flag_is_rolled_back(company):
    company.web["environment"]["BASKET"] = "${BASKET}"
    for value in "01":
        company.files_of_ci[".env"] = f"MAIL=mail-1\nBASKET={value}"
        company.push()
    company.script("rollback")


@ordinary
def ci_drops_a_variable_from_its_env_file(company):
    company.web["env_file"] = ".env"
    for text in ("MAIL=mail-1\nOLD=yes", "MAIL=mail-1"):
        company.files_of_ci[".env"] = text
        company.push()


@ordinary
def ci_no_longer_overrides_a_default(company):
    company.variables_of_ci["LEVEL"] = "debug"
    company.push()
    company.variables_of_ci.clear()
    company.files_of_ci[".env"] += "\nLEVEL=warn"
    company.push()
    company.files_of_ci[".env"] = "MAIL=mail-1"
    company.push()


@ordinary
def an_empty_volume_goes(company):
    for volumes in (["uploads:/uploads", "reports:/reports"], ["uploads:/uploads"]):
        company.services["worker"]["volumes"] = volumes
        company.push()


@pytest.mark.parametrize("act", ORDINARY, ids=lambda act: act.__name__)
def test_no_ordinary_deployment_is_refused(team, monkeypatch, act):
    act(Company(team, monkeypatch))
