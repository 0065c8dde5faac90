"""What `provider: {type: postgres}` becomes, and what it refuses."""

from __future__ import annotations

import json

import pytest

from shoal.cli.stacks.validation import split_invalid
from shoal.compose.output import project_text
from shoal.compose.recipes.expansion import with_recipes
from shoal.compose.recipes.postgres import LEFT_OUT_LABEL
from shoal.compose.stack import make_stack
from shoal.core.effects.mounts import DataFacts, mount_effects
from shoal.core.effects.release import Release
from shoal.errors import InvalidArgument
from shoal.language.golang_json import decode_body
from shoal.model.specs import ServiceSpec
from shoal.recipes.postgres.records import Settings, Wish
from tests.unit.compose.advice import sentences
from tests.unit.compose.files import Files

DATA = "/var/lib/postgresql/data"


def recipe_file(options=None, others=None, **service):
    options = {"version": 17, "password": "word", "archive": "backups"} | (options or {})
    services = {"db": {"provider": {"type": "postgres", "options": options}, **service}, **(others or {})}
    secrets = {"word": {"content": "w"}, "backups": {"content": "b"}}
    return json.dumps({"services": services, "secrets": secrets, "volumes": {"data": {}}}, indent=1)


def stack_of(*texts):
    files = Files({f"{number}.yml": text for number, text in enumerate(texts)})
    project = with_recipes(files.project(*(f"{number}.yml" for number in range(len(texts))), name="st"))
    return project, make_stack(project, "st", files.read)


def container(text, name="db"):
    return stack_of(text)[1].services[f"st_{name}"]["TaskTemplate"]["ContainerSpec"]


def variables(text, name="db"):
    return dict(line.split("=", 1) for line in container(text, name)["Env"])


@pytest.mark.parametrize("members", [1, 3])
def test_the_printed_file_is_plain_valid_and_means_the_same(members):
    project, stack = stack_of(recipe_file({"members": members, "parameters": {"log_line_prefix": "{{$$}}"}}))
    assert (sentences(stack), split_invalid(stack)[1]) == ((), [])
    assert Files({"c.yml": project_text(project)}).stack().services == stack.services
    assert ("st_db-etcd" in stack.services) == (members == 3)


def test_only_the_jobs_know_which_data_is_wanted():
    text = recipe_file({"members": 3, "version": 18, "generation": 2, "at": "2026-03-01 16:59+01"})
    assert container(text) == container(recipe_file())
    assert Wish.decode(variables(text, "db-apply")["RECIPE_WISH"]).origin == "at: 2026-03-01 15:59:00+00"


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        ({}, ("app", "app", False)),
        ({"image": "postgres"}, ("postgres", "postgres", True)),
        ({"environment": ["POSTGRES_USER=me"]}, ("me", "me", True)),
        ({"image": "postgres", "environment": {"POSTGRES_DB": "site"}}, ("postgres", "site", True)),
    ],
)
def test_names_follow_the_official_image(service, expected):
    settings = Settings.decode(variables(recipe_file(**service))["RECIPE_SETTINGS"])
    assert (settings.user, settings.database, settings.is_superuser) == expected


def test_an_override_keeps_what_applies_and_clients_wait_for_its_data():
    plain = """
services:
  web: {image: web, depends_on: [db]}
  db:
    image: postgres
    environment: {POSTGRES_PASSWORD: development, TZ: UTC}
    networks: {back: {aliases: [sql]}}
    deploy: {replicas: 1, placement: {constraints: [node.role==manager]}, labels: [a=b, shoal.backup.command=dump]}
networks: {back: {internal: true}}
"""
    services = stack_of(plain, recipe_file())[1].services
    assert "st_db-apply:completed" in services["st_web"]["Labels"]["shoal.depends-on"]
    members = json.dumps(services["st_db"])
    assert all(kept in members for kept in ('"sql"', "TZ=UTC", "node.role==manager", '"a": "b"'))
    assert not any(dropped in members for dropped in ("development", "dump"))
    assert '"sql"' not in json.dumps(services["st_db-check"])


