"""Random values for the keys of a Compose file, in each of their spellings.

The choices are few, so that two files often speak of the same port, mount or variable.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from tests.property.real_compose.projects import Tagged

Spelling = Callable[[Random], Any]
PROFILES = ("dev", "live")
NETWORKS, VOLUMES, SECRETS, CONFIGS = ("front", "back"), ("data", "cache"), ("key", "token"), ("site", "rules")
# FROM_SHELL and FROM_DOTENV have a value where their names say; OF_FOLDER differs between folders
VARIABLES = ("A", "B", "FROM_SHELL", "FROM_DOTENV", "OF_FOLDER", "TAGGED")
_TEXTS = ("one", "two words", "a=b", "", "$$5", "${FROM_DOTENV}", "${OF_FOLDER:-none}", "${UNSET-other}", "$FROM_SHELL")


def one_of(*choices: Any) -> Spelling:
    return lambda random: _made(random.choice(choices), random)


def some_of(*choices: Any) -> Spelling:
    return lambda random: [_made(choice, random) for choice in _some(choices, random)]


def long_form(**keys: Any) -> Spelling:
    """No two are equal: Compose may skip an element that it has seen, even if another has replaced that since."""
    return lambda random: {**keys, "x-number": _number(random)}


def mapping(**keys: Spelling) -> Spelling:
    return lambda random: {key: maybe_tagged(keys[key](random), random) for key in _some(list(keys), random)}


def with_keys(spelling: Spelling, **required: Spelling) -> Spelling:
    return lambda random: spelling(random) | {key: make(random) for key, make in required.items()}


def _number(random: Random) -> int:
    return random.randrange(10**6)


def _text(random: Random) -> str:
    return f"{random.choice(_TEXTS)}-{_number(random)}"


def pairs(names: tuple[str, ...], values: tuple[Any, ...] = (*[_text] * 6, _number, "", True, None, None)) -> Spelling:
    def make(random: Random) -> Any:
        chosen = {name: _made(random.choice(values), random) for name in _some(names, random)}
        if random.random() < 0.5:
            # only the last name gets tags, so that what they do doesn't spread through the env files
            return {
                name: maybe_tagged(value, random, share=0.3) if name == names[-1] else value
                for name, value in chosen.items()
            }
        return [name if value is None else f"{name}={value}" for name, value in chosen.items()]

    return make


def maybe_tagged(value: Any, random: Random, share: float = 0.06) -> Any:
    draw = random.random()
    if draw < share / 2:
        return Tagged("!reset", random.choice([None, value]))
    # YAML doesn't resolve the type of a scalar that has a tag
    if draw < share and isinstance(value, str | list | dict):
        return overriding(value)
    return value


def overriding(value: Any) -> Tagged:
    """Compose doesn't look for further tags inside such a value."""
    return Tagged("!override", _untagged(value))


def _untagged(value: Any) -> Any:
    if isinstance(value, Tagged):
        return _untagged(value.value)
    if isinstance(value, dict):
        return {key: _untagged(inner) for key, inner in value.items() if inner != Tagged("!reset", None)}
    return [_untagged(inner) for inner in value] if isinstance(value, list) else value


def _some(choices: Any, random: Random) -> list[Any]:
    return random.sample(choices, random.randint(1, min(3, len(choices))))


def _made(choice: Any, random: Random) -> Any:
    return choice(random) if callable(choice) else choice


_SWITCH = one_of(True, False, "true", "${UNSET:-false}")
_DURATION = one_of("5s", "1m30s", "1500ms")
_COMMAND = one_of("serve", "serve --name 'a b' $FROM_DOTENV", ["run", "a b"], ["echo", "$$HOME"])
_LABELS = pairs(("l.one", "l.two", "l.three"))
_HOSTS = one_of(
    some_of("db=10.0.0.1", "db:10.0.0.2", "mail:10.0.0.3", "six=::1", "six=[::2]"),
    mapping(db=one_of("10.0.0.1", ["10.0.0.2", "10.0.0.4"]), mail=one_of("10.0.0.3")),
)
_ROLLOUT = mapping(
    parallelism=one_of(1, 2), delay=_DURATION, monitor=_DURATION, order=one_of("start-first", "stop-first")
)
_BUILD = mapping(
    context=one_of(".", "./api", "api", "../shared", "https://example.com/app.git#main"),
    dockerfile=one_of("Dockerfile.live", "docker/Dockerfile"),
    target=one_of("test", "live"),
    args=pairs(VARIABLES),
    labels=_LABELS,
    additional_contexts=pairs(("assets", "base"), ("./assets", "../shared", "docker-image://busybox")),
    extra_hosts=one_of(["db=10.0.0.1"], ["mail:10.0.0.3"], {"db": "10.0.0.1"}),
    ssh=one_of(["default"], ["deploy=./key.txt"], {"deploy": "key.txt"}),
    secrets=some_of("key", {"source": "token", "target": "other"}),
    tags=some_of("app:1", "app:2"),
    cache_from=some_of("app:cache", "type=local,src=cache"),
    cache_to=some_of("type=inline"),
    no_cache=_SWITCH,
    no_cache_filter=some_of("test", "live"),
    pull=_SWITCH,
    network=one_of("host", "none"),
    shm_size=one_of("64m", 1048576),
    platforms=one_of(["linux/amd64"]),
)
_STEP = with_keys(
    mapping(image=one_of("tools"), user=one_of("root"), working_dir=one_of("/srv"), environment=pairs(VARIABLES)),
    command=_COMMAND,
    **{"x-number": _number},
)


