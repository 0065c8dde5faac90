"""A file means what it means to Compose, or its author is warned."""

import pytest

from shoal.compose.converting.folders import with_created_folders
from shoal.core.services.placeholders import Context, expand
from shoal.core.settings.service import DEPENDS_ON
from shoal.errors import InvalidArgument
from tests.unit.compose.advice import sentences
from tests.unit.compose.files import Files, service


def stack(*services, more=""):
    return Files({"c.yml": "services:\n" + "".join(f"  {each}\n" for each in services) + more}).stack()


def aliases(made, name):
    return {each["Target"]: each["Aliases"] for each in made.services[name]["TaskTemplate"]["Networks"]}


def container(text):
    return service(text)["TaskTemplate"]["ContainerSpec"]


def test_services_are_reached_by_all_names_that_compose_gives_them():
    made = stack(
        "app: {image: i, container_name: app, links: [db, 'db:database', gone], command: [st_db_1, 'shop-db-1:5']}",
        "db: {image: i, container_name: shop-db, networks: [default, back]}",
        "node: {image: i, container_name: x, network_mode: host}",
        more="networks: {back: }\nname: shop",
    )
    assert aliases(made, "st_app") == {"st_default": ["app"]}
    assert sorted(aliases(made, "st_db")["st_back"]) == ["db", "shop-db", "shop-db-1", "st_db_1"]
    assert set(aliases(made, "st_db")["st_default"]) - set(aliases(made, "st_db")["st_back"]) == {"database"}
    assert awaited_by(made.services["st_app"]) == {"st_db": "started"}
    assert sentences(made) == (
        "/p/c.yml:2: services.app.links[2]: the link is ignored: there is no active service gone",
    )


def test_a_name_with_a_dot_still_resolves():
    made = stack("a.b: {image: i}", "c: {image: i, depends_on: [a.b]}")
    assert aliases(made, "st_a-b") == {"st_default": ["a.b"]}
    assert awaited_by(made.services["st_c"]) == {"st_a-b": "started"}
    with pytest.raises(InvalidArgument, match=r"c.yml:3: services.a-b: dots become hyphens"):
        stack("a.b: {image: i}", "a-b: {image: i}")


def test_a_network_may_have_a_dot_in_its_name():
    assert list(stack("a: {image: i, networks: [n.x]}", more="networks: {n.x: }").networks) == ["st_n-x"]
    with pytest.raises(InvalidArgument, match=r"networks.n.x: dots become hyphens"):
        stack("a: {image: i}", more="networks: {n.x: , n-x: }")


def test_long_names_are_shortened_and_stay_different():
    keys = ["a" * 60, "a" * 60 + "1", "a" * 60 + "2"]
    made = stack(*(f"{key}: {{image: i}}" for key in keys))
    assert [len(name) for name in made.services] == [63] * 3
    assert [aliases(made, name) for name in made.services] == [{"st_default": [key]} for key in keys]
    assert f"st_{keys[0]}" in made.services


@pytest.mark.parametrize(
    ("settings", "policy", "warns"),
    [
        ("", {"Condition": "none"}, False),
        ("restart: on-failure", {"Condition": "on-failure"}, False),
        ("restart: always", {"Condition": "on-failure"}, True),
        ("deploy: {restart_policy: {condition: any}}", {"Condition": "on-failure"}, True),
        ("deploy: {restart_policy: {max_attempts: 2}}", {"Condition": "on-failure", "MaxAttempts": 2}, False),
        ("deploy: {mode: global}", {"Condition": "none"}, False),
        ("deploy: {mode: replicated-job}", None, False),
    ],
)
def test_a_service_whose_completion_is_awaited_runs_once(settings, policy, warns):
    made = stack(
        "a: {image: i, restart: always, depends_on: {b: {condition: service_completed_successfully}}}",
        f"b: {{image: i, {settings}}}",
    )
    assert made.services["st_b"]["TaskTemplate"].get("RestartPolicy") == policy
    assert bool(sentences(made)) == warns


