"""What a step of `pre_start` gets, and the keys that are refused because nothing could honour them."""

import copy

import pytest

from shoal.compose.converting.pre_start import dropped_steps, owner_of_step_key, with_images_of_services, with_releases
from shoal.compose.image_users import user_of_image
from shoal.errors import InvalidArgument
from tests.unit.compose.advice import sentences
from tests.unit.compose.files import Files, service

PROJECT = """
services:
  web:
    build: .
    user: www
    entrypoint: serve
    environment: {A: 1, B: 2}
    volumes: [data:/data]
    secrets: [key]
    ports: ["80:80"]
    labels: {traefik.enable: true}
    networks: {back: {aliases: [site]}}
    depends_on: {db: {condition: service_healthy}}
    deploy: {replicas: 2, placement: {constraints: [node.role==worker]}, labels: {shoal.https: a.b, shoal.home: h1}}
    pre_start:
      - {command: migrate, environment: [B=3], per_replica: false}
      - {image: tools}
  db: {image: db, depends_on: [web], pre_start: []}
volumes: {data: }
networks: {back: }
secrets: {key: {content: k}}
"""
FIRST, SECOND = "st_web-pre-start-1", "st_web-pre-start-2"


def container(spec):
    return spec["TaskTemplate"]["ContainerSpec"]


def test_a_step_has_the_files_and_networks_of_its_service_but_gets_no_requests():
    stack = Files({"c.yml": PROJECT}).stack()
    web, first, second = (stack.services[name] for name in ("st_web", FIRST, SECOND))
    for key in ("Image", "Mounts", "Secrets", "User"):
        assert container(first)[key] == container(web)[key]
    assert (container(first)["Args"], container(first)["Env"]) == (["migrate"], ["A=1", "B=3"])
    assert (container(second)["Image"], container(second).get("User")) == ("tools", None)
    assert first["TaskTemplate"]["Networks"] == [{"Target": "st_back", "Aliases": ["web-pre-start-1"]}]
    assert first["TaskTemplate"]["Placement"] == web["TaskTemplate"]["Placement"]
    assert (first["EndpointSpec"], first["Mode"], first["Labels"]["shoal.home"]) == ({}, {"Replicated": {}}, "h1")
    assert not {"shoal.https", "traefik.enable"} & {*first["Labels"], *container(first)["Labels"]}
    assert "Command" not in container(first)
    assert any("runs once, on one node" in warning for warning in sentences(stack))


def test_a_service_waits_for_its_steps_even_in_a_cycle():
    cycle = Files({"c.yml": PROJECT}).stack().services
    assert cycle["st_web"]["Labels"]["shoal.depends-on"] == f"{SECOND}:completed"
    assert cycle[SECOND]["Labels"]["shoal.depends-on"] == f"{FIRST}:completed"
    plain = Files({"c.yml": PROJECT.replace("depends_on: [web], ", "")}).stack().services
    assert plain[FIRST]["Labels"]["shoal.depends-on"] == "st_db:running"


def test_steps_change_with_the_containers_of_their_service():
    specs = Files({"c.yml": PROJECT}).stack().services
    deployed = with_releases(specs, {})
    assert with_releases(specs, deployed) == deployed
    for change in (
        lambda web: container(web).update(Image="new"),
        lambda web: web["TaskTemplate"].update(ForceUpdate=1),
    ):
        changed = copy.deepcopy(specs)
        change(changed["st_web"])
        assert with_releases(changed, deployed)[SECOND] != deployed[SECOND]
    services = {name: {"Spec": spec} for name, spec in deployed.items()}
    assert (dropped_steps(services, ["st_web", FIRST]), dropped_steps(services, ["st_db"])) == ([SECOND], [])


