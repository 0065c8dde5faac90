"""Variables, several files, extends, include and profiles."""

from __future__ import annotations

from typing import Any

import pytest

from shoal.compose.loading.env_files import parse_env_file
from shoal.compose.loading.interpolation import Variables
from shoal.errors import InvalidArgument, NotFound
from tests.unit.compose.advice import sentences
from tests.unit.compose.files import Files, values


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("$SET and ${SET}", "s and s"),
        ("${UNSET}", ""),
        ("${UNSET:-d} ${EMPTY:-d} ${EMPTY-d} ${SET:-d}", "d d  s"),
        ("${SET:+a} ${EMPTY:+a} ${EMPTY+a} ${UNSET+a}", "a  a "),
        ("${UNSET:-${SET}-${EMPTY:-x}}", "s-x"),
        ("$$SET $${SET}", "$SET ${SET}"),
        ("${SET:?no} costs", "s costs"),
        ("${UNSET-}", ""),
        ("${UNSET:-a:b}", "a:b"),
    ],
)
def test_every_form_of_a_variable(text: str, value: str) -> None:
    assert Variables({"SET": "s", "EMPTY": ""}).text(text) == value


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("${UNSET:?tell me}", "required variable UNSET is missing a value: tell me"),
        ("${UNSET?}", "required variable UNSET is missing a value"),
        ("${", "is not closed"),
        ("${1}", "does not name a variable"),
        ("${SET*2}", "must be followed by"),
    ],
)
def test_what_is_no_variable(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        values(f"services:\n  a:\n    image: '{text}'\n")
    assert caught.value.message.startswith("/p/c.yml:3: services.a.image: ")
    assert message in caught.value.message


def test_an_env_file() -> None:
    text = "A=1\nexport B = two # comment\nC='raw $A'\nD=\"x\\ny $A\"\n# nothing\nE\nF=${A}0\nG=\nH"
    assert parse_env_file(text, ".env", {"E": "outside"}) == {
        "A": "1", "B": "two", "C": "raw $A", "D": "x\ny 1", "E": "outside", "F": "10", "G": "",
    }  # fmt: skip
    with pytest.raises(InvalidArgument, match=r"\.env:1: .* is not of the form NAME=VALUE"):
        parse_env_file("not a line\n", ".env", {})


def test_env_beside_the_file_and_the_environment_before_it() -> None:
    files = Files({"c.yml": "services: {a: {image: '$A-$B'}}", ".env": "A=file\nB=file\n"})
    assert files.project(environment={"B": "shell"}).values["services"]["a"]["image"] == "file-shell"


def test_a_later_file_says_more_or_otherwise() -> None:
    base = """
services:
  a:
    image: one
    command: [a, b]
    environment: {A: 1, B: 2}
    ports: ["80:80", "90:90"]
    volumes: ["x:/data", "y:/logs"]
    labels: [l=1]
"""
    later = """
services:
  a:
    command: [c]
    environment: [B=3, C=4]
    ports: ["80:80", "91:91"]
    volumes: ["z:/data"]
    labels: !reset []
    dns: !override [1.1.1.1]
"""
    merged = Files({"a.yml": base, "b.yml": later}).project("a.yml", "b.yml").values["services"]["a"]
    assert merged["image"] == "one"
    assert merged["command"] == ["c"]
    assert merged["environment"] == {"A": "1", "B": "3", "C": "4"}
    assert merged["ports"] == ["80:80", "90:90", "91:91"]
    assert merged["volumes"] == ["z:/data", "y:/logs"]
    assert "labels" not in merged
    assert merged["dns"] == ["1.1.1.1"]


@pytest.mark.parametrize(
    ("base", "later", "merged"),
    [
        ("environment: {A: 1, B: 2}", "environment: {A: , C: 3}", {"environment": {"A": None, "B": "2", "C": "3"}}),
        ("environment: [A=1]", "environment: [A]", {"environment": {"A": None}}),
        ("labels: {a: 1}", "labels: [a]", {"labels": {"a": None}}),
        (
            "networks: {n: {aliases: [x, y]}}",
            "networks: {n: {aliases: [y, z]}}",
            {"networks": {"n": {"aliases": ["x", "y", "z"]}}},
        ),
        (
            "extra_hosts: {b: 1.1.1.1, a: [2.2.2.2, '::1']}",
            "extra_hosts: [a=2.2.2.2, 'b:3.3.3.3']",
            {"extra_hosts": ["a=2.2.2.2", "a:::1", "b:1.1.1.1", "b:3.3.3.3"]},
        ),
        ("dns: 1.1.1.1", "dns: [2.2.2.2, 1.1.1.1]", {"dns": ["1.1.1.1", "2.2.2.2"]}),
    ],
)
def test_how_values_of_two_files_are_merged(base: str, later: str, merged: dict[str, Any]) -> None:
    files = {"a.yml": f"services: {{a: {{image: i, {base}}}}}", "b.yml": f"services: {{a: {{{later}}}}}"}
    assert Files(files).project(*files).values["services"]["a"] == {"image": "i", **merged}


def test_the_address_pools_of_a_later_file_replace_the_earlier() -> None:
    base = "networks: {n: {ipam: {config: [{subnet: 10.1.0.0/24, gateway: 10.1.0.1}, {subnet: 10.2.0.0/24}]}}}"
    later = "networks: {n: {ipam: {config: [{subnet: 10.1.0.0/24, ip_range: 10.1.0.0/28}, {subnet: 10.3.0.0/24}]}}}"
    merged = Files({"a.yml": base, "b.yml": later}).project("a.yml", "b.yml").values["networks"]["n"]["ipam"]["config"]
    assert merged == [
        {"subnet": "10.1.0.0/24", "gateway": "10.1.0.1", "ip_range": "10.1.0.0/28"},
        {"subnet": "10.3.0.0/24"},
    ]


def test_files_of_variables_see_the_variables_of_earlier_ones() -> None:
    files = {
        "c.yml": "services: {a: {image: i, env_file: [a.env, b.env], environment: {OWN: own}}}",
        "a.env": "HOST=db\nOWN=file\n",
        "b.env": "URL=http://$HOST/$OWN\n",
    }
    environment = Files(files).project().values["services"]["a"]["environment"]
    assert environment == {"HOST": "db", "OWN": "own", "URL": "http://db/own"}


def test_extends_takes_over_what_is_not_said_anew() -> None:
    files = {
        "c.yml": "services: {a: {extends: {file: base/b.yml, service: base}, environment: [A=2]}, b: {extends: a}}",
        "base/b.yml": "services: {base: {extends: {service: root}, command: run, volumes: ['./data:/d']},"
        " root: {image: i, environment: {A: 1, B: 1}, depends_on: [x]}}",
    }
    services = Files(files).project("c.yml").values["services"]
    for name in ("a", "b"):
        assert services[name]["image"] == "i"
        assert services[name]["environment"] == {"A": "2", "B": "1"}
        assert services[name]["volumes"] == ["/p/base/data:/d"]
        assert services[name]["depends_on"] == {"x": {"condition": "service_started", "required": False}}


def test_a_dependency_from_another_file_stays_required_if_the_project_has_it() -> None:
    files = {
        "c.yml": "services: {a: {extends: {file: b.yml, service: base}, depends_on: {y: {restart: false}}}}",
        "d.yml": "services: {x: {image: i}, y: {image: i}}",
        "b.yml": "services: {base: {image: i, depends_on: [x, y]}}",
    }
    dependencies = Files(files).project("c.yml", "d.yml").values["services"]["a"]["depends_on"]
    assert [each["required"] for each in dependencies.values()] == [True, True]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("services: {a: {extends: b}, b: {extends: a}}", "the service extends itself"),
        ("services: {a: {extends: nosuch}}", 'c.yml:1: services.a.extends: /p/c.yml has no service "nosuch"'),
        ("services: {a: {extends: {file: x.yml}}}", "service is missing"),
        ("servces: {}", 'c.yml:1: servces: unknown key "servces"; did you mean services?'),
        ("services: [a]", "c.yml:1: services: must be a mapping"),
        ("\nweb: {image: i}", 'c.yml:2: web: a service must be below the key "services"'),
    ],
)
def test_projects_that_are_refused(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        values(text)
    assert message in caught.value.message


def test_includes_bring_their_own_directory_and_variables() -> None:
    files = {
        "c.yml": "include: [sub/c.yml]\nservices: {web: {image: i, depends_on: [db]}}",
        "sub/c.yml": "services: {db: {image: 'db:$TAG', volumes: ['./data:/d'], env_file: own.env}}\n"
        "secrets: {key: {file: ./key}}",
        "sub/.env": "TAG=7\n",
        "sub/own.env": "A=1\n",
        "sub/key": "k",
    }
    stack = Files(files).stack("c.yml")
    database = stack.services["st_db"]["TaskTemplate"]["ContainerSpec"]
    assert database["Image"] == "db:7"
    assert database["Mounts"][0]["Source"] == "/p/sub/data"
    assert database["Env"] == ["A=1"]
    assert stack.secrets["st_key"]["Data"] == "aw=="
    assert list(stack.services) == ["st_db", "st_web"]


def test_a_file_overrides_what_it_includes_and_the_first_included_file_wins() -> None:
    files = {
        "c.yml": "include: [one.yml]\nservices: {a: {image: own}}",
        "one.yml": "services: {a: {image: i, command: run}}",
        "two.yml": "services: {a: {image: j}}",
        "both.yml": "include: [one.yml, one.yml, two.yml]",
    }
    assert Files(files).project("c.yml").values["services"]["a"] == {"image": "own", "command": "run"}
    assert Files(files).project("both.yml").values["services"]["a"] == {"image": "i", "command": "run"}


def test_included_files_see_the_variables_of_the_project() -> None:
    files = Files(
        {
            "c.yml": "include: [sub/c.yml]",
            ".env": "TAG=7\n",
            "sub/c.yml": "services: {a: {image: 'i:$TAG-$KIND'}}",
            "sub/.env": "TAG=8\nKIND=slim\n",
        }
    )
    assert files.project().values["services"]["a"]["image"] == "i:7-slim"


def test_services_may_share_what_is_below_a_key_with_x() -> None:
    text = "x-base: &base {image: i, restart: always}\nservices: {a: {<<: *base, command: run}}"
    assert values(text)["services"]["a"] == {"image": "i", "restart": "always", "command": "run"}


def test_profiles() -> None:
    files = Files({"c.yml": "services: {a: {image: i}, b: {image: i, profiles: [debug]}}"})
    assert list(files.stack().services) == ["st_a"]
    assert list(files.stack(profiles=("debug",)).services) == ["st_a", "st_b"]
    assert list(files.stack(profiles=("*",)).services) == ["st_a", "st_b"]


def test_a_service_cannot_require_an_inactive_one() -> None:
    files = Files({"c.yml": "services:\n  a: {image: i, depends_on: [b]}\n  b: {image: i, profiles: [x, y]}"})
    assert "b is not an active service" in sentences(files.stack())[0]
    healthy = "a: {image: i, depends_on: {b: {condition: service_healthy}}}"
    files = Files({"c.yml": f"services:\n  {healthy}\n  b: {{image: i, profiles: [x, y]}}"})
    message = r"c.yml:2: services.a.depends_on.b: b is inactive; add --profile x or y, or remove the dependency"
    with pytest.raises(InvalidArgument, match=message):
        files.stack()
    assert list(files.stack(profiles=("y",)).services) == ["st_b", "st_a"]
    optional = "services: {a: {image: i, depends_on: {b: {required: false}}}, b: {image: i, profiles: [x]}}"
    assert list(Files({"c.yml": optional}).stack().services) == ["st_a"]


def test_profiles_and_the_name_of_the_project_may_be_in_env() -> None:
    text = "services: {a: {image: '$COMPOSE_PROJECT_NAME'}, b: {image: i, profiles: [debug]}}"
    files = Files({"c.yml": text, ".env": "COMPOSE_PROFILES=more,debug\nCOMPOSE_PROJECT_NAME=shop\n"})
    assert list(files.stack().services) == ["st_a", "st_b"]
    assert files.project().name == "shop"
    assert files.project().values["services"]["a"]["image"] == "shop"
    assert files.project(name="other").values["services"]["a"]["image"] == "other"
    assert values(f"name: own\n{text}")["services"]["a"]["image"] == "own"
    assert values(text)["services"]["a"]["image"] == "p"


def test_a_variable_of_env_reaches_every_place_that_names_one() -> None:
    text = """
services:
  a:
    image: i
    environment: [WORD, NOWHERE]
    env_file: a.env
    secrets: [word]
secrets: {word: {environment: WORD}}
configs: {word: {environment: WORD}}
"""
    stack = Files({"c.yml": text, ".env": "WORD=hello\n", "a.env": "LONG=$WORD world\nWORD=no\n"}).stack()
    container = stack.services["st_a"]["TaskTemplate"]["ContainerSpec"]
    assert container["Env"] == ["LONG=hello world", "NOWHERE", "WORD=hello"]
    assert {stack.secrets["st_word"]["Data"], stack.configs["st_word"]["Data"]} == {"aGVsbG8="}


def test_a_file_that_is_not_there() -> None:
    with pytest.raises(NotFound, match=r"/p/b\.yml: there is no such file"):
        Files({"a.yml": ""}).project("b.yml")


def test_an_env_file_that_is_not_required_may_be_missing() -> None:
    text = "services: {a: {image: i, env_file: [{path: none.env, required: %s}, there.env]}}"
    files = {"there.env": "A=1"}
    assert Files({"c.yml": text % "false", **files}).project().values["services"]["a"]["environment"] == {"A": "1"}
    with pytest.raises(InvalidArgument, match=r"c\.yml:1.*none\.env"):
        Files({"c.yml": text % "true", **files}).project()


@pytest.mark.parametrize("opening", ["${UNSET:-", "${SET:+", "${UNSET:?"])
def test_variables_are_not_nested_without_end(opening):
    with pytest.raises(ValueError, match="nested too deeply"):
        Variables({"SET": "1"}).text(opening * 17 + "}" * 17)
