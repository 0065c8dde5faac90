"""From services, networks, secrets and configs to what the API is asked for."""

from __future__ import annotations

from typing import Any

import pytest

from shoal.compose.plan import differences
from shoal.errors import InvalidArgument
from tests.unit.compose.advice import sentences
from tests.unit.compose.files import Files, service

NAMESPACE = {"com.docker.stack.namespace": "st"}


def found(spec: Any, *path: Any) -> Any:
    for key in path:
        spec = spec[key]
    return spec


C = ("TaskTemplate", "ContainerSpec")


@pytest.mark.parametrize(
    ("text", "path", "value"),
    [
        ('command: sh -c "echo hi"', (*C, "Args"), ["sh", "-c", "echo hi"]),
        ("entrypoint: [a, b]", (*C, "Command"), ["a", "b"]),
        ("environment: {A: 1, B: true, C: }", (*C, "Env"), ["A=1", "B=true", "C"]),
        ("environment: [A, B=$$x]", (*C, "Env"), ["A=from the shell", "B=$x"]),
        ("labels: [a=b]", (*C, "Labels"), {"a": "b", **NAMESPACE}),
        ("tty: true\nstdin_open: true", (*C, "TTY"), True),
        ("init: '$YES'", (*C, "Init"), True),
        ("stop_grace_period: 1m30s", (*C, "StopGracePeriod"), 90_000_000_000),
        ("dns: 1.1.1.1\ndns_search: [a, b]", (*C, "DNSConfig"), {"Nameservers": ["1.1.1.1"], "Search": ["a", "b"]}),
        ("extra_hosts: ['db:10.0.0.1', 'v6=[::1]']", (*C, "Hosts"), ["10.0.0.1 db", "::1 v6"]),
        ("extra_hosts: {db: 10.0.0.1}", (*C, "Hosts"), ["10.0.0.1 db"]),
        ("healthcheck: {test: [CMD, x], retries: 3}", (*C, "Healthcheck"), {"Test": ["CMD", "x"], "Retries": 3}),
        ("healthcheck: {disable: true}", (*C, "Healthcheck"), {"Test": ["NONE"]}),
        ("cap_add: [NET_ADMIN]", (*C, "CapabilityAdd"), ["CAP_NET_ADMIN"]),
        ("sysctls: [net.core.somaxconn=1]", (*C, "Sysctls"), {"net.core.somaxconn": "1"}),
        ("ulimits: {nofile: {soft: 1, hard: 2}}", (*C, "Ulimits"), [{"Name": "nofile", "Soft": 1, "Hard": 2}]),
        ("security_opt: ['no-new-privileges:true']", (*C, "Privileges", "NoNewPrivileges"), True),
        (
            "cap_add: [net_admin, CAP_CHOWN]\ncap_drop: [ALL, KILL]",
            (*C, "CapabilityAdd"),
            ["CAP_CHOWN", "CAP_NET_ADMIN"],
        ),
        ("cap_drop: [ALL, KILL]", (*C, "CapabilityDrop"), ["ALL"]),
        ("environment: {A: 1.0, B: 12e4567, C: 0440}", (*C, "Env"), ["A=1", "B=12e4567", "C=288"]),
        ("healthcheck: {test: awk $1 ^.+$}", (*C, "Healthcheck", "Test", 1), "awk $1 ^.+$"),
        ("volumes: ['/srv/:/x/', './a/:/y']", (*C, "Mounts", 0, "Source"), "/srv/"),
        ("volumes: ['/srv/:/x/', './a/:/y']", (*C, "Mounts", 1, "Source"), "/p/a"),
        ("volumes: ['/a:/b', '/c:/b/', '/c:/b/']", (*C, "Mounts"), [{"Type": "bind", "Source": "/c", "Target": "/b/"}]),
        ("volumes: ['/a:/b:odd,ro']", (*C, "Mounts", 0, "ReadOnly"), True),
        ("volumes: ['/a:/b:ro,rw']", (*C, "Mounts"), [{"Type": "bind", "Source": "/a", "Target": "/b"}]),
        (
            "volumes: [{type: tmpfs, target: /t, tmpfs: {mode: '0700'}}]",
            (*C, "Mounts", 0, "TmpfsOptions", "Mode"),
            0o700,
        ),
        ("healthcheck: {test: x, disable: true}", (*C, "Healthcheck"), {"Test": ["NONE"]}),
        ("network_mode: bridge", ("TaskTemplate", "Networks", 0, "Target"), "st_default"),
        ("tmpfs: /run", (*C, "Mounts"), [{"Type": "tmpfs", "Target": "/run"}]),
        ("volumes: ['~/a:/b']", (*C, "Mounts"), [{"Type": "bind", "Source": "/home/ann/a", "Target": "/b"}]),
        ("volumes: [/cache]", (*C, "Mounts"), [{"Type": "volume", "Target": "/cache"}]),
        (
            "volumes: ['./a:/b:ro,rslave']",
            (*C, "Mounts"),
            [
                {
                    "Type": "bind",
                    "Source": "/p/a",
                    "Target": "/b",
                    "ReadOnly": True,
                    "BindOptions": {"Propagation": "rslave"},
                }
            ],
        ),
        (
            "volumes: [{type: tmpfs, target: /t, tmpfs: {size: 1m, mode: 0700}}]",
            (*C, "Mounts"),
            [{"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 1 << 20, "Mode": 0o700}}],
        ),
        ("network_mode: host", ("TaskTemplate", "Networks"), [{"Target": "host"}]),
        (
            "logging: {driver: local, options: {a: 1}}",
            ("TaskTemplate", "LogDriver"),
            {"Name": "local", "Options": {"a": "1"}},
        ),
        ("restart: 'on-failure:3'", ("TaskTemplate", "RestartPolicy"), {"Condition": "on-failure", "MaxAttempts": 3}),
        ("restart: no", ("TaskTemplate", "RestartPolicy"), {"Condition": "none"}),
        ("deploy: {restart_policy: {condition: always}}", ("TaskTemplate", "RestartPolicy"), {"Condition": "any"}),
        ("deploy: {restart_policy: {condition: no}}", ("TaskTemplate", "RestartPolicy"), {"Condition": "none"}),
        ("mem_limit: 64m", ("TaskTemplate", "Resources", "Limits"), {"MemoryBytes": 64 << 20}),
        (
            "platform: linux/arm64/v8",
            ("TaskTemplate", "Placement", "Platforms"),
            [{"OS": "linux", "Architecture": "arm64"}],
        ),
        ("platform: '${UNSET:-}'", ("TaskTemplate", "Placement"), {}),
        ("network_mode: '${UNSET:-}'", ("TaskTemplate", "Networks", 0, "Target"), "st_default"),
        ("restart: ''\ndeploy: {mode: '', endpoint_mode: ''}", ("Mode",), {"Replicated": {}}),
        ("deploy: {restart_policy: {condition: ''}}", ("TaskTemplate", "RestartPolicy"), {}),
        ("scale: 3", ("Mode",), {"Replicated": {"Replicas": 3}}),
        ("deploy: {mode: global}", ("Mode",), {"Global": {}}),
        ("deploy: {mode: replicated-job, replicas: 2}", ("Mode", "ReplicatedJob", "TotalCompletions"), 2),
        ("deploy: {labels: {a: 1}}", ("Labels", "a"), "1"),
        ("deploy: {endpoint_mode: dnsrr}", ("EndpointSpec", "Mode"), "dnsrr"),
        (
            "deploy: {update_config: {parallelism: 2, delay: 5s, order: start-first}}",
            ("UpdateConfig",),
            {"Parallelism": 2, "Delay": 5_000_000_000, "Order": "start-first"},
        ),
        (
            "deploy: {resources: {limits: {cpus: '0.5', memory: 1G, pids: 9}}}",
            ("TaskTemplate", "Resources", "Limits"),
            {"NanoCPUs": 500_000_000, "MemoryBytes": 1 << 30, "Pids": 9},
        ),
        (
            (
                "deploy: {resources: {reservations: {generic_resources:"
                " [{discrete_resource_spec: {kind: gpu, value: 2}}]}}}"
            ),
            ("TaskTemplate", "Resources", "Reservations", "GenericResources"),
            [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}}],
        ),
        (
            (
                "deploy: {placement: {constraints: ['node.role==worker'], preferences: [{spread: node.labels.z}],"
                " max_replicas_per_node: 1}}"
            ),
            ("TaskTemplate", "Placement"),
            {
                "Constraints": ["node.role==worker"],
                "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.z"}}],
                "MaxReplicas": 1,
            },
        ),
        ("shm_size: 1g", ("Labels", "shoal.shm-size"), "1g"),
        ("devices: [/dev/fuse, '/dev/a:/dev/b']", ("Labels", "shoal.devices"), "/dev/fuse,/dev/a:/dev/b"),
        ("devices: [{source: /dev/a}]", ("Labels", "shoal.devices"), "/dev/a:/dev/a:rwm"),
        (
            "devices: [{source: /dev/a, target: /dev/b, permissions: r}]",
            ("Labels", "shoal.devices"),
            "/dev/a:/dev/b:r",
        ),
        ("gpus: all", ("Labels", "shoal.devices"), "gpu=all"),
        (
            "devices: [/dev/fuse]\ngpus: [{driver: nvidia, count: 2}]",
            ("Labels", "shoal.devices"),
            "/dev/fuse,nvidia.com/gpu=0,nvidia.com/gpu=1",
        ),
        (
            "deploy: {resources: {reservations: {devices: [{driver: nvidia, device_ids: ['3']}]}}}",
            ("Labels", "shoal.devices"),
            "nvidia.com/gpu=3",
        ),
        ("extra_hosts: {b: 1.1.1.1, b-c: 2.2.2.2, a: [9.9.9.9, 3.3.3.3]}", (*C, "Hosts", 0), "3.3.3.3 a"),
        ("extra_hosts: {b: 1.1.1.1, b-c: 2.2.2.2, a: [9.9.9.9, 3.3.3.3]}", (*C, "Hosts", 2), "2.2.2.2 b-c"),
        (
            "tmpfs: '/t:rw,noexec,exec,uid=5,ro'",
            (*C, "Mounts", 0),
            {"Type": "tmpfs", "Target": "/t", "ReadOnly": True, "TmpfsOptions": {"Options": [["exec"], ["uid", "5"]]}},
        ),
        ("pid: host", ("Labels", "shoal.pid-mode"), "host"),
        ("ipc: host", ("Labels", "shoal.ipc-mode"), "host"),
        ("privileged: true", ("Labels", "shoal.privileged"), "true"),
        ("ports: ['22:22']", ("EndpointSpec", "Ports", 0, "PublishedPort"), 22),
        ("ports: [{target: 80, published: '8080', mode: host}]", ("EndpointSpec", "Ports", 0, "PublishMode"), "host"),
        ("ports: ['127.0.0.1:8080:80']", ("EndpointSpec", "Ports", 0, "PublishedPort"), 8080),
    ],
)
def test_what_a_service_becomes(text: str, path: tuple[Any, ...], value: Any) -> None:
    assert found(service(text, A="from the shell", YES="yes", HOME="/home/ann"), *path) == value


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("replicas: 2", 'unknown key "replicas"; did you mean deploy.replicas?'),
        ("entirely_else: 2", 'unknown key "entirely_else"; remove it, or prefix it with x- to keep it as a comment'),
        ("logging: {level: 2}", 'unknown key "level"; use driver, options'),
        ("ports: [':']", '":" has no container port; is a variable empty?'),
        ("ports: [{target: 80, published: 9-1}]", "the range 9-1 ends before it begins"),
        ("ports: [{target: 99999}]", "must be a port from 1 to 65535, not 99999"),
        ("environment: [A: 1]", "this is a mapping inside a list; write KEY=VALUE, or remove the hyphens"),
        ("ports: ['::1:80']", '":" is not an IP address; write [ADDRESS:]PUBLISHED:TARGET'),
        ("volumes: ['$NOWHERE']", '"" is not of the form SOURCE:TARGET[:ro]; is a variable empty?'),
        ("volumes: [':/data']", "is a variable empty?"),
        ("volumes: ['C:\\data:/data']", "C:\\data is a Windows path; the nodes run Linux"),
        ("volumes: ['c:/data:/data:ro']", "c:/data is a Windows path; the nodes run Linux"),
        ("volumes: ['.\\data:/data']", ".\\data is a Windows path; write ./data"),
        ("comand: x", 'c.yml:4: services.a.comand: unknown key "comand"; did you mean command?'),
        ("ports: [a]", "c.yml:4: services.a.ports[0]: "),
        ("ports: [{published: 1}]", "services.a.ports[0]: target is missing"),
        ("environment: 5", "services.a.environment: must be a mapping"),
        ("deploy: {replicas: many}", 'services.a.deploy.replicas: must be a whole number, not "many"'),
        ("deploy: {replicas: -1}", "must not be negative"),
        ("deploy: {mode: global, replicas: 1}", "replicas can only be used with replicated"),
        ("deploy: {restart_policy: {condition: odd}}", 'must be none, on-failure or any, not "odd"'),
        (
            "deploy: {resources: {reservations: {devices: [{capabilities: [tpu]}]}}}",
            'devices[0]: could not select device driver "" with capabilities: [[tpu]]',
        ),
        ("deploy: {mode: odd}", "must be replicated, global, replicated-job or global-job"),
        ("deploy: {resources: {limits: {memory: lots}}}", "services.a.deploy.resources.limits.memory: "),
        ("deploy: {update_config: {delay: soon}}", "services.a.deploy.update_config.delay: "),
        ("secrets: [nosuch]", "undefined secret nosuch: define it in the secrets section"),
        ("networks: [nosuch]", "undefined network nosuch"),
        ("volumes: ['nosuch:/x']", "undefined volume nosuch"),
        ("volumes: ['~/a:/b']", "~/a: the home directory is unknown; write an absolute path"),
        ("volumes: [{type: bind, target: /x}]", "source is missing"),
        ("healthcheck: {test: [curl]}", "a list must begin with NONE, CMD or CMD-SHELL"),
        ("restart: sometimes", "must be no, always"),
        ("ulimits: {nofile: {soft: 1}}", "needs both soft and hard"),
        ("env_file: nosuch.env", "/p/nosuch.env: there is no such file"),
        ("depends_on: {b: {condition: odd}}", "must be one of service_started"),
        ("init: perhaps", 'must be true or false, not "perhaps"'),
        ("network_mode: 'service:vpn'", '"service:vpn" is not available: tasks cannot share a network stack'),
        ("devices: [{target: /dev/a}]", "source is missing"),
        ("extra_hosts: {a: ''}", '"a:" is not of the form HOST:ADDRESS'),
        ("network_mode: host\nnetworks: [default]", "network_mode and networks cannot be combined"),
    ],
)
def test_what_is_refused_with_file_line_and_key(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        service(text)
    assert caught.value.message.startswith("/p/c.yml:4: services.a.") or "\n" in text
    assert message in caught.value.message


def test_nothing_is_dropped_in_silence() -> None:
    text = """
services:
  a:
    image: i
    build: .
    cpu_shares: 512
    networks: {default: {ipv4_address: 10.0.0.5}}
    depends_on: {b: {condition: service_healthy}, c: {condition: service_started, required: false}}
  b: {image: i}
networks: {spare: {}}
"""
    stack = Files({"c.yml": text}).stack()
    warnings = "\n".join(sentences(stack))
    for word in ("build", "cpu_shares", "ipv4_address", "spare"):
        assert warnings.count(word) >= 1, word


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("enviroment: {}", "environment"),
        ("env: {}", "environment"),
        ("Depend-On: [b]", "depends_on"),
        ("memory: 5m", "deploy.resources.limits.memory"),
        ("constraints: []", "deploy.placement.constraints"),
        ("log-driver: local", "logging.driver"),
        ("healthcheck: {retry: 2}", "retries"),
        ("deploy: {update_config: {paralellism: 2}}", "parallelism"),
        ("volumes: [{type: bind, src: /a, target: /b}]", "source"),
    ],
)
def test_a_misspelt_key_suggests_the_nearest_one(text: str, key: str) -> None:
    with pytest.raises(InvalidArgument, match=f"did you mean {key}\\?$"):
        service(text)