def test_a_step_takes_no_name_of_a_service():
    with pytest.raises(InvalidArgument, match="needs the name of the service web-pre-start-1"):
        Files({"c.yml": PROJECT.replace("  db: {image", "  web-pre-start-1: {image: i}\n  db: {image")}).stack()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("pre_start: [{command: a, per_replica: true}]", r"pre_start\[0\]: per_replica isn't available"),
        ("pre_start: [{user: a}]", "command is missing"),
        ("pre_start: [{command: []}]", "command is missing"),
        ("pre_start: [{comand: a}]", "did you mean command"),
        ("pre_start: [{command: a}]\nvolumes: [/data]\ndeploy: {}", "give that volume a fixed name"),
        ("post_start: [{command: a}]", "post_start isn't available for services: move"),
        ("pre_stop: [{command: a}]", "stop_signal"),
        ("volumes_from: [b]", "list the volumes"),
        ("use_api_socket: true", "docker.sock"),
        ("models: [m]", "run the model"),
        ("provider: {type: other}", "only the type postgres"),
        ("runtime: nvidia", "gpus: all"),
        ("uts: host", "write hostname"),
        ("cgroup: host", "/sys/fs/cgroup"),
        ("userns_mode: keep-id", "set user"),
        ("device_cgroup_rules: ['c 188:* rmw']", "name the devices"),
        ("security_opt: [seccomp=./strict.json]", "write seccomp=unconfined"),
        ("security_opt: ['apparmor:mine']", "write apparmor=unconfined"),
        ("pid: service:b", "can't share a namespace"),
        ("pull_policy: sometimes", "must be always, missing"),
        ("memswap_limit: 1g", "set mem_limit"),
        ("memswap_limit: 1g\nmem_limit: 2g", "set mem_limit"),
    ],
)
def test_what_would_change_what_runs_is_refused(text, message):
    with pytest.raises(InvalidArgument, match=message):
        service(text)


@pytest.mark.parametrize(
    "text",
    [
        "post_start: []",
        "use_api_socket: false",
        "runtime: runc",
        "ipc: shareable",
        "cgroup: private",
        "userns_mode: host",
        "security_opt: [apparmor=docker-default]",
        "cpu_quota: -1",
        "cpu_period: 5000",
    ],
)
def test_a_key_without_an_effect_is_accepted(text):
    assert service(text) == service("")


@pytest.mark.parametrize(
    ("text", "swap_bytes"),
    [
        ("mem_limit: 1m\nmemswap_limit: 3m", 2 << 20),
        ("deploy: {resources: {limits: {memory: 1m}}}\nmemswap_limit: 1m", 0),
        ("mem_limit: 1m\nmemswap_limit: -1", -1),
        ("mem_limit: 1m\nmemswap_limit: 0", None),
        ("memswap_limit: -1", None),
    ],
)
def test_the_limit_of_compose_includes_the_memory(text, swap_bytes):
    resources = service(f"{text}\nmem_swappiness: 0")["TaskTemplate"]["Resources"]
    assert (resources.get("SwapBytes"), resources["MemorySwappiness"]) == (swap_bytes, 0)


def test_a_step_has_the_version_of_its_service_and_never_decides_about_that():
    def spec(image, **labels):
        labels["com.docker.stack.image"] = image.partition("@")[0]
        return {"Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": image}}}

    of_web = {"io.shoal.pre-start": "web"}
    specs = {"migrate": spec("app@new", **of_web), "seed": spec("tools@new", **of_web), "web": spec("app@old")}
    images = [found["TaskTemplate"]["ContainerSpec"]["Image"] for found in with_images_of_services(specs).values()]
    assert images == ["app@old", "tools@new", "app@old"]
    assert [user_of_image(specs, name, "app") for name in ("web", "worker")] == ["web", "web"]
    assert user_of_image(specs, "worker", "tools") == ""


def test_a_step_treats_the_data_as_its_service_does():
    labels = "{shoal.replaceable: all, shoal.stateful: 'false', shoal.update.progress-deadline: 1h}"
    text = f"services: {{a: {{image: i, deploy: {{labels: {labels}}}, pre_start: [{{command: b}}]}}}}"
    step, _ = Files({"c.yml": text}).stack().services.values()
    assert (step["Labels"]["shoal.replaceable"], step["Labels"]["shoal.stateful"]) == ("all", "false")
    assert step["Labels"]["shoal.update.progress-deadline"] == "1h"


def test_a_step_with_the_image_of_its_service_needs_a_command():
    with pytest.raises(InvalidArgument, match="command is missing"):
        Files({"c.yml": "services: {a: {image: i, pre_start: [{image: i}]}}"}).stack()


def test_a_variable_that_a_step_does_not_get_is_named():
    text = "services: {a: {image: i, pre_start: [{command: b, environment: [ADMIN, A=1]}]}}"
    (warning,) = sentences(Files({"c.yml": text}).stack())
    assert "write ADMIN=${ADMIN}" in warning


def test_the_name_of_a_step_tells_its_service():
    assert [owner_of_step_key(key) for key in ("web-pre-start-2", "web-pre-start-x", "web", "2")] == ["web", "", "", ""]
