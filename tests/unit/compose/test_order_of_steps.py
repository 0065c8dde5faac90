"""What a service gets when files are combined. Compose has judged these rules (tests/property/real_compose)."""

import pytest

from shoal.compose.builds import image_builds, with_bases
from shoal.compose.loading import merging
from shoal.compose.loading.selection import Disk, Selection, select_files
from shoal.errors import InvalidArgument
from tests.unit.compose.advice import sentences
from tests.unit.compose.files import Files, values

ENV_FILES = {"dev.env": "DEBUG=yes\nTOOL=on\n", "live.env": "DEBUG=no\n"}
# the ways in which a service `a` with the settings EARLIER gets those in LATER
COMBINATIONS = {
    "override": {"c.yml": "services: {a: {EARLIER}}", "d.yml": "services: {a: {LATER}}"},
    "documents": {"c.yml": "services: {a: {EARLIER}}\n---\nservices: {a: {LATER}}\n---\n"},
    "include": {"c.yml": "include: [x.yaml]\nservices: {a: {LATER}}", "x.yaml": "services: {a: {EARLIER}}"},
    "include and override": {
        "c.yml": "include: [x.yaml]",
        "d.yml": "services: {a: {LATER}}",
        "x.yaml": "services: {a: {EARLIER}}",
    },
    "extends": {"c.yml": "services: {b: {EARLIER}, a: {extends: b, LATER}}"},
    "extends a file": {
        "c.yml": "services: {a: {extends: {file: x.yaml, service: b}, LATER}}",
        "x.yaml": "services: {b: {EARLIER}}",
    },
    "extends an included service": {
        "c.yml": "include: [x.yaml]\nservices: {a: {extends: b, LATER}}",
        "x.yaml": "services: {b: {EARLIER}}",
    },
}
HOST_PORT = {"target": 81, "published": "81", "mode": "host"}


@pytest.mark.parametrize("combination", COMBINATIONS)
@pytest.mark.parametrize(
    ("earlier", "later", "expected"),
    [
        ("env_file: dev.env", "env_file: live.env", {"environment": {"DEBUG": "no", "TOOL": "on"}}),
        ("env_file: dev.env", "env_file: !override live.env", {"environment": {"DEBUG": "no"}}),
        ("env_file: dev.env", "env_file: !reset []", {}),
        ("build: ./api", "build: {target: live}", {"build": {"context": "/p/api", "target": "live"}}),
        ("build: {target: test}", "build: !override ./api", {"build": {"context": "/p/api"}}),
        ("build: {args: [A=1]}", "build: {args: {B: b}}", {"build": {"context": "/p", "args": {"A": "1", "B": "b"}}}),
        ("labels: [a=1, b=2]", "labels: {a: !reset null}", {"labels": {"b": "2"}}),
        ("extra_hosts: [a=1, b=2]", "extra_hosts: {a: !reset null}", {"extra_hosts": ["b=2"]}),
        ("ports: [80-81:80-81]", f"ports: [{HOST_PORT}]", {"ports": ["80:80", HOST_PORT]}),
        ("ports: [80-81:80-81]", "ports: [90-91:90-99]", {"ports": ["80-81:80-81", "90-91:90-99"]}),
        ("pre_start: [{command: a}]", "pre_start: [{command: a}, !reset x]", {"pre_start": [{"command": "a"}]}),
        ("gpus: all", "gpus: [{count: 1}]", {"gpus": [{"count": "all"}, {"count": 1}]}),
    ],
)
def test_every_way_of_combining_files_merges_alike(combination, earlier, later, expected):
    files = {
        name: text.replace("EARLIER", earlier).replace("LATER", later)
        for name, text in COMBINATIONS[combination].items()
    }
    project = Files(files | ENV_FILES).project(*(name for name in files if name.endswith(".yml")))
    assert project.values["services"]["a"] == expected


def test_a_tag_does_not_reach_beyond_its_own_service():
    files = {"c.yml": "services: {a: {dns: [a]}}", "d.yml": "services: {a: {extends: b}, b: {dns: !override [b]}}"}
    assert Files(files).project(*files).values["services"]["a"] == {"dns": ["a", "b"]}


def test_values_of_no_valid_form_are_left_for_the_conversion():
    text = "services: {a: {pre_start: x, build: [y], extra_hosts: {a: [[1]]}}, b: }"
    service = values(text)["services"]["a"]
    assert (service["pre_start"], service["build"]) == ("x", ["y"])


def test_ranges_of_too_many_ports_are_not_split(monkeypatch):
    monkeypatch.setattr(merging, "MAX_EXPANDED_PORTS", 5)
    assert values("services: {a: {ports: [1-9:1-9, 1-2:1-2]}}")["services"]["a"]["ports"] == ["1-9:1-9", "1-2:1-2"]


def test_the_older_name_of_an_external_volume_outlasts_an_override():
    text = "volumes: {v: {external: {name: old}}}\n---\nvolumes: {v: {external: true}}"
    assert values(text)["volumes"]["v"] == {"external": True, "name": "old"}


