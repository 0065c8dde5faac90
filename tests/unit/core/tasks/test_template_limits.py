"""Templates have bounded cost, and their errors show no secrets."""

from __future__ import annotations

import pytest

from shoal.core.services.data_sources import sources_of
from shoal.core.services.placeholders import MAX_NAME_STEPS, Context, expand
from shoal.core.tasks.container_config import check_placeholders
from shoal.core.tasks.payload_files import Payloads, container_files
from shoal.core.validation.payload import validate_secret
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.containers.spec import (
    ConfigReference,
    ContainerSpec,
    Driver,
    Mount,
    ReferenceFileTarget,
    SecretReference,
)
from shoal.model.objects import Config, Secret
from shoal.model.specs import ConfigSpec, SecretSpec, ServiceSpec, TaskSpec
from tests.caps import capped

GOLANG = Driver(name="golang")
MEGABYTE = '{{$a := "12345678"}}' + "{{$a = print $a $a}}" * 17
EXCESSIVE = {
    "doubling": MEGABYTE + "{{$a = print $a $a}}" * 30,
    "doubling by quoting": '{{$a := "\\\\"}}' + '{{$a = printf "%q" $a}}' * 50,
    "many arguments": MEGABYTE + "{{print" + " $a" * 5000 + "}}",
    "a long separator": MEGABYTE + "{{join $a" + " 1" * 5000 + "}}",
    "many variables with large values": MEGABYTE + "{{$b := print $a 1}}" * 5000,
    "padding": '{{printf "' + "%999d" * 9000 + '"' + " 1" * 9000 + "}}",
    "empty loops": "{{range $.Service.Labels}}" * 12 + "{{end}}" * 12,
    "printing a map in loops": "{{range $.Service.Labels}}" * 6 + "{{$a := print $}}" + "{{end}}" * 6,
    "searching variables": "{{$a := 1}}" * 15_000 + "{{$b := $}}" * 15_000,
    "many actions": "{{1}}" * 800_000,
    "comments without end": "{{/*}}" * 100_000,
    "a long number": "{{" + "9" * 5000 + "}}",
    "an unclosed action": "{{" + " " * 3_000_000,
    "only braces": "{{" * 1_000_000,
}


def make_context() -> Context:
    return Context(
        service_id="s", service_name="web", service_labels={f"label{n}": "value" for n in range(20)}, node_id="n",
        node_hostname="host", node_architecture="x86_64", node_os="linux", task_id="t", task_name="web", task_slot="1",
    )  # fmt: skip


@pytest.mark.parametrize("name", EXCESSIVE)
def test_an_excessive_template_is_refused_briefly(name: str) -> None:
    with capped(), pytest.raises(InvalidArgument, match=r"^Env: .*(at most|exceeds|more than|unclosed)") as caught:
        expand(EXCESSIVE[name], make_context(), "Env")
    assert len(caught.value.message) < 5000


def test_the_templates_of_a_container_share_their_limits() -> None:
    context = make_context()
    assert len(expand(MEGABYTE + "{{$a}}", context, "Env")) == 1 << 20
    with capped(), pytest.raises(InvalidArgument, match="at most"):
        [expand(MEGABYTE + "{{$a}}", context, "Env") for _ in range(1000)]


def service_with(source: str = "data", hostname: str = "") -> ServiceSpec:
    container = ContainerSpec(hostname=hostname, mounts=(Mount(type="volume", source=source, target="/data"),))
    labels = {str(number): "" for number in range(30)}
    return ServiceSpec(name="web", labels=labels, task_template=TaskSpec(container_spec=container))


COSTLY_NAME = "a{{range .Service.Labels}}{{range $.Service.Labels}}{{end}}{{end}}"


@pytest.mark.parametrize(("field", "name"), [("source", "--mount source"), ("hostname", "--hostname")])
def test_what_the_leader_expands_for_each_slot_has_a_small_limit(field: str, name: str) -> None:
    assert expand(COSTLY_NAME, replace(make_context(), service_labels=service_with().labels), "Env") == "a"
    with pytest.raises(InvalidArgument, match=f"{name}: .* at most {MAX_NAME_STEPS} steps"):
        check_placeholders(service_with(**{field: COSTLY_NAME}))


def test_it_holds_for_slots_that_were_not_tried() -> None:
    source = '{{if eq .Task.Slot "7"}}' + COSTLY_NAME + "{{else}}b{{end}}"
    check_placeholders(service_with(source))
    assert [sources_of(service_with(source), "id", slot)[0].name for slot in (1, 7)] == ["b", source]


def test_a_large_real_template_is_expanded() -> None:
    text = expand(("server {{.Service.Name}};" + " " * 150) * 5000, make_context(), "config")
    assert text.count("server web;") == 5000


def error_of(config: str = "x", secret: str = "x") -> str:
    def target(name: str) -> ReferenceFileTarget:
        return ReferenceFileTarget(name=name)

    spec = ContainerSpec(
        secrets=tuple(SecretReference(secret_id=each, secret_name=each, file=target(each)) for each in ("pw", "own")),
        configs=(ConfigReference(config_id="c", config_name="c", file=target("c")),),
    )
    payloads = Payloads(
        secrets={
            "pw": Secret(id="pw", spec=SecretSpec(name="pw", data=b"hunter2")),
            "own": Secret(id="own", spec=SecretSpec(name="own", data=secret.encode(), templating=GOLANG)),
        },
        configs={"c": Config(id="c", spec=ConfigSpec(name="c", data=config.encode(), templating=GOLANG))},
    )
    with pytest.raises(InvalidArgument, match="failed to expand") as caught:
        container_files(spec, payloads, make_context())
    return caught.value.message


@pytest.mark.parametrize(
    "action",
    ["index $s 1", 'index "a" $s', "range $s}}{{end", "secret $s", "config $s", "lt $s 1", "$s.Field", "eq $s 1"],
)
def test_an_error_does_not_show_a_value_from_a_secret(action: str) -> None:
    assert "hunter2" not in error_of(config='{{$s := secret "pw"}}{{' + action + "}}")


@pytest.mark.parametrize("text", ["{{hunter2}}", '{{index "hunter2" 1}}', "{{.hunter2}}", "{{$hunter2}}"])
def test_an_error_does_not_quote_a_template_that_is_a_secret(text: str) -> None:
    assert "hunter2" not in error_of(secret=text)


@pytest.mark.parametrize("text", ["{{hunter2", "{{hunter2!}}", "{{end hunter2}}"])
def test_the_refusal_of_a_new_secret_does_not_quote_it(text: str) -> None:
    with pytest.raises(InvalidArgument, match="not a valid template") as caught:
        validate_secret(SecretSpec(name="own", data=text.encode(), templating=GOLANG))
    assert "hunter2" not in caught.value.message
