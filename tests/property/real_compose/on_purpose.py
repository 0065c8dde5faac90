"""Where Shoal reads a project differently from Compose, and why. The manual has the same table.

Each row has an example, which must still differ. `covers` recognizes the row in generated projects and in others'
files; the generator doesn't make the rows that lack it.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import NamedTuple

from tests.property.real_compose.comparison import ONLY_COMPOSE_REFUSES, ONLY_SHOAL_REFUSES, Difference
from tests.property.real_compose.projects import Sample


class Row(NamedTuple):
    case: str
    reason: str
    example: Sample
    covers: Callable[[str, Difference], object] = lambda _text, _difference: False


def example(*documents: str, **other_files: str) -> Sample:
    """`sub__a_env` stands for the file `sub/a.env`."""
    files = {name.replace("__", "/").replace("_", "."): text for name, text in other_files.items()}
    return Sample({"compose.yaml": "\n---\n".join(documents), **files})


def web(settings: str) -> str:
    return f"services: {{web: {{image: app, {settings}}}}}"


def _is_tag_on_one_entry(text: str, difference: Difference) -> object:
    if difference.path.endswith("/Hosts"):
        return re.search(r"extra_hosts: \{[^}]*: !", text) and set(difference.shoal) < set(difference.compose)
    if re.search("/Networks$|_default/|/shoal.depends-on$", difference.path):
        return re.search(r"(networks|depends_on): \{[^{}]*\w: !reset.*\1: \[", text) and "extends" in text
    *_, mapping, name = ["", *difference.path.split("/")]
    is_entry = mapping in ("Env", "Labels", "ServiceLabels", "Sysctls", "args", "labels", "contexts")
    return is_entry and f"{name}: !reset" in text


def _is_variable_of_included_project(text: str, difference: Difference) -> object:
    _, is_variable, name = difference.path.partition("/Env/")
    # the generator's env files make B of FROM_DOTENV, and D of B and OF_FOLDER
    sources = {"B": "A|B|FROM_DOTENV", "D": "A|B|FROM_DOTENV|OF_FOLDER"}.get(name, re.escape(name))
    return is_variable and "include:" in text and re.search(rf"\b({sources}): (!override )?null", text)


def _is_repeated_element(text: str, difference: Difference) -> object:
    name = re.escape(difference.path.rpartition("/")[2])
    entries = re.findall(rf'"{name}(?:=([^"]*))?"|\b{name}: (?:!override )?"?([^",}}]*)', text)
    values = [listed or mapped for listed, mapped in entries]
    values = [value.lower().replace("null", "") for value in values]
    if len(values) > 2 and len(set(values)) < len(values):
        return "extends" in text or "include" in text
    # an included service inherits the value, and extends the same base again in the including file
    extending_documents = [line for line in text.splitlines() if "extends" in line]
    if len(values) > 1 and len(extending_documents) > 1 and "include:" in text:
        return True
    has_identity = re.search("/(Mounts|Secrets|Configs|Ports|shoal.devices)", difference.path)
    repeated = r'("[^" ]*:[/\d][^"]*"|"(?:key|site|/dev/fuse)")[],].*\1[],]'
    # one line is one document, but with what it includes or extends, the entries may be in any file
    return has_identity and any(
        re.search(repeated, text if "include:" in line or "{file:" in line else line, re.DOTALL)
        for line in text.splitlines()
        if "extends" in line
    )


def _is_port_in_two_spellings(text: str, difference: Difference) -> object:
    if not difference.path.endswith("/Ports") or not re.search("extends|include", text):
        return False
    of_compose, of_shoal = ([port | {"PublishMode": ""} for port in ports or ()] for ports in difference[1:])
    return of_compose == of_shoal


TABLE = (
    Row(
        "a project that only Compose refuses",
        "Shoal accepts what `docker stack deploy` does and a little more, such as a cycle of dependencies, "
        "and merges spellings that Compose can't",
        example(web("depends_on: [web]")),
        lambda _text, difference: difference.path == ONLY_COMPOSE_REFUSES,
    ),
    Row(
        "a setting that a swarm can't honour",
        "Shoal refuses it, with a remedy, rather than run the service without it",
        example(web("post_start: [{command: run}]")),
        lambda _text, difference: (
            difference.path == ONLY_SHOAL_REFUSES
            and all(re.search("(not|n't) available|can't share", line) for line in difference.shoal.splitlines())
        ),
    ),
    Row(
        "`!reset` or `!override` on one variable, label, host, network or dependency",
        "it always takes effect. Compose skips it if the earlier values are a list, or have been merged before",
        example(web("environment: [DEBUG=1]"), web("environment: {DEBUG: !reset null}")),
        _is_tag_on_one_entry,
    ),
    Row(
        "`!reset` beside `<<`, or on a whole service that the same file includes",
        "it takes effect, and so does `!override` on such a service. Compose keeps the earlier value",
        example("x-base: &base {user: root}\n" + web("<<: *base, user: !reset null")),
        lambda text, difference: re.search(r"(?m)^.*include:.*\b(web|api|db): !override \{.*image", text),
    ),
    Row(
        "`NAME:` without a value in the `environment` of an included file",
        "it comes from that project's `.env`. Compose does that only for the spelling `- NAME`",
        example("include: [sub/c.yaml]", sub__c_yaml=web("environment: {A: null}"), sub___env="A=1\n"),
        _is_variable_of_included_project,
    ),
    Row(
        "a variable, mount or other entry that a service sets back to an earlier value, through `extends` or `include`",
        "the last one wins. Compose may skip it as known, and keep what had replaced it in between",
        example(
            "services: {a: {image: app, volumes: ['/one:/data']}, b: {extends: a, volumes: ['/two:/data']},"
            " web: {extends: b, volumes: ['/one:/data']}}"
        ),
        _is_repeated_element,
    ),
    Row(
        "two constraints with `==` on the same attribute",
        "the later file's replaces the earlier one, as no node could meet both",
        example(
            *(web(f"deploy: {{placement: {{constraints: [node.role=={role}]}}}}") for role in ("manager", "worker"))
        ),
        lambda _text, difference: (
            difference.path.endswith("/Constraints")
            and {"node.role==manager", "node.role==worker"} <= set(difference.compose)
        ),
    ),
    Row(
        "one port in two spellings, with different modes",
        "the later entry replaces the earlier one. Compose may keep the earlier one, or both",
        example(web("ports: ['80:80']"), web("ports: [{target: 80, published: 80, mode: host}]")),
        _is_port_in_two_spellings,
    ),
    Row(
        "a list of `gpus` that is merged with `gpus: all`",
        "the service gets both. Compose does that between files, but not within one",
        example("services: {a: {image: app, gpus: all}, web: {extends: a, gpus: [{count: 1}]}}"),
        lambda text, difference: (
            difference.path.endswith("/shoal.devices")
            and re.search('gpus: (!override )?"all"', text)
            and "gpu=" in str(difference.shoal)
        ),
    ),
    Row(
        "several address pools of a network, and a later file with pools",
        "each pool keeps the settings of its own subnet. Compose may give it those of another",
        example(
            web("networks: [n]") + "\nnetworks: {n: {ipam: {config: [{subnet: 10.1.0.0/24}, "
            "{subnet: 10.2.0.0/24, gateway: 10.2.0.9}]}}}",
            "networks: {n: {ipam: {config: [{subnet: 10.1.0.0/24}]}}}",
        ),
        lambda _text, difference: (
            difference.path.endswith("/IPAM/Config")
            and {"Subnet": "10.1.0.0/24", "Gateway": "10.2.0.9"} in (difference.compose or ())
        ),
    ),
    Row(
        "a variable in a `label_file`",
        "it comes from the project. Compose leaves a gap",
        example(web("label_file: a.labels"), a_labels="host=$NAME\n", _env="NAME=shop\n"),
    ),
    Row(
        "a name without a value or a line break at the end of an env file",
        "it is read like any other line. Compose makes it the value of a variable without a name",
        example(web("env_file: a.env"), a_env="NAME"),
    ),
    Row(
        "a relative `device` of a volume with `o: bind`",
        "it is relative to the project even without `driver: local`, since a node has no current folder",
        example(
            web("volumes: ['data:/data']") + "\nvolumes: {data: {driver_opts: {o: bind, type: none, device: ./d}}}"
        ),
    ),
    Row(
        "`;`, `&`, `<`, `>` or a pipe in a `command` that is a string",
        "the program gets it with what follows, as from `docker stack deploy`, and a warning says so. "
        "Compose ends the command there",
        example(web("command: one && two")),
        lambda _text, difference: (
            difference.path.endswith(("/Args", "/Command"))
            and re.search("[;&<>|]", "".join(difference.shoal[len(difference.compose) :]))
        ),
    ),
    Row(
        "default names of different styles, such as `compose.yaml` with `docker-compose.override.yml`",
        "Shoal reads only the override of the file's own style, and a warning names Compose's choice",
        Sample({"compose.yaml": web("user: a"), "docker-compose.override.yml": web("user: b")}),
    ),
    Row(
        "`COMPOSE_FILE` in the project's `.env`, and a start from a subfolder",
        "it counts, as in the project's folder. "
        "Compose reads the default files instead, which may be those for development",
        Sample(
            {"compose.yaml": web("user: a"), "live.yaml": web("user: b"), ".env": "COMPOSE_FILE=live.yaml\n"},
            start_folder="src",
        ),
    ),
    Row(
        "a start in another git repository below a project",
        "Shoal finds no project, so that `stack rm` or `stop` can't hit the wrong one. Compose takes the outer project",
        Sample({"compose.yaml": web("user: a"), "other/.git/HEAD": ""}, start_folder="other"),
    ),
)


def reason_for(sample: Sample, difference: Difference) -> Row | None:
    text = "\n".join(sample.texts().values())
    return next((row for row in TABLE if row.covers(text, difference)), None)