@pytest.mark.parametrize(
    "mount", [f"data:{DATA}/", "data:/var/lib/postgresql", {"type": "volume", "source": "data", "target": DATA}]
)
def test_the_former_volume_is_mounted_for_the_import(mount):
    mounts = container(recipe_file({"import": "volume"}, volumes=[mount, "/scratch"]))["Mounts"]
    assert [each["Target"] for each in mounts if each.get("Source") == "st_data"] == ["/imported"]


def test_an_import_loses_no_data_at_its_start_or_end():
    def losses(*texts):
        releases = (
            Release({"st_db": decode_body(json.dumps(stack_of(text)[1].services["st_db"]).encode(), ServiceSpec)})
            for text in texts
        )
        return [effect.text for effect in mount_effects(*releases, DataFacts()) if effect.loss]

    volumes = [f"data:{DATA}"]
    plain = json.dumps({"services": {"db": {"image": "postgres", "volumes": volumes}}, "volumes": {"data": {}}})
    importing, without_import = recipe_file({"import": "volume"}, volumes=volumes), recipe_file(volumes=volumes)
    assert losses(plain, importing) == losses(importing, without_import) == []
    assert losses(plain, without_import)
    assert losses(importing, plain)


@pytest.mark.parametrize(
    ("options", "service", "remedy"),
    [
        ({"version": None}, {}, "add version: 17"),
        ({"version": 17.2}, {}, "one of 15, 16, 17, 18"),
        ({"member": 3}, {}, "members"),
        ({"members": 2}, {}, "1 or 3"),
        ({"password": "hunter2"}, {}, "name of a secret"),
        ({"generation": 0}, {}, "a number from 1"),
        ({"keep": "1h"}, {}, "14d"),
        ({"at": "2026-03-01 16:59"}, {}, "with its zone"),
        ({"at": "2026-13-01 16:59Z"}, {}, "with its zone"),
        ({"at": "2026-03-01 16:59Z"}, {}, "generation: 2"),
        ({"import": "old", "from": "other"}, {}, "one origin"),
        ({"import": "volume", "members": 3}, {}, "members: 1"),
        ({"import": "volume"}, {}, "no volume to import"),
        ({"packages": ["a; b"]}, {}, "pgvector"),
        ({"parameters": {"Archive_Mode": "off"}}, {}, "own value of archive_mode"),
        ({"parameters": {"work_mem": "1\nfsync=off"}}, {}, "one line"),
        ({"parameters": {"max_connections": 24}, "members": 3}, {}, "max_connections: 25 or more"),
        ({"parameters": {"wal_level": "minimal"}}, {}, "wal_level: logical"),
        ({"from": "nothing", "at": "2026-03-01 16:59Z"}, {}, "remove one"),
        ({"roles": {"a/b": "word"}}, {}, "letters, digits"),
        ({"roles": {"shoal_member": "word"}}, {}, "reserved"),
        ({"roles": {"app": "word"}}, {}, "own user"),
        ({"roles": {"reports": "hunter2"}}, {}, "name of a secret"),
        ({"roles": {"reports": None}}, {}, "add password"),
        ({"roles": {"reports": {"password": "word", "access": "all"}}}, {}, "one of read"),
        ({}, {"command": "postgres -c x=1"}, "option parameters"),
        ({}, {"deploy": {"replicas": 3}}, "option members"),
        ({}, {"environment": {"POSTGRES_INITDB_ARGS": "--locale=C"}}, "remove it"),
        ({}, {"environment": {"POSTGRES_DB_FILE": "/name"}}, "set POSTGRES_DB"),
        ({}, {"others": {"db-check": {"image": "i"}}}, "rename yours"),
    ],
)
def test_a_mistake_is_named_with_its_line(options, service, remedy):
    with pytest.raises(InvalidArgument, match=rf"0\.yml:\d+: services\.db.*{remedy}"):
        stack_of(recipe_file(options, **service))


def test_other_providers_stay_as_they_are():
    project = Files({"c.yml": "services: {a: {image: i, provider: {type: model}}}"}).project()
    assert with_recipes(project) == project


def test_roles_change_only_the_jobs():
    text = recipe_file({"roles": {"reports": "word", "search": {"password": "word", "access": "replication"}}})
    assert container(text) == container(recipe_file())
    assert Wish.decode(variables(text, "db-apply")["RECIPE_WISH"]).roles == {"reports": "read", "search": "replication"}
    assert "recipe-role-search" in json.dumps(container(text, "db-apply")["Secrets"])