@pytest.mark.parametrize(
    ("port", "published"),
    [
        ("8080:80", [(8080, 80)]),
        ("':8080:80'", [(8080, 80)]),
        ("'0:80'", [(None, 80)]),
        ("'::1:8080:80'", [(8080, 80)]),
        ("'[::1]:8080:80/udp'", [(8080, 80)]),
        ("9000-9002:80", [(9000, 80), (9001, 80), (9002, 80)]),
        ("9000-9001:80-81", [(9000, 80), (9001, 81)]),
        ("{target: 80, published: 9000-9001}", [(9000, 80), (9001, 80)]),
        ("{target: 80, published: '9000'}", [(9000, 80)]),
        ("80", [(None, 80)]),
        ("{target: 80, published: ''}", [(None, 80)]),
    ],
)
def test_every_form_of_a_port(port: str, published: list[tuple[int | None, int]]) -> None:
    ports = service(f"ports: [{port}, {port}]")["EndpointSpec"]["Ports"]
    assert [(each.get("PublishedPort"), each["TargetPort"]) for each in ports] == published


def test_a_bridge_becomes_an_overlay_network() -> None:
    options = "{com.docker.network.bridge.name: br0, com.docker.network.driver.mtu: 1400}"
    text = f"services: {{a: {{image: i, networks: [n]}}}}\nnetworks: {{n: {{driver: bridge, driver_opts: {options}}}}}"
    stack = Files({"c.yml": text}).stack()
    assert stack.networks["st_n"]["Driver"] == "overlay"
    assert stack.networks["st_n"]["Options"] == {"com.docker.network.driver.mtu": "1400"}
    assert [advice.text for advice in stack.advice] == ["bridge networks become overlay networks"]


