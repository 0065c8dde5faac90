"""Tables of the flags of `service create` and `service update`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from shoal.cli.grammar import OneOf, flag, flags
from shoal.cli.services.labels import LABEL_FLAGS
from shoal.cli.services.references import parse_network, parse_payload
from shoal.language.mounts import parse_mount
from shoal.language.ports import parse_port_match, parse_ports
from shoal.language.values import (
    parse_bytes,
    parse_command,
    parse_credential_spec,
    parse_generic_resource,
    parse_int,
    parse_nano_cpus,
    parse_pair,
    parse_positive_duration,
    parse_preference,
    parse_ratio,
    parse_swap_bytes,
    parse_uint,
    parse_ulimit,
)

Add = Callable[[Any], Any]


def _rollout(name: str, actions: tuple[str, ...], *, with_defaults: bool) -> tuple[Add, ...]:
    def default(text: str) -> str:
        return text if with_defaults else ""

    quoted = ", ".join(f'"{action}"' for action in actions)
    return (
        flag(
            f"--{name}-delay",
            "duration",
            "Delay between batches",
            parse=parse_positive_duration,
            default=default("0s"),
        ),
        flag(
            f"--{name}-failure-action",
            "string",
            f"Action on failure ({quoted})",
            parse=OneOf(*actions),
            default=default('"pause"'),
        ),
        flag(
            f"--{name}-max-failure-ratio",
            "float",
            "Failure ratio to tolerate",
            parse=parse_ratio,
            default=default("0"),
        ),
        flag(
            f"--{name}-monitor",
            "duration",
            "Time to monitor each new task for failure",
            parse=parse_positive_duration,
            default=default("5s"),
        ),
        flag(
            f"--{name}-order",
            "string",
            'Order of starting and stopping ("start-first", "stop-first")',
            parse=OneOf("start-first", "stop-first"),
            default=default('"stop-first"' if name == "update" else "that of updates"),
        ),
        flag(
            f"--{name}-parallelism",
            "uint",
            "Number of tasks to change at a time (0: all)",
            parse=parse_uint,
            default=default("1"),
        ),
    )


def _shared(*, with_defaults: bool) -> tuple[Add, ...]:
    """Return the flags of both commands; `with_defaults`: mention the daemon's defaults in the help."""

    def default(text: str) -> str:
        return text if with_defaults else ""

    return (
        flag("--cap-add", "list", "Add a capability", many=True),
        flag("--cap-drop", "list", "Drop a capability", many=True),
        flag("--detach", text="Don't wait for the service to converge", short="-d"),
        flag(
            "--endpoint-mode",
            "string",
            "How the service's name resolves (vip, dnsrr)",
            parse=OneOf("vip", "dnsrr"),
            default=default('"vip"'),
        ),
        flag("--entrypoint", "command", "Override the image's entrypoint", parse=parse_command),
        flag("--health-cmd", "string", "Command that checks a container's health"),
        flag("--health-interval", "duration", "Time between health checks", parse=parse_positive_duration),
        flag("--health-retries", "int", "Consecutive failures before a container counts as unhealthy", parse=parse_int),
        flag(
            "--health-start-interval",
            "duration",
            "Time between checks during the start period",
            parse=parse_positive_duration,
        ),
        flag(
            "--health-start-period",
            "duration",
            "Time to initialise, during which failures don't count",
            parse=parse_positive_duration,
        ),
        flag("--health-timeout", "duration", "Time limit of a check", parse=parse_positive_duration),
        flag("--hostname", "string", "Host name of the containers"),
        flag(
            "--credential-spec",
            "credential-spec",
            "Windows only; refused on Linux nodes",
            parse=parse_credential_spec,
        ),
        flag("--isolation", "string", 'Isolation of the containers; only "default" on Linux'),
        flag("--init", text="Run an init in each container that forwards signals and reaps processes"),
        flag("--limit-cpu", "decimal", "Limit CPUs per task", parse=parse_nano_cpus),
        flag("--limit-memory", "bytes", "Limit memory per task", parse=parse_bytes),
        flag("--limit-pids", "int", "Limit processes per task (0 or -1: no limit)", parse=parse_int),
        flag("--log-driver", "string", "Log driver"),
        flag("--log-opt", "list", "Log driver option", many=True, parse=parse_pair),
        flag("--max-concurrent", "uint", "Number of a job's tasks to run at a time", parse=parse_uint),
        flag("--memory-swap", "bytes", "Swap per task, beside --limit-memory (-1: no limit)", parse=parse_swap_bytes),
        flag("--memory-swappiness", "int", "Tendency to swap (0 to 100; -1: the host's)", parse=parse_int),
        flag("--no-healthcheck", text="Disable the image's health check"),
        flag("--no-resolve-image", text="Don't ask the registry for the image's digest"),
        flag("--oom-score-adj", "int", "Adjust the out-of-memory score (-1000 to 1000)", parse=parse_int),
        flag("--quiet", text="Suppress progress output", short="-q"),
        flag("--read-only", text="Mount the root filesystem read-only"),
        flag("--replicas", "uint", "Number of tasks", parse=parse_uint),
        flag("--replicas-max-per-node", "uint", "Maximum number of tasks per node (0: no limit)", parse=parse_uint),
        flag("--reserve-cpu", "decimal", "Reserve CPUs", parse=parse_nano_cpus),
        flag("--reserve-memory", "bytes", "Reserve memory", parse=parse_bytes),
        flag(
            "--restart-condition",
            "string",
            'When to restart a task ("none", "on-failure", "any")',
            parse=OneOf("none", "on-failure", "any"),
            default=default('"any"'),
        ),
        flag(
            "--restart-delay",
            "duration",
            "Delay before a restart",
            parse=parse_positive_duration,
            default=default("5s"),
        ),
        flag("--restart-max-attempts", "uint", "Maximum number of restarts", parse=parse_uint),
        flag(
            "--restart-window",
            "duration",
            "Window in which restarts are counted",
            parse=parse_positive_duration,
        ),
        *_rollout("rollback", ("pause", "continue"), with_defaults=with_defaults),
        flag(
            "--stop-grace-period",
            "duration",
            "Time before a stopping task is killed",
            parse=parse_positive_duration,
            default=default("10s"),
        ),
        flag("--stop-signal", "string", "Signal that stops a container"),
        flag("--tty", text="Allocate a pseudo-terminal", short="-t"),
        *_rollout("update", ("pause", "continue", "rollback"), with_defaults=with_defaults),
        *(flag(each.flag, each.word, each.help, many=each.has_names) for each in LABEL_FLAGS),
        flag("--user", "string", "User name or id, and group (user[:group])", short="-u"),
        flag("--with-registry-auth", text="Send registry credentials to the nodes"),
        flag("--workdir", "string", "Working directory in the container", short="-w"),
    )


