"""The rarer settings and mistakes of Compose files, and how later files change earlier ones."""

import pytest

from shoal.compose.builds import image_builds
from shoal.compose.problems import Problems
from shoal.compose.stack import check_keys, make_stack
from shoal.core.effects.wording import sentence_of
from shoal.errors import InvalidArgument
from shoal.model.stacks.effects import obstacle
from tests.unit.compose.advice import sentences
from tests.unit.compose.files import Files, service

A = "services: {a: {image: i, %s}}\n"


def at(value, path):
    for key in path.split("."):
        value = value[int(key)] if key.isdecimal() else value[key]
    return value


@pytest.mark.parametrize(
    ("text", "path", "value"),
    [
        ("ulimits: {nproc: 5.0}", "ContainerSpec.Ulimits.0", {"Name": "nproc", "Soft": 5, "Hard": 5}),
        ("cpu_quota: 50000", "Resources.Limits", {"NanoCPUs": 500_000_000}),
        ("cpu_quota: 50000\ncpu_period: 25000", "Resources.Limits", {"NanoCPUs": 2 * 10**9}),
        ("cpu_quota: 50000\ncpus: 1", "Resources.Limits", {"NanoCPUs": 10**9}),
        ("group_add: 5", "ContainerSpec.Groups", ["5"]),
        ("healthcheck: {start_period: 1s}", "ContainerSpec.Healthcheck", {"StartPeriod": 10**9}),
        ("security_opt: ['seccomp=unconfined']", "ContainerSpec.Privileges.Seccomp", {"Mode": "unconfined"}),
        ("security_opt: ['apparmor:unconfined']", "ContainerSpec.Privileges.AppArmor", {"Mode": "disabled"}),
        ("logging: {driver: none}", "LogDriver", {"Name": "none"}),
        ("networks: {default: {driver_opts: {a: 1}}}", "Networks.0.DriverOpts", {"a": "1"}),
        ("tmpfs: '/t:size=1k,mode=700'", "ContainerSpec.Mounts.0.TmpfsOptions", {"SizeBytes": 1024, "Mode": 0o700}),
        ("volumes: ['/a:/a:z']", "ContainerSpec.Mounts.0", {"Type": "bind", "Source": "/a", "Target": "/a"}),
        (
            "volumes: [{type: bind, source: /a, target: /a, bind: {propagation: rslave, recursive: disabled}}]",
            "ContainerSpec.Mounts.0.BindOptions",
            {"Propagation": "rslave", "NonRecursive": True},
        ),
        (
            "volumes: [{type: tmpfs, target: /t, tmpfs: {size: 1k}}]",
            "ContainerSpec.Mounts.0.TmpfsOptions",
            {"SizeBytes": 1024},
        ),
        ("deploy: {restart_policy: {delay: 1s}}", "RestartPolicy", {"Delay": 10**9}),
        ("deploy: {placement: {max_replicas_per_node: 2}}", "Placement", {"MaxReplicas": 2}),
        ("deploy: {placement: {constraints: [a==b]}}", "Placement", {"Constraints": ["a==b"]}),
    ],
)
def test_what_a_setting_becomes(text, path, value):
    assert at(service(text)["TaskTemplate"], path) == value


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (A % "ports: 80", "must be a list: begin each element with a hyphen"),
        (A % "user: [a]", "must be a string, not a list; put it in quotes"),
        (A % "dns: [{a: b}]", "must be a string, not a mapping"),
        (A % "ports: [{target: 80, protocol: icmp}]", "must be one of tcp, udp, sctp, not icmp"),
        (A % "gpus: 2", "use all, or a list of devices"),
        (A % "restart: 'on-failure:x'", '"x" is not a number of attempts'),
        (A % "deploy: {endpoint_mode: odd}", "must be vip or dnsrr"),
        (A % "deploy: {update_config: {max_failure_ratio: half}}", 'must be a number, not "half"'),
        (A % "deploy: {update_config: {max_failure_ratio: true}}", 'must be a number, not "true"'),
        (A % "deploy: {placement: {preferences: [{}]}}", "spread is missing"),
        (A % "deploy: {resources: {reservations: {generic_resources: [{}]}}}", "with kind and value"),
        (A % "secrets: [{target: a}]", "source is missing"),
        (A % "volumes: [{type: image, target: /a}]", "mounts of type image are not available"),
        (A % "volumes: [{source: a}]", "target is missing"),
        (A % "volumes: [{type: tmpfs, source: a, target: /a}]", "source cannot be set"),
        (A % "volumes: [{type: tmpfs, target: /a, tmpfs: {mode: rwx}}]", "must be an octal mode"),
        (A % "volumes: [{type: bind, source: /a, target: /a, bind: {recursive: odd}}]", "recursive: must be one of"),
        (A % "tmpfs: '/t:size=big'", "size=big: "),
        (A % "env_file: [{required: false}]", "path is missing"),
        (A % "env_file: latin.env", "latin.env, line 1 is not text in UTF-8"),
        (A % "extra_hosts: {a: [[b]]}", "must be a list"),
        (A % "extends: {service: b, file: gone.yml}", "gone.yml: there is no such file; create it"),
        ("services: {a: {user: x}}", "image is missing"),
        ("services: {a: 5}", "must be a mapping"),
        ("web: {image: i}", 'a service must be below the key "services"'),
        ("include: [gone.yml]", "gone.yml: there is no such file; create it"),
        ("include: [{env_file: a}]", "path is missing"),
        ("include: ['https://example.org/c.yml']", "only local files can be included"),
        ("name: '${'", "is not closed"),
        ("secrets: {s: {}}", "needs one of file, environment, content, driver or external, and has none of them"),
        ("secrets: {s: {file: gone}}", "gone: there is no such file; create it"),
        ("secrets: {s: {environment: UNSET}}", "the variable UNSET is not set"),
    ],
)
def test_what_is_refused(text, message):
    with pytest.raises(InvalidArgument) as caught:
        Files({"c.yml": text, "latin.env": b"A=\xe4"}).stack()
    assert caught.value.message.startswith("/p/c.yml:1: ")
    assert message in caught.value.message


