"""What a user expects of a stack, going by Shoal's verdicts and by what they have done by hand. It imports no Shoal."""

from __future__ import annotations

from dataclasses import dataclass, replace

UNKNOWN = "?"


@dataclass(frozen=True)
class Release:
    """What a task gets. Each release has its own value for all of it."""

    image: str
    variable: str
    secret: str
    files: str
    hotfix: str = ""

    @classmethod
    def numbered(cls, number: int) -> Release:
        return cls(image=f"image {number}", variable=str(number), secret=f"secret {number}", files=f"files {number}")

    def differences(self, got: Release) -> list[str]:
        """Return the parts in which a task has something else. It has no `files` if it mounts no folder."""
        parts = ("image", "variable", "secret", "files", "hotfix")
        pairs = [(part, getattr(self, part), getattr(got, part)) for part in parts]
        return [
            f"{part}: {real!r} instead of {wanted!r}"
            for part, wanted, real in pairs
            if UNKNOWN not in (wanted, real) and wanted != real
        ]


def _after_rollback(present: Release, restored: Release) -> Release:
    """A hotfix or a build by hand stays if no deployment has touched its service since."""
    may_be_untouched = present.variable == restored.variable
    has_own_build = present.image != Release.numbered(int(present.variable)).image
    return replace(restored, hotfix=UNKNOWN, image=UNKNOWN if may_be_untouched and has_own_build else restored.image)


class Stack:
    """`expected`: the release of each service. Deployments have the numbers that Shoal has printed."""

    def __init__(self, services: tuple[str, ...]) -> None:
        self._services = services
        self.expected: dict[str, Release] = {}
        self._before: dict[int, dict[str, Release]] = {}
        self.live_numbers: list[int] = []

    def went_live(self, number: int, release: Release) -> None:
        self._before[number] = self.expected
        self.expected = dict.fromkeys(self._services, release)
        self.live_numbers.append(number)

    def was_undone(self, number: int, release: Release, kept: list[str]) -> None:
        self._before[number] = self.expected
        self.expected = self.expected | {name: release for name in kept if name in self._services}

    def rolled_back(self, number: int | None, to: int) -> None:
        """`number`: of the rollback's own entry, if it has changed anything."""
        restored = self._before[min(later for later in self._before if later > to)]
        if number is not None:
            self._before[number] = self.expected
            self.live_numbers.append(number)
        self.expected = {name: _after_rollback(self.expected[name], release) for name, release in restored.items()}

    def undid_hotfixes(self, number: int) -> None:
        """Those from before the last deployment stay."""
        self.expected = {
            name: replace(release, hotfix=UNKNOWN, image=UNKNOWN) for name, release in self.expected.items()
        }
        self._before[number] = self.expected
        self.live_numbers.append(number)

    def earlier_live_numbers(self) -> list[int]:
        return [number for number in self.live_numbers if number < max(self._before)]

    def changed_by_hand(self, service: str, **parts: str) -> None:
        self.expected = self.expected | {service: replace(self.expected[service], **parts)}


@dataclass(frozen=True)
class Sight:
    """What somebody sees from outside: the servers that work, and the variable of each release that visitors get."""

    working: frozenset[str]
    served: frozenset[str]
    # by host name
    statuses: dict[str, int]


def faults_of_verdict(outcome: str, kept: list[str], before: Sight, after: Sight) -> list[str]:
    """The rules: "live" loses no server or address that worked, and after "undone" visitors get what they did."""
    if outcome == "live":
        failing = {host for host, status in after.statuses.items() if status >= 500 > before.statuses.get(host, 500)}
        lost = (before.working - after.working) | failing
        return [f"verdict: live, but {name} has stopped working" for name in sorted(lost)]
    if "web" not in kept and after.served != before.served:
        return [f"verdict: undone, but visitors get {sorted(after.served)} instead of {sorted(before.served)}"]
    return []
