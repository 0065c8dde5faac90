"""Groups a long list of flags by subject, for its help."""

from __future__ import annotations

# a shorter list is easier to search in alphabetical order
MIN_GROUPED_FLAGS = 50
OTHERS = "Options"
# a flag belongs to the first subject that has its first words
_SUBJECTS = {
    "HTTPS": "https",
    "Data and backups": "backup mount stateful home shared-data on-drain failover",
    "Health and restarts": "health no-healthcheck ready primary quorum restart replace-after depends-on",
    "Updates": "update rollback canary progress-deadline auto-update drain",
    "Placement and scaling": "constraint placement replicas-max rebalance autoscale limit memory reserve "
    "generic-resource",
    "Schedules and jobs": "cron max-concurrent",
    "Networks": "network dns endpoint-mode host ingress-policy lb port-addresses",
    "The container": "cap container-label credential-spec devices entrypoint group hostname init ipc-mode isolation "
    "log oom-score-adj pid-mode privileged read-only shm-size stop sysctl tty ulimit user workdir",
}


def grouped(flags: list[str]) -> dict[str, list[str]]:
    """Return the sorted flags by their headings."""
    groups: dict[str, list[str]] = {heading: [] for heading in (OTHERS, *_SUBJECTS)}
    for flag in sorted(flags):
        groups[_subject_of(flag) if len(flags) >= MIN_GROUPED_FLAGS else OTHERS].append(flag)
    return {heading: group for heading, group in groups.items() if group}


def _subject_of(flag: str) -> str:
    for heading, beginnings in _SUBJECTS.items():
        if any(f"{flag}-".startswith(f"--{each}-") for each in beginnings.split()):
            return heading
    return OTHERS