def _payloads(first: str, second: str, folder: str) -> Spelling:
    return some_of(
        one_of(first, long_form(source=second, target=f"{folder}/{first}"), long_form(source=first, mode="0400")),
        second,
        one_of(
            long_form(source=first, target="/etc/own", uid="33", mode=0o440),
            long_form(source=second, target="/etc/own"),
        ),
    )


def _networks(random: Random) -> Any:
    names = _some((*NETWORKS, "default"), random)
    if random.random() < 0.5:
        return names
    settings = one_of(None, {}, mapping(aliases=some_of("x", "y", "z"), driver_opts=one_of({"a": "1"}, {"b": "2"})))
    return {name: maybe_tagged(settings(random), random) for name in names}


SERVICE: dict[str, Spelling] = {
    "image": one_of("app", "app:${FROM_DOTENV:-1}", "registry.example.com/app:2"),
    "build": one_of("./api", ".", "../shared", _BUILD, _BUILD, _BUILD),
    "pull_policy": one_of("always", "missing", "if_not_present", "never", "daily"),
    "command": one_of(_COMMAND, _COMMAND, None, []),
    "entrypoint": one_of(_COMMAND, _COMMAND, None),
    "environment": pairs(VARIABLES),
    "env_file": one_of(
        "a.env",
        "./b.env",
        some_of(
            "a.env", "b.env", "./a.env", {"path": "b.env"}, {"path": "none.env", "required": False},
            {"path": "raw.env", "format": "raw"},
        ),
    ),
    "labels": _LABELS,
    "label_file": one_of("a.labels", some_of("a.labels", "./b.labels")),
    "annotations": _LABELS,
    "ports": some_of(
        one_of(80, "80"),
        one_of(
            "8080:80", "8080-8081:80-81", long_form(target=80, published="8080", mode="host"),
            long_form(target=81, published="8081", protocol="tcp", mode="host"),
        ),
        one_of("[::1]:8070:70", long_form(target=70, published="8070", host_ip="::1", mode="host")),
        "8080:80/udp", "127.0.0.1:8060:60", "9000-9001:90", long_form(target=50, published=8050),
    ),
    "expose": some_of(80, "81", "90/udp"),
    "volumes": some_of(
        one_of("data:/data", "cache:/data:ro", "./files:/data"),
        one_of(
            "../shared:/srv:ro", "./${OF_FOLDER:-x}:/srv",
            long_form(type="volume", source="data", target="/srv", volume={"subpath": "part"}),
        ),
        one_of(".:/app", long_form(type="bind", source="files", target="/app", read_only=True)),
        one_of("cache:/cache:nocopy", long_form(type="tmpfs", target="/cache", tmpfs={"size": "1m"})),
        "/var/log:/logs:ro,rslave", "~/files:/home",
    ),
    "tmpfs": one_of("/run", some_of("/run", "/scratch", "/work:size=1m")),
    "secrets": _payloads(*SECRETS, "/run/secrets"),
    "configs": _payloads(*CONFIGS, ""),
    "networks": _networks,
    "profiles": some_of(*PROFILES),
    "healthcheck": mapping(
        test=one_of("true", ["CMD", "check"], ["CMD-SHELL", "check $$A"], ["NONE"]),
        interval=_DURATION, timeout=_DURATION, start_period=_DURATION, start_interval=_DURATION,
        retries=one_of(2, "3"), disable=_SWITCH,
    ),
    "logging": mapping(
        driver=one_of("json-file", "local"), options=one_of({"max-size": "1m"}, {"max-file": 3}, {"max-size": "2m"})
    ),
    "deploy": mapping(
        replicas=one_of(2, "${UNSET:-2}"),
        mode=one_of("replicated", "replicated-job"),
        labels=_LABELS,
        endpoint_mode=one_of("vip", "dnsrr"),
        update_config=_ROLLOUT,
        rollback_config=_ROLLOUT,
        restart_policy=mapping(condition=one_of("any", "on-failure"), delay=_DURATION, max_attempts=one_of(1, 3)),
        resources=mapping(
            limits=mapping(cpus=one_of("0.5", 0.5), memory=one_of("64m", "65536k"), pids=one_of(100)),
            reservations=mapping(cpus=one_of("0.25"), memory=one_of("32m")),
        ),
        placement=mapping(
            constraints=one_of(["node.role==manager"], ["node.role==worker"], ["node.labels.disk!=slow"]),
            preferences=some_of({"spread": "node.labels.zone"}, {"spread": "node.labels.rack"}),
            max_replicas_per_node=one_of(1, 2),
        ),
    ),
    "pre_start": some_of(_STEP, _STEP, {"command": "migrate"}),
    "scale": one_of(2),
    "restart": one_of("no", "always", "unless-stopped", "on-failure", "on-failure:3"),
    "extra_hosts": _HOSTS,
    "dns": one_of("10.0.0.1", some_of("10.0.0.1", "10.0.0.2")),
    "dns_search": one_of("a.example", some_of("a.example", "b.example")),
    "dns_opt": some_of("ndots:1", "use-vc"),
    "cap_add": some_of("NET_ADMIN", "CAP_SYS_TIME", "ALL"),
    "cap_drop": some_of("NET_RAW", "ALL"),
    "group_add": one_of(["mail"], [33], ["44"], ["video"]),
    "security_opt": one_of(["no-new-privileges:true"], ["seccomp=unconfined"], ["apparmor:unconfined"]),
    "sysctls": pairs(("net.core.somaxconn", "net.ipv4.tcp_syncookies"), (_number, _number, "1024")),
    "ulimits": mapping(nofile=one_of(100, {"soft": 10, "hard": 20}, {"soft": 30, "hard": 40}), nproc=one_of(5, 6)),
    "devices": some_of(
        one_of("/dev/fuse", "/dev/a:/dev/fuse"),
        one_of("/dev/a:/dev/b:r", long_form(source="/dev/c", target="/dev/b", permissions="rw")),
    ),
    "gpus": one_of("all", [{"count": 1}], [{"count": "all"}], [{"device_ids": ["1"]}]),
    "hostname": one_of("one", "${OF_FOLDER:-two}"),
    "user": one_of("33", "www:www"),
    "working_dir": one_of("/app", "/srv"),
    "platform": one_of("linux/amd64"),
    "stop_signal": one_of("SIGINT", "SIGQUIT"),
    "stop_grace_period": _DURATION,
    "shm_size": one_of("64m", 1048576),
    "mem_limit": one_of("64m", 67108864),
    "mem_reservation": one_of("32m"),
    "memswap_limit": one_of("128m", -1),
    "mem_swappiness": one_of(10, "60"),
    "cpus": one_of(0.5, "0.5"),
    "pids_limit": one_of(100),
    "oom_score_adj": one_of(-5, 100),
    "pid": one_of("host"),
    "ipc": one_of("host", "private"),
    **dict.fromkeys(("init", "tty", "stdin_open", "read_only", "privileged"), _SWITCH),
}  # fmt: skip


