"""A service whose tasks every node would reject is refused when it is submitted."""

from __future__ import annotations

import pytest

from shoal.errors import InvalidArgument
from shoal.language.golang_json import decode_value
from shoal.manager.control.service_plans import ServiceUpdate, new_service, updated_service
from shoal.model.actions import Create, Replace
from shoal.model.base import replace
from shoal.model.containers.spec import Driver
from shoal.model.objects import Config, Plugin, Secret
from shoal.model.specs import ConfigSpec, ReplicatedService, SecretSpec, ServiceMode, ServiceSpec
from tests.doubles.swarm import PureSwarm

GOLANG = Driver(name="golang")
APP = {"ConfigID": "c", "ConfigName": "app", "File": {"Name": "app"}}
KEY = {"SecretID": "s", "SecretName": "key", "File": {"Name": "key"}}


def spec(task=None, **container) -> ServiceSpec:
    template = {"ContainerSpec": {"Image": "busybox", **container}, **(task or {})}
    return decode_value({"Name": "web", "TaskTemplate": template}, ServiceSpec)


def logging(driver: str, **options: str) -> ServiceSpec:
    return spec({"LogDriver": {"Name": driver, "Options": {key.replace("_", "-"): options[key] for key in options}}})


def reserving(**resource) -> ServiceSpec:
    return spec({"Resources": {"Reservations": {"GenericResources": [resource]}}})


def volume(name: str, driver: str = "", **options: str) -> ServiceSpec:
    settings = {"DriverConfig": {"Name": driver, "Options": options}}
    return spec(Mounts=[{"Type": "volume", "Source": name, "Target": "/v", "VolumeOptions": settings}])


def submit(asked: ServiceSpec, swarm: PureSwarm | None = None):
    return new_service((swarm or PureSwarm()).view, "id", asked, "", 1)


def with_templates(config: str, secret: str = "pa55") -> PureSwarm:
    swarm = PureSwarm()
    swarm.apply(
        Create(object=Config(id="c", spec=ConfigSpec(name="app", data=config.encode(), templating=GOLANG))),
        Create(object=Secret(id="s", spec=SecretSpec(name="key", data=secret.encode(), templating=GOLANG))),
    )
    return swarm


@pytest.mark.parametrize(
    ("asked", "text"),
    [
        (logging("awslogs"), 'no node has the log driver "awslogs"; use one of fluentd'),
        (logging("json-file", max_size="large"), "max-size"),
        (logging("local", colour="red"), "unknown log opt 'colour'"),
        (logging("gelf", gelf_address="http://a"), "gelf-address"),
        (spec(StopSignal="SIGNAL"), "invalid signal"),
        (spec(CapabilityAdd=["FLY"]), "FLY"),
        (spec(Ulimits=[{"Name": "nofile", "Soft": 2, "Hard": 1}]), "soft limit must be less"),
        (spec(Sysctls={"vm.max_map_count": "262144"}), "vm.max_map_count"),
        (spec({"Networks": [{"Target": "host"}]}, Sysctls={"net.core.somaxconn": "1"}), "with the host's network"),
        (spec(Dir="app"), "absolute path"),
        (spec(OomScoreAdj=2000), "1000"),
        (spec({"Resources": {"Limits": {"MemoryBytes": 5 << 20}}}), "6MB"),
        (volume("my data"), "invalid characters"),
        (volume("data", type="nfs"), "missing required option"),
        (reserving(NamedResourceSpec={"Kind": "gpu", "Value": "a"}), "such as gpu=1"),
        (reserving(DiscreteResourceSpec={"Kind": "gpu", "Value": "many"}), "such as gpu=1"),
    ],
)
def test_what_no_node_can_run_is_refused(asked, text) -> None:
    with pytest.raises(InvalidArgument, match=text):
        submit(asked)


@pytest.mark.parametrize(
    "asked",
    [
        logging("loki", anything="goes"),
        logging("gelf"),
        logging("", syslog_address="tcp://a:1"),
        spec(CapabilityAdd=["ALL"], Init=True, OomScoreAdj=-500, Ulimits=[{"Name": "memlock", "Soft": -1, "Hard": -1}]),
        spec({"Resources": {"Limits": {"NanoCPUs": 512 * 10**9}}}),
        volume("my data", "sshfs", sshcmd="a"),
        volume("data-{{.Task.Slot}}"),
        reserving(DiscreteResourceSpec={"Kind": "gpu", "Value": 1}),
    ],
)
def test_what_depends_on_the_node_is_accepted(asked) -> None:
    assert submit(asked).spec.name == "web"


def test_a_plugin_may_have_the_name_of_a_driver_that_is_missing() -> None:
    swarm = PureSwarm()
    node = swarm.node("n1")
    description = replace(node.description, plugins=(Plugin(type="Log", name="awslogs:latest"),))
    swarm.apply(Replace(object=replace(node, description=description)))
    assert submit(logging("awslogs"), swarm).spec.task_template.log_driver.name == "awslogs"


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ('{{ env "A" | urlquery }}', 'function "urlquery" is not supported'),
        ('{{ if eq .Node.Hostname "db" }}{{ upper "a" }}{{ end }}', 'function "upper" is not defined'),
        ('{{ secret "other" }}', "no secret with this target"),
        ("{{ .Service.Nmae }}", "Nmae is not defined"),
    ],
)
def test_a_template_that_always_fails_is_refused(template, text) -> None:
    with pytest.raises(InvalidArgument, match=f"config app: .*{text}"):
        submit(spec(Configs=[APP], Secrets=[KEY]), with_templates(template))


@pytest.mark.parametrize(
    "template",
    ['{{ if true }}{{ secret "key" }}{{ end }}', "{{ secret .Node.Hostname }}", '{{ index (secret "key") "a" }}'],
)
def test_a_template_that_works_or_depends_on_a_node_or_secret_is_accepted(template) -> None:
    assert submit(spec(Configs=[APP], Secrets=[KEY]), with_templates(template)).spec.name == "web"


def test_the_refusal_does_not_quote_a_secret() -> None:
    with pytest.raises(InvalidArgument, match="secret key: ") as caught:
        submit(spec(Secrets=[KEY]), with_templates("a", "{{ hunter2 }}"))
    assert "hunter2" not in caught.value.message


def test_the_owner_of_a_file_is_a_number() -> None:
    with pytest.raises(InvalidArgument, match='"www" is not a numeric'):
        submit(spec(Secrets=[KEY | {"File": {"Name": "key", "UID": "www"}}]), with_templates("a"))


def test_a_stored_service_can_be_scaled_but_not_broken_in_another_way() -> None:
    swarm = PureSwarm()
    valid = submit(spec()).spec
    broken = replace(valid, task_template=replace(valid.task_template, log_driver=Driver(name="awslogs")))
    service = swarm.service(swarm.create(broken))

    def update(asked: ServiceSpec) -> ServiceSpec:
        return updated_service(swarm.view, service, ServiceUpdate(version=service.meta.version, spec=asked), 1).spec

    scaled = replace(broken, mode=ServiceMode(replicated=ReplicatedService(replicas=0)))
    assert update(scaled) == scaled
    with pytest.raises(InvalidArgument, match="gcplogs"):
        update(logging("gcplogs"))