def test_options_of_volumes_networks_and_secrets():
    mounts = (
        "['v:/a:nocopy', {source: v, target: /b, volume: {nocopy: true, subpath: s, labels: {}}}, "
        "{source: v, target: /c, volume: {}}]"
    )
    text = A % f"volumes: {mounts}, networks: [n], deploy: {{update_config: {{max_failure_ratio: '0.5'}}}}" + (
        "volumes: {v: {external: true}}\n"
        "networks: "
        "{n: {name: '', driver: macvlan, ipam: {config: [{aux_addresses: {a: 10.0.0.9}}], options: {b: c}}}}\n"
        "secrets: {s: {driver: vault, template_driver: golang}}\n"
    )
    stack = Files({"c.yml": text}).stack()
    spec = stack.services["st_a"]
    options = [each["VolumeOptions"] for each in at(spec, "TaskTemplate.ContainerSpec.Mounts")]
    assert options == [{"NoCopy": True}, {"NoCopy": True, "Subpath": "s"}, {}]
    assert spec["UpdateConfig"]["MaxFailureRatio"] == 0.5
    assert ["labels are ignored here" in each for each in sentences(stack)] == [True]
    assert "Scope" not in stack.networks["st_n"]
    assert stack.networks["st_n"]["IPAM"] == {
        "Driver": "default",
        "Config": [{"AuxiliaryAddresses": {"a": "10.0.0.9"}}],
        "Options": {"b": "c"},
    }
    assert (at(stack.secrets, "st_s.Driver.Name"), at(stack.secrets, "st_s.Templating.Name")) == ("vault", "golang")