def dependencies(names: list[str], random: Random) -> Any:
    chosen = _some(names, random)
    if random.random() < 0.4:
        return chosen
    condition = one_of("service_started", "service_healthy", "service_completed_successfully")
    settings = with_keys(mapping(required=one_of(True, False), restart=one_of(False)), condition=condition)
    return {name: maybe_tagged(settings(random), random) for name in chosen}


_POOLS = some_of({"subnet": "10.1.0.0/24"}, {"subnet": "10.2.0.0/24", "gateway": "10.2.0.9"})
_NAME = one_of("own", "own-${OF_FOLDER:-x}")
# Compose can't merge a list of these with a mapping
_PLAIN_LABELS = mapping(**{"l.one": one_of("a", "b"), "l.two": one_of(1)})
_BOUND = {"type": "none", "o": "bind", "device": "./files"}
# for each name, since a secret may have only one source
OBJECTS: dict[str, dict[str, Spelling]] = {
    "networks": {
        "front": one_of(
            None,
            mapping(
                driver=one_of("overlay", "bridge"), labels=_LABELS, internal=_SWITCH, attachable=_SWITCH, name=_NAME,
                driver_opts=one_of({"a": "1"}, {"b": 2}), ipam=mapping(config=_POOLS, driver=one_of("default")),
            ),
        ),
        "back": one_of(None, {"external": True}, {"external": {"name": "outer"}}, {"name": "outer"}),
    },
    "volumes": {
        "data": one_of(None, mapping(labels=_LABELS, name=_NAME), {"driver": "local", "driver_opts": _BOUND}),
        "cache": one_of(None, {"external": True}, {"external": {"name": "outer"}}, {"name": "outer"}),
    },
    "secrets": {
        "key": with_keys(mapping(labels=_PLAIN_LABELS, name=_NAME), file=one_of("key.txt", "./key.txt")),
        "token": one_of({"environment": "FROM_SHELL"}),
    },
    "configs": {
        "site": with_keys(mapping(labels=_PLAIN_LABELS, name=_NAME), file=one_of("key.txt", "./a.env")),
        "rules": one_of({"content": "in ${OF_FOLDER:-x} for $$5"}, {"content": "plain"}),
    },
}  # fmt: skip
