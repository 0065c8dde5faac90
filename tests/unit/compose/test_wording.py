"""Specs and their differences in the words of a Compose file."""

import re
import types
import typing

import msgspec
import pytest

from shoal.compose.wording import changes, settings_of, unwritten_changes, with_network_names
from shoal.model.base import Spec, docker_name
from shoal.model.specs import ServiceSpec
from tests.unit.compose.test_stacks import service

# managers set them, or the API never shows them
NOT_IN_FILES = {"Kept", "ForceUpdate", "Runtime", "SecretID", "ConfigID", "Version", "PullOptions"}


def in_container(**fields):
    return {"TaskTemplate": {"ContainerSpec": fields}}


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("command: [sh, -c, 'a b']", "command: nothing -> sh -c 'a b'"),
        ("entrypoint: [run]", "entrypoint: nothing -> run"),
        ("environment: {A: '1'}", "environment.A: nothing -> 1"),
        ("environment: {A: ''}", 'environment.A: nothing -> ""'),
        ("labels: {a.b: c}", "labels.a.b: nothing -> c"),
        ("working_dir: /srv", "working_dir: nothing -> /srv"),
        ("init: true", "init: nothing -> true"),
        ("stop_grace_period: 90s", "stop_grace_period: nothing -> 1m30s"),
        ("cap_add: [KILL, CHOWN]", "cap_add: nothing -> CAP_CHOWN; CAP_KILL"),
        ("ports: ['8080:80']", "ports: nothing -> 8080:80"),
        ("ports: [{target: 53, protocol: udp, mode: host}]", "ports: nothing -> 53/udp (mode host)"),
        ("volumes: ['/a:/b:ro']", "volumes: nothing -> /a:/b:ro"),
        ("tmpfs: '/t:size=1m,mode=700'", "volumes: nothing -> /t (tmpfs.mode 0700, tmpfs.size_bytes 1MiB, type tmpfs)"),
        ("ulimits: {nofile: {soft: 1, hard: 2}}", "ulimits.nofile: nothing -> 1:2"),
        ("healthcheck: {start_period: 5m}", "healthcheck.start_period: nothing -> 5m0s"),
        ("logging: {driver: local}", "logging.driver: nothing -> local"),
        ("deploy: {replicas: 0}", "deploy.replicas: 1 -> 0"),
        ("deploy: {labels: {a: b}}", "deploy.labels.a: nothing -> b"),
        ("deploy: {resources: {limits: {cpus: '0.5'}}}", "deploy.resources.limits.cpus: nothing -> 0.5"),
        ("deploy: {resources: {limits: {memory: 1536M}}}", "deploy.resources.limits.memory: nothing -> 1.5GiB"),
        ("deploy: {placement: {max_replicas_per_node: 2}}", "deploy.placement.max_replicas_per_node: nothing -> 2"),
    ],
)
def test_a_change_is_told_as_it_was_written(text, line):
    assert changes(service("deploy: {replicas: 1}"), service(text) | _replicas(text)) == [line]


def _replicas(text):
    return {} if "replicas: 0" in text else {"Mode": {"Replicated": {"Replicas": 1}}}


def examples(kind):
    """Yield pairs of values of a type that differ in a single place, for every place."""
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if origin is types.UnionType:
        yield from examples(arguments[0])
    elif origin is tuple:
        yield from (([one], [other]) for one, other in examples(arguments[0]))
    elif origin is dict:
        yield {"k": "one"}, {"k": "other"}
    elif issubclass(kind, Spec):
        for field in msgspec.structs.fields(kind):
            if (name := docker_name(field.name)) not in NOT_IN_FILES:
                yield from (({name: one}, {name: other}) for one, other in examples(field.type))
    else:
        yield {str: ("one", "other"), int: (1, 2), float: (0.1, 0.2), bool: (False, True)}[kind]


def test_no_field_changes_untold_or_in_the_words_of_the_api():
    pairs = [(one, other) for one, other in examples(ServiceSpec) if "Name" not in one]
    assert len(pairs) > 100
    for one, other in pairs:
        lines = changes(one, other)
        assert lines, other
        assert not re.search(r"[A-Z][a-z]|[\[\]{}]", "".join(lines)), lines
        assert not changes(other, other)


def test_values_that_may_be_passwords_can_be_hidden():
    before, after = in_container(Env=["A=old", "B=gone", "D"]), in_container(Env=["A=new", "C=added", "D"])
    assert changes(before, after, hides_values=True) == [
        "environment.A: changed",
        "environment.B: ••• -> nothing",
        "environment.C: nothing -> •••",
    ]


def test_options_of_volume_drivers_are_never_shown():
    def mounts(password):
        options = {"DriverConfig": {"Options": {"password": password}}}
        return in_container(Mounts=[{"Type": "volume", "Source": "v", "Target": "/a", "VolumeOptions": options}])

    assert changes(mounts("old"), mounts("new")) == ["volumes: v:/a: its options are changed"]
    assert changes({}, mounts("new")) == ["volumes: nothing -> v:/a"]


def test_the_image_of_a_stack_is_told_once():
    def deployed(image):
        return in_container(Image=image) | {"Labels": {"com.docker.stack.image": image}}

    assert changes(deployed("a"), deployed("b")) == ["image: a -> b"]


def test_equal_ports_are_counted():
    one, two = ({"EndpointSpec": {"Ports": [{"TargetPort": 80}] * count}} for count in (1, 2))
    assert changes(one, two) == ["ports: nothing -> 80"]


def test_revisions_also_differ_in_data_and_restarts():
    def revision(version, forced=0):
        file = {"Name": "/page", "UID": "0", "GID": "0", "Mode": 0o444}
        container = {"Configs": [{"ConfigName": "page", "Version": version, "File": file}], "Args": []}
        return {"TaskTemplate": {"ContainerSpec": container, "ForceUpdate": forced}}

    assert [each.text for each in settings_of(revision(1))] == ["page (target /page)"]
    assert changes(revision(1), revision(2, forced=1)) == []
    assert unwritten_changes(revision(1), revision(2)) == ["configs: page: new data"]
    assert unwritten_changes(revision(2), revision(1, 1)) == ["configs: page: earlier data", "all tasks are restarted"]


def test_networks_are_named():
    spec = {"TaskTemplate": {"Networks": [{"Target": "id", "Aliases": ["db"]}]}}
    assert changes({}, with_network_names(spec, {"id": "back"})) == ["networks: nothing -> back (aliases db)"]
    assert with_network_names({"TaskTemplate": {}}, {}) == {"TaskTemplate": {}}


def test_empty_values_are_shown_where_they_mean_something():
    template = {"ContainerSpec": {"CapabilityAdd": ["B", "A"], "OomScoreAdj": 0, "StopGracePeriod": 0}}
    spec = {"Name": "web", "Mode": {"Global": {}}, "Labels": {"a": ""}, "TaskTemplate": template}
    expected = {"deploy.mode": "global", "deploy.labels.a": '""', "cap_add": "A; B", "stop_grace_period": "0s"}
    assert {each.key: each.text for each in settings_of(spec)} == expected
    assert unwritten_changes({}, spec) == []