def test_a_line_of_an_env_file_comes_before_an_earlier_file():
    files = {"c.yml": "services: {a: {env_file: [a.env, b.env]}}", "a.env": "HOST=dev", "b.env": "HOST=live\nURL=$HOST"}
    assert Files(files).project().values["services"]["a"]["environment"]["URL"] == "live"


@pytest.mark.parametrize(("base", "user"), [("base.yml", "project"), ("sub/base.yml", "beside")])
def test_an_extended_file_is_looked_for_in_the_project_and_then_beside_the_file(base, user):
    files = {
        "c.yml": "services: {}",
        "sub/d.yml": "services: {a: {extends: {file: base.yml, service: b}}}",
        "sub/base.yml": "services: {b: {user: beside}}",
        base: f"services: {{b: {{user: {user}}}}}",
    }
    assert Files(files).project("c.yml", "sub/d.yml").values["services"]["a"] == {"user": user}


def test_each_included_project_keeps_its_own_variables():
    files = {"c.yml": "include: [a/c.yml, b/c.yml]"}
    for name in "ab":
        files[f"{name}/.env"] = f"KEY={name}"
        files[f"{name}/c.yml"] = (
            f"services: {{{name}: {{image: i, environment: [KEY]}}}}\nsecrets: {{{name}: {{environment: KEY}}}}"
        )
    stack = Files(files).stack()
    assert [secret["Data"] for _, secret in sorted(stack.secrets.items())] == ["YQ==", "Yg=="]
    assert stack.services["st_b"]["TaskTemplate"]["ContainerSpec"]["Env"] == ["KEY=b"]


def test_named_profiles_replace_those_of_the_variable():
    files = Files({"c.yml": "services: {a: {profiles: [live]}, b: {profiles: [dev]}}", ".env": "COMPOSE_PROFILES=dev"})
    assert list(files.project(profiles=("live",)).values["services"]) == ["a"]


def test_a_project_is_found_from_a_subfolder():
    present = {"/compose.yaml", "/p/compose.yaml", "/p/compose.override.yaml", "/p/.env", ".env"}
    disk = Disk(lambda _path: b"", present.__contains__, directory="/p/src/app")
    chosen = select_files(Selection((), ()), {}, disk)
    assert (chosen.files, chosen.env_files) == (["/p/compose.yaml", "/p/compose.override.yaml"], ["/p/.env", ".env"])
    assert "run this in /p" in sentences(chosen)[0]


def test_a_subfolder_has_the_files_that_the_project_lists():
    present = {"/p/compose.yaml", "/p/compose.override.yaml", "/p/live.yaml", "/p/.env", "/p/.git/HEAD"}
    disk = Disk(lambda _path: b"COMPOSE_FILE=compose.yaml:live.yaml", present.__contains__, directory="/p/src")
    assert select_files(Selection((), ()), {}, disk) == Selection(["/p/compose.yaml", "/p/live.yaml"], ["/p/.env"], [])


def test_another_repository_is_no_subfolder():
    disk = Disk(lambda _path: b"", {"/p/compose.yaml", "/p/blog/.git/HEAD"}.__contains__, directory="/p/blog/src")
    with pytest.raises(InvalidArgument, match="no Compose file found"):
        select_files(Selection((), ()), {}, disk)


def test_a_build_gets_the_variables_and_the_paths_of_its_project():
    build = "{args: [URL], secrets: [token], ssh: [key=./id], additional_contexts: {more: ../more}}"
    text = f"services: {{a: {{platform: linux/arm64, build: {build}}}}}\nsecrets: {{token: {{environment: TOKEN}}}}"
    project = Files({"c.yml": text, ".env": "URL=https://a\nTOKEN=t"}).project()
    (found,) = image_builds(project, "st")
    assert found.variables == {"TOKEN": "t"}
    assert {"URL=https://a", "key=/p/id", "more=/more", "linux/arm64"} < set(found.arguments)
    assert "URL" in project.inputs.given


def test_the_image_of_another_service_is_built_first():
    text = "services: {a: {build: {additional_contexts: [x=service:%s]}}, b: {image: base, build: b}, c: {build: c}}"
    builds = image_builds(Files({"c.yml": text % "b"}).project(), "st", only_unnamed=True)
    base, using = with_bases(builds, ["a"])
    assert (base.image, using.flags()["--build-context"]) == ("base", ["x=docker-image://base"])
    for name, message in (("a", "needs its own image"), ("d", "no active service d")):
        with pytest.raises(InvalidArgument, match=message):
            image_builds(Files({"c.yml": text % name}).project(), "st")


def test_two_spellings_of_a_path_are_one_env_file_in_an_extended_file():
    files = {
        "c.yml": "services: {a: {extends: {file: x.yml, service: b}}}",
        "x.yml": "services: {c: {env_file: dev.env}, b: {extends: c, env_file: [live.env, ./dev.env]}}",
    }
    assert Files(files | ENV_FILES).project().values["services"]["a"]["environment"]["DEBUG"] == "no"