@pytest.mark.parametrize("is_enabled", [False, True])
def test_an_ipv6_subnet_counts_only_with_ipv6(is_enabled) -> None:
    network = f"{{enable_ipv6: {is_enabled}, ipam: {{config: [{{subnet: 'fd00::/64'}}]}}}}"
    stack = Files({"c.yml": f"services: {{a: {{image: i}}}}\nnetworks: {{default: {network}}}"}).stack()
    assert bool(stack.networks["st_default"]["IPAM"]["Config"]) is is_enabled


def test_secrets_and_configs_are_in_the_order_of_their_names() -> None:
    text = "services: {a: {image: i, secrets: [b, {source: a, mode: '0400'}]}}\nsecrets: {a: &s {content: x}, b: *s}"
    secrets = Files({"c.yml": text}).stack().services["st_a"]["TaskTemplate"]["ContainerSpec"]["Secrets"]
    assert [(each["SecretName"], each["File"]["Mode"]) for each in secrets] == [("st_a", 0o400), ("st_b", 0o444)]


def test_names_and_what_is_outside() -> None:
    text = """
services:
  a:
    image: i
    networks: {back: {aliases: [x]}, outside: }
    secrets: [own, {source: theirs, target: /etc/t, mode: 0400, uid: "5"}]
    configs: [text]
    volumes: ["data:/d", "given:/g", "theirs:/t"]
networks:
  back: {driver_opts: {encrypted: ""}, ipam: {config: [{subnet: 10.1.0.0/24}]}, attachable: true}
  outside: {external: true, name: shared}
secrets:
  own: {environment: WORD}
  theirs: {external: true}
configs:
  text: {content: "hello $WORD"}
volumes:
  data: {driver: local, driver_opts: {type: nfs}}
  given: {name: fixed}
  theirs: {external: true}
"""
    stack = Files({"c.yml": text}).stack(environment={"WORD": "w"})
    assert stack.networks == {
        "st_back": {
            "Name": "st_back", "Driver": "overlay", "Scope": "swarm", "Labels": NAMESPACE, "Attachable": True,
            "Options": {"encrypted": ""}, "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.1.0.0/24"}]},
        }
    }  # fmt: skip
    assert (stack.external_networks, stack.external_secrets) == (("shared",), ("theirs",))
    assert stack.secrets == {"st_own": {"Name": "st_own", "Labels": NAMESPACE, "Data": "dw=="}}
    assert stack.configs["st_text"]["Data"] == "aGVsbG8gdw=="
    spec = stack.services["st_a"]
    assert spec["TaskTemplate"]["Networks"] == [
        {"Target": "shared", "Aliases": ["a"]},
        {"Target": "st_back", "Aliases": ["x", "a"]},
    ]
    container = spec["TaskTemplate"]["ContainerSpec"]
    assert container["Secrets"][1] == {
        "SecretName": "theirs", "File": {"Name": "/etc/t", "UID": "5", "GID": "0", "Mode": 0o400},
    }  # fmt: skip
    assert [mount["Source"] for mount in container["Mounts"]] == ["st_data", "fixed", "theirs"]
    assert container["Mounts"][2]["VolumeOptions"] == {}