CREATE = flags(
    flag("--config", "config", "Config to mount in the containers", many=True, parse=parse_payload),
    flag("--constraint", "list", "Placement constraint", many=True),
    flag("--container-label", "list", "Container label", many=True, parse=parse_pair),
    flag("--dns", "list", "DNS server", many=True),
    flag("--dns-option", "list", "DNS resolver option", many=True),
    flag("--dns-search", "list", "DNS search domain", many=True),
    flag("--env", "list", "Environment variable", short="-e", many=True),
    flag("--env-file", "list", "Read environment variables from a file", many=True),
    flag("--generic-resource", "list", "Reserve generic resources (KIND=N)", many=True, parse=parse_generic_resource),
    flag("--group", "list", "Supplementary group of the user", many=True),
    flag("--host", "list", "Entry for /etc/hosts (host:ip)", many=True),
    flag("--label", "list", "Service label", short="-l", many=True, parse=parse_pair),
    flag(
        "--mode",
        "string",
        "Service mode (replicated, global, replicated-job, global-job)",
        parse=OneOf("replicated", "global", "replicated-job", "global-job"),
        default='"replicated"',
    ),
    flag("--mount", "mount", "Mount a volume, host path or tmpfs", many=True, parse=parse_mount),
    flag("--name", "string", "Service name"),
    flag("--network", "network", "Network to attach to", many=True, parse=parse_network),
    flag(
        "--placement-pref", "pref", "Placement preference (spread=node.labels.KEY)", many=True, parse=parse_preference
    ),
    flag("--publish", "port", "Publish a port", short="-p", many=True, parse=parse_ports),
    flag("--secret", "secret", "Secret to mount in the containers", many=True, parse=parse_payload),
    flag("--sysctl", "list", "Kernel parameter to set in the containers", many=True, parse=parse_pair),
    flag("--ulimit", "ulimit", "Resource limit (name=soft[:hard])", many=True, parse=parse_ulimit),
    *_shared(with_defaults=True),
)

