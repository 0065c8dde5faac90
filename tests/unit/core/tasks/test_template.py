"""Braces in a spec that are meant for the program."""

import pytest

from shoal.core.services.placeholders import Context, expand
from shoal.errors import InvalidArgument

CONTEXT = Context(
    service_id="s",
    service_name="web",
    service_labels={},
    node_id="n",
    node_hostname="h",
    node_architecture="x86_64",
    node_os="linux",
    task_id="t",
    task_name="web.1.t",
    task_slot="1",
)


@pytest.mark.parametrize(
    ("text", "arrives"),
    [
        ("F=backup-%Y.{{ .Extension }}", "F=backup-%Y.{{ .Extension }}"),
        ("{{.Service.Name}}-{{ .Extension }}-{{.ID}}", "web-{{ .Extension }}-{{.ID}}"),
        ('A={{ index .Users "me" }}', 'A={{ index .Users "me" }}'),
        (r"A={{ .Name | replace '\n' }}", r"A={{ .Name | replace '\n' }}"),
    ],
)
def test_the_refusal_says_how_braces_arrive(text: str, arrives: str) -> None:
    with pytest.raises(InvalidArgument) as refused:
        expand(text, CONTEXT, "ContainerSpec.Env")
    _, said, remedy = refused.value.message.partition("; if the program should receive the braces, use ")
    assert said
    assert expand(remedy, CONTEXT, "ContainerSpec.Env") == arrives


def test_what_is_no_template_at_all_has_no_way_out() -> None:
    with pytest.raises(InvalidArgument) as refused:
        expand("A={{ .Name", CONTEXT, "ContainerSpec.Env")
    assert "meant for the program" not in refused.value.message