def test_services_come_after_those_they_depend_on() -> None:
    text = "services: {a: {image: i, depends_on: [b]}, b: {image: i, depends_on: [c]}, c: {image: i}}"
    assert list(Files({"c.yml": text}).stack().services) == ["st_c", "st_b", "st_a"]


def test_a_plan_does_not_go_by_the_order_of_lists_that_have_none() -> None:
    text = "environment: [A=1, B=2]\nports: ['80:80', '81:81']\nvolumes: [/a:/x, /b:/y]\ncap_add: [KILL, CHOWN]"
    desired = service(text)
    container = desired["TaskTemplate"]["ContainerSpec"]
    turned = {name: container[name][::-1] for name in ("Env", "Mounts", "CapabilityAdd")}
    current = desired | {
        "TaskTemplate": desired["TaskTemplate"] | {"ContainerSpec": container | turned},
        "EndpointSpec": {"Ports": desired["EndpointSpec"]["Ports"][::-1]},
    }
    assert current != desired
    assert differences(desired, current) == []
    other = desired["TaskTemplate"] | {"ContainerSpec": container | {"Args": ["b", "a"]}}
    assert differences(service(f"{text}\ncommand: [a, b]"), desired | {"TaskTemplate": other})


def test_depends_on_becomes_a_label() -> None:
    conditions = "{b: {condition: service_healthy}, c: {condition: service_completed_successfully}, d: }"
    others = "b: {image: i}, c: {image: i}, d: {image: i}"
    stack = Files({"c.yml": f"services: {{a: {{image: i, depends_on: {conditions}}}, {others}}}"}).stack()
    assert stack.services["st_a"]["Labels"]["shoal.depends-on"] == "st_b:running,st_c:completed,st_d:started"
    with pytest.raises(InvalidArgument, match="undefined service z"):
        Files({"c.yml": "services: {a: {image: i, depends_on: {z: {condition: service_healthy}}}}"}).stack()


@pytest.mark.parametrize("names", ["[z]", "[a]", "[b]", "['']", "[other_db, 'a:b', 'x,y']"])
def test_no_list_of_dependencies_is_refused(names: str) -> None:
    stack = Files(
        {"c.yml": f"services: {{a: {{image: i, depends_on: {names}}}, b: {{image: i, depends_on: [a]}}}}"}
    ).stack()
    assert "shoal.depends-on" not in stack.services["st_a"]["Labels"]
    assert "depends_on" in sentences(stack)[0]


def test_a_migration_is_advised_to_await_health() -> None:
    text = "services: {a: {image: i, restart: 'no', depends_on: [b]}, b: {image: i, healthcheck: {test: x}}}"
    assert "write condition: service_healthy" in sentences(Files({"c.yml": text}).stack())[0]