UPDATE = flags(
    flag("--args", "command", "Command arguments", parse=parse_command),
    flag("--config-add", "config", "Add or change a config", many=True, parse=parse_payload),
    flag("--config-rm", "list", "Remove a config by name", many=True),
    flag("--constraint-add", "list", "Add a placement constraint", many=True),
    flag("--constraint-rm", "list", "Remove a placement constraint", many=True),
    flag("--container-label-add", "list", "Add or change a container label", many=True, parse=parse_pair),
    flag("--container-label-rm", "list", "Remove a label by key", many=True),
    flag("--dns-add", "list", "Add a DNS server", many=True),
    flag("--dns-option-add", "list", "Add a DNS resolver option", many=True),
    flag("--dns-option-rm", "list", "Remove a DNS resolver option", many=True),
    flag("--dns-rm", "list", "Remove a DNS server", many=True),
    flag("--dns-search-add", "list", "Add a DNS search domain", many=True),
    flag("--dns-search-rm", "list", "Remove a DNS search domain", many=True),
    flag("--env-add", "list", "Add or change an environment variable", many=True),
    flag("--env-rm", "list", "Remove an environment variable", many=True),
    flag("--force", text="Replace the tasks even if nothing changed"),
    flag(
        "--generic-resource-add",
        "list",
        "Add a generic resource to reserve",
        many=True,
        parse=parse_generic_resource,
    ),
    flag("--generic-resource-rm", "list", "Remove a generic resource by kind", many=True),
    flag("--group-add", "list", "Add a supplementary group", many=True),
    flag("--group-rm", "list", "Remove a supplementary group", many=True),
    flag("--host-add", "list", "Add an entry to /etc/hosts (host:ip)", many=True),
    flag("--host-rm", "list", "Remove an entry from /etc/hosts (host[:ip])", many=True),
    flag("--image", "string", "Service image"),
    flag("--label-add", "list", "Add or change a service label", many=True, parse=parse_pair),
    flag("--label-rm", "list", "Remove a label by key", many=True),
    flag("--mount-add", "mount", "Add or change a mount", many=True, parse=parse_mount),
    flag("--mount-rm", "list", "Remove a mount by target", many=True),
    flag("--network-add", "network", "Add a network", many=True, parse=parse_network),
    flag("--network-rm", "list", "Remove a network", many=True),
    flag("--placement-pref-add", "pref", "Add a placement preference", many=True, parse=parse_preference),
    flag("--placement-pref-rm", "pref", "Remove a placement preference", many=True, parse=parse_preference),
    flag("--publish-add", "port", "Add or change a published port", many=True, parse=parse_ports),
    flag("--publish-rm", "port", "Remove a published port by target port", many=True, parse=parse_port_match),
    flag("--rollback", text="Roll back to the previous specification"),
    flag("--secret-add", "secret", "Add or change a secret", many=True, parse=parse_payload),
    flag("--secret-rm", "list", "Remove a secret by name", many=True),
    flag("--sysctl-add", "list", "Add or change a kernel parameter", many=True, parse=parse_pair),
    flag("--sysctl-rm", "list", "Remove a kernel parameter", many=True),
    flag("--ulimit-add", "ulimit", "Add or change a resource limit", many=True, parse=parse_ulimit),
    flag("--ulimit-rm", "list", "Remove a resource limit by name", many=True),
    *_shared(with_defaults=False),
)