@pytest.mark.parametrize(
    ("key", "earlier", "later", "merged"),
    [
        ("ports", "[{target: 80, published: 1, name: a}]", "['1:80']", ["1:80"]),
        ("volumes", "[{source: a, target: /a/}]", "['b:/a']", ["b:/a"]),
        (
            "devices",
            "['/dev/a:/dev/x', /dev/c]",
            "[{source: /dev/b, target: /dev/x}]",
            [{"source": "/dev/b", "target": "/dev/x"}, "/dev/c"],
        ),
        ("secrets", "[a, b]", "[{source: c, target: a}]", [{"source": "c", "target": "a"}, "b"]),
        ("deploy", "{labels: [a=1, b=1]}", "{labels: {b: '2'}}", {"labels": {"a": "1", "b": "2"}}),
        (
            "deploy",
            "{placement: {constraints: [a==1, b!=1]}}",
            "{placement: {constraints: [a == 2, b!=2]}}",
            {"placement": {"constraints": ["a == 2", "b!=1", "b!=2"]}},
        ),
        (
            "deploy",
            "{placement: {preferences: [a]}}",
            "{placement: {preferences: [a]}}",
            {"placement": {"preferences": ["a"]}},
        ),
        ("logging", "{driver: a, options: {x: y}}", "{driver: b}", {"driver": "b"}),
        ("user", "a", "", "a"),
    ],
)
def test_what_a_later_file_makes_of_an_earlier_setting(key, earlier, later, merged):
    files = Files({"1.yml": A % f"{key}: {earlier}", "2.yml": A % f"{key}: {later}"})
    assert files.project("1.yml", "2.yml").values["services"]["a"][key] == merged


def test_labels_of_a_network_are_merged_by_key():
    files = Files({"1.yml": "networks: {n: {labels: [a=1, b=1]}}", "2.yml": "networks: {n: {labels: {b: '2'}}}"})
    assert files.project("1.yml", "2.yml").values["networks"]["n"]["labels"] == {"a": "1", "b": "2"}


def test_an_included_project_has_its_own_directory_and_may_lack_nothing_that_it_names():
    files = {
        "c.yml": "include: [{path: x/c.yml, project_directory: y%s}]",
        "x/c.yml": "version: '2.1'\n" + A % "volumes: ['./d:/d']",
    }
    project = Files(files | {"c.yml": files["c.yml"] % ""}).project()
    assert project.values["services"]["a"]["volumes"] == ["/p/y/d:/d"]
    assert "version 2.1 is obsolete" in sentences(project)[0]
    with pytest.raises(InvalidArgument, match=r"c.yml:1: include\[0\].*gone.env: there is no such file; create it"):
        Files(files | {"c.yml": files["c.yml"] % ", env_file: gone.env"}).project()


def test_a_raw_env_file_and_a_remote_build_are_taken_as_they_are():
    files = Files(
        {"c.yml": A % "env_file: [{path: a.env, format: raw}], build: {context: 'git@h:r.git'}", "a.env": "A='$b'"}
    )
    assert files.project().values["services"]["a"]["environment"] == {"A": "'$b'"}
    assert image_builds(files.project(), "st")[0].arguments[-1] == "git@h:r.git"


def test_a_stack_with_errors_still_knows_the_lines_of_its_settings():
    text = (
        "services:\n  a:\n    image: i\n    odd: "
        "1\n    deploy:\n      placement:\n        constraints:\n          - a\n          - b\nvolumes: "
        "{v: {even: 2}}"
    )
    files, problems, unknown = Files({"c.yml": text}), Problems(), Problems()
    places = make_stack(files.project(), "st", files.read, problems=problems).places
    check_keys(files.project(), unknown)
    assert sorted(problems.messages) == sorted(unknown.messages)
    assert len(problems.messages) == 2
    remarks = [
        obstacle(name="st_a", text="t", topic=topic, detail=detail)
        for topic, detail in (("constraint", "b"), ("constraint", "c"), ("port", ""))
    ]
    assert [str(places.placed(each).place.line) for each in remarks] == ["9", "7", "2"]
    assert sentence_of(places.placed(remarks[2])) == "st_a: t (/p/c.yml:2: services.a)"
    assert sentence_of(places.placed(obstacle("other", "t"))) == "other: t"


def test_what_follows_from_an_unknown_value_is_not_reported():
    problems = Problems()
    problems.add_unknown_value("c.yml:1", "a variable is missing")
    for message in ("c.yml:1: so it is empty", "c.yml:10: another"):
        problems.add(message)
    assert problems.messages == ["c.yml:1: a variable is missing", "c.yml:10: another"]


@pytest.mark.parametrize(("secret", "given"), [("{}", "none of them"), ("{file: a, content: b}", "file and content")])
def test_a_secret_needs_exactly_one_source(secret, given):
    with pytest.raises(InvalidArgument, match=f"and has {given}"):
        Files({"c.yml": f"services: {{a: {{image: i, secrets: [s]}}}}\nsecrets: {{s: {secret}}}"}).stack()