@pytest.mark.parametrize(
    "options", [{}, {"roles": {"a": "word"}}, {"from": "nothing"}, {"parameters": {"wal_level": "logical"}}]
)
def test_an_image_of_the_previous_release_refuses_the_options_that_it_would_ignore(options):
    assert ("--renew-recipes" in container(recipe_file(options), "db-check")["Args"][-1]) == bool(options)


@pytest.mark.parametrize("flags", ["--data-checksums", "-k -E 'UTF-8' --locale=en_US.UTF-8"])
def test_flags_of_initdb_that_change_nothing_are_accepted(flags):
    assert container(recipe_file(environment={"POSTGRES_INITDB_ARGS": flags})) == container(recipe_file())


@pytest.mark.parametrize(
    ("declared", "name"),
    [
        ("", "st_default"),
        ("{name: back}", "back"),
        ("{external: true}", "default"),
        ("{external: {name: old}}", "old"),
        ("{external: 'false', name: }", "st_default"),
    ],
)
def test_the_check_knows_a_network_of_the_service_that_is_replaced(declared, name):
    services = stack_of(f"networks:\n  default: {declared}", recipe_file())[1].services
    assert f"RECIPE_NETWORK={name}" in services["st_db-check"]["TaskTemplate"]["ContainerSpec"]["Env"]


def test_jobs_run_once_and_etcd_follows_the_members_quorum_settings():
    labels = {"shoal.quorum.replace-after": "2h", "team": "a"}
    services = stack_of(recipe_file({"members": 3}, deploy={"labels": labels}, command=None))[1].services
    assert all("ReplicatedJob" in services[f"st_db-{each}"]["Mode"] for each in ("check", "apply"))
    assert services["st_db-rehearsal"]["Mode"] == {"Replicated": {"Replicas": 0}}
    assert [services["st_db-etcd"]["Labels"].get(key) for key in ("shoal.quorum", *labels)] == ["true", "2h", None]


@pytest.mark.parametrize(
    ("mounts", "environment"),
    [
        (["data:/var/lib/postgresql/18/docker"], {}),
        (["data:/var/lib/postgresql/18/"], {}),
        (["data:/var/lib/postgresql/19/docker", "/srv/home:/var/lib/postgresql"], {}),
        (["data:/var/lib/postgresql", "/srv/dumps:/var/lib/postgresql/18/dumps"], {}),
        (["data:/pg", f"/srv/unused:{DATA}"], {"PGDATA": "/pg/"}),
    ],
)
def test_the_data_is_found_where_the_image_keeps_it(mounts, environment):
    imported = container(recipe_file({"import": "volume"}, volumes=mounts, environment=environment))["Mounts"]
    assert [each["Target"] for each in imported if each.get("Source") == "st_data"] == ["/imported"]
    services = stack_of(recipe_file(volumes=mounts, environment=environment))[1].services
    assert services["st_db-check"]["Labels"][LEFT_OUT_LABEL] == "data"


def test_an_import_does_not_choose_between_the_folders_of_two_versions():
    with pytest.raises(InvalidArgument, match="name its folder in PGDATA"):
        stack_of(recipe_file({"import": "volume"}, volumes=[f"/srv/old:{DATA}", "data:/var/lib/postgresql/18/docker"]))


@pytest.mark.parametrize(
    ("options", "action", "left_out"), [({}, "rollback", "data"), ({"import": "volume"}, "pause", None)]
)
def test_former_data_is_either_guarded_or_imported_without_a_way_back(options, action, left_out):
    services = stack_of(recipe_file(options, volumes=["data:/pg"], environment={"PGDATA": "/pg"}))[1].services
    assert services["st_db"]["UpdateConfig"]["FailureAction"] == action
    assert services["st_db-check"]["Labels"].get(LEFT_OUT_LABEL) == left_out
    assert "shoal.quorum" not in services["st_db"]["Labels"]


def test_psql_in_a_member_needs_no_flags_and_other_packages_make_another_image():
    assert [variables(recipe_file())[name] for name in ("PGUSER", "PGDATABASE")] == ["app", "app"]
    assert container(recipe_file())["Init"]
    assert (
        container(recipe_file({"packages": ["postgresql-17-pgvector"]}))["Image"] != container(recipe_file())["Image"]
    )