def test_only_the_dependencies_within_a_cycle_are_dropped():
    needs = {"a": "[b]", "b": "[c, d]", "c": "[b, e]", "d": "[]", "e": "[e, idle]"}
    made = stack(
        *(f"{name}: {{image: i, depends_on: {each}}}" for name, each in needs.items()), "idle: {image: i, scale: 0}"
    )
    awaited = {name: list(awaited_by(spec)) for name, spec in made.services.items() if awaited_by(spec)}
    assert awaited == {"st_a": ["st_b"], "st_b": ["st_d"], "st_c": ["st_e"]}
    order = list(made.services)
    assert all(order.index(other) < order.index(name) for name, (other,) in awaited.items())
    assert [each.rpartition("order: ")[2] for each in sentences(made)] == ["b, c", "e"]


def test_a_long_chain_of_dependencies_is_ordered():
    made = stack(*(f"s{number}: {{image: i, links: [s{number + 1}]}}" for number in range(1010)))
    assert list(made.services)[::1009] == ["st_s1009", "st_s0"]


@pytest.mark.parametrize(
    ("ports", "label"),
    [
        ("'127.0.0.1:8080:80', '9090:90'", "127.0.0.1:8080/tcp"),
        ("'[0:0::1]:53:53/udp', '127.0.0.1:53:53/udp'", "127.0.0.1:53/udp,[::1]:53/udp"),
        ("'127.0.0.1::80'", "127.0.0.1::80/tcp"),
        ("'10.0.0.1:80-81:80-81'", "10.0.0.1:80/tcp,10.0.0.1:81/tcp"),
        ("{host_ip: 127.0.0.1, target: 80, published: 81, mode: host}", "127.0.0.1:81/tcp"),
        ("'127.0.0.1:80:80', '0.0.0.0:80:80'", None),
    ],
)
def test_a_port_keeps_its_address(ports, label):
    assert service(f"ports: [{ports}]")["Labels"].get("shoal.port-addresses") == label


@pytest.mark.parametrize("network", ["network_mode: host", "network_mode: none", "networks: [node]"])
def test_the_mesh_gets_no_ports_of_a_service_without_a_network_of_its_own(network):
    made = stack(
        f"a: {{image: i, {network}, ports: ['127.0.0.1:80:80']}}", more="networks: {node: {external: {name: host}}}"
    )
    assert made.services["st_a"]["EndpointSpec"] == {}
    assert "shoal.port-addresses" not in made.services["st_a"]["Labels"]
    assert "services.a.ports: ports are ignored" in sentences(made)[0]


@pytest.mark.parametrize(
    ("mounts", "folders"),
    [
        ("./data:/data, ./conf.d:/etc/conf.d, ./example.org:/www", ["/p/conf.d", "/p/data", "/p/example.org"]),
        ("{type: bind, source: /a, target: /a}, {type: bind, source: /b, target: /b, bind: {}}", ["/a", "/b"]),
        ("{type: bind, source: /a, target: /a, bind: {create_host_path: false}}", []),
        ("{type: bind, source: /a.db, target: /a.db, read_only: true, bind: {create_host_path: true}}", ["/a.db"]),
        ("'/:/host', '/media:/media:ro', ./a.yml:/a.yml, ./Caddyfile:/Caddyfile, /dev/dri:/d, /run/a.sock:/s", []),
        ("/a/b:/b, '/a:/a:ro', '/a/b/c:/c:ro', '/a/bc:/bc:ro'", ["/a", "/a/b", "/a/b/c"]),
    ],
)
def test_which_folders_may_be_created(mounts, folders):
    assert list(stack(f"a: {{image: i, volumes: [{mounts}]}}").folders) == folders


def test_only_the_chosen_folders_are_created():
    spec = service("volumes: [/a:/a, /v, {type: bind, source: /b, target: /b, bind: {create_host_path: true}}]")
    mounts = with_created_folders(spec, ["/a"])["TaskTemplate"]["ContainerSpec"]["Mounts"]
    assert [each.get("BindOptions") for each in mounts] == [{"CreateMountpoint": True}, None, {}]


@pytest.mark.parametrize(
    ("written", "received"),
    [
        ("{{name}} {{ .Values.x }}", "{{name}} {{ .Values.x }}"),
        ("{{{", "{{{"),
        ("db-{{.Task.Slot}}", "db-2"),
        ('{{"{{x}}"}}', "{{x}}"),
    ],
)
def test_braces_reach_the_program_unless_they_are_the_swarms(written, received):
    fields = dict.fromkeys(set(Context.__struct_fields__) - {"budget"}, "2") | {"service_labels": {}}
    (line,) = container(f"environment: ['A={written}']")["Env"]
    assert expand(line, Context(**fields), "Env") == f"A={received}"


@pytest.mark.parametrize("empty", ["[]", "''", "['']"])
def test_an_empty_entrypoint_replaces_that_of_the_image(empty):
    made = container(f"entrypoint: {empty}\ncommand: sleep 1")
    assert (made["Command"], "Args" in made) == (["sleep", "1"], False)


OWN_NAME = "healthcheck: {test: 'curl http://a:80/'}"


@pytest.mark.parametrize(
    ("settings", "warning"),
    [
        ("volumes: [/data]", ""),
        ("command: sleep 1 2>&1", "services.a.command: no shell runs this, so the program gets >"),
        ("entrypoint: a --url=b&c", "services.a.entrypoint: no shell runs this, so the program gets &"),
        ("""command: sh -c "a | \\"b;\\"" 'c>' \\;""", ""),
        ("command: [a, '&&']", ""),
        ("command: a\u00a0b", "a no-break or invisible space separates no arguments"),
        (OWN_NAME, ""),
        (f"{OWN_NAME}, scale: 2", "the name a may lead to another task"),
        (f"{OWN_NAME}, deploy: {{update_config: {{order: start-first}}}}", ""),
        ("healthcheck: {test: 'a ping'}, scale: 2", ""),
        ("ipc: host, shm_size: 1g", "shm_size is ignored"),
        ("security_opt: ['label:disable']", "label:disable is ignored"),
        ("depends_on: {b: {restart: true}}", "an update of b restarts no other service"),
        ("depends_on: {b: {restart: false}}", ""),
        ("restart: always", ""),
        ("volumes: [{type: bind, source: /a, target: /a, tmpfs: {size: 1m}}]", "tmpfs is ignored for a mount of type"),
        ("volumes: [{type: bind, source: /a, target: /a, bind: {selinux: z}}]", "selinux is ignored"),
        ("tmpfs: '/t:odd'", 'the unknown option "odd" is ignored'),
    ],
)
def test_what_must_differ_is_said(settings, warning):
    warnings = sentences(stack(f"a: {{image: i, {settings}}}", "b: {image: i}"))
    assert [warning in each for each in warnings] == [True] * bool(warning)


@pytest.mark.parametrize("setting", ["entrypoint: a && b", "command: a; b", "command: a=b&c | d", "command: a >log"])
def test_a_command_that_needs_a_shell_is_refused(setting):
    with pytest.raises(InvalidArgument, match=r"no shell runs this.*write \[sh, -c, COMMAND\]"):
        stack(f"a: {{image: i, {setting}}}")


def test_only_a_service_that_neither_restarts_nor_serves_may_finish():
    keys = ("restart: always", "deploy: {replicas: 1}", "ports: [80]", "expose: [80]", "healthcheck: {test: a}")
    made = stack("base: {image: i}", *(f"s{number}: {{image: i, {key}}}" for number, key in enumerate(keys)))
    assert [name.partition("_")[2] for name in made.may_finish] == ["base"]


def test_the_number_of_errors_is_limited():
    with pytest.raises(InvalidArgument) as caught:
        stack(*(f"s{number}: {{image: i, ports: [a]}}" for number in range(300)))
    lines = caught.value.message.splitlines()
    assert (len(lines), lines[-1]) == (101, "there may be more errors")


def awaited_by(spec) -> dict[str, str]:
    return dict(DEPENDS_ON.of(spec["Labels"]))
