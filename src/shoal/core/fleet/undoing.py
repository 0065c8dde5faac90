"""Plans the return from an upgrade, which is possible while the earlier version can read the swarm's state."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from shoal.core.fleet.forming import package_for
from shoal.core.fleet.hosts import EarlierVersion, Host, Membership, Package
from shoal.core.fleet.upgrading import numbers_of
from shoal.language.predecessor import PREDECESSOR, PREDECESSOR_LEVEL, release_of
from shoal.model.base import Struct

NO_DAEMON = Membership(state="unknown")


class Levels(Struct):
    """The highest feature level that a daemon knows, and the one that the swarm's state needs."""

    known: int
    stored: int = 0


class UndoPlan(Struct):
    """What to install, by host name. `level`: the highest feature level that all of it knows."""

    packages: dict[str, Package]
    level: int
    obstacles: tuple[str, ...]


def plan_undo(hosts: Sequence[Host], given: Sequence[Package]) -> UndoPlan:
    """Choose what each host returns to: a package that the user has given, or else what the host has kept."""
    packages, levels, obstacles = {}, [], []
    for host in (each for each in hosts if _is_due(each, hosts, given)):
        earlier = host.earlier
        package = package_for(host, given) or (_kept(host, earlier) if earlier else None)
        if package is None:
            what = f"Shoal {earlier.version}" if earlier else "an earlier version"
            obstacles.append(f"{host.name}: hasn't kept {what}: name its {_kind(host.has_bundle)} with --package")
        elif numbers_of(package.version) > numbers_of(host.package_version):
            obstacles.append(f"{host.name}: {package.version} is newer than its {host.package_version}: omit --undo")
        elif release_of(package.version) < release_of(PREDECESSOR):
            obstacles.append(
                f"{host.name}: this command goes back no further than {PREDECESSOR}, not to {package.version}"
            )
        else:
            packages[host.name] = package
            is_noted = earlier is not None and earlier.version == package.version
            levels.append(earlier.level if earlier and is_noted else PREDECESSOR_LEVEL)
    return UndoPlan(packages=packages, level=min(levels, default=0), obstacles=tuple(obstacles))


def _kind(is_bundle: bool) -> str:
    return "bundle" if is_bundle else "package"


def _is_due(host: Host, hosts: Sequence[Host], given: Sequence[Package]) -> bool:
    """A host that the last upgrade hasn't reached must not undo the one before."""
    if _is_pending(host):
        return True
    if (package := package_for(host, given)) is not None:
        return package.version != host.package_version
    is_behind = any(numbers_of(host.package_version) < numbers_of(each.package_version) for each in hosts)
    return not is_behind and host.package_version not in {each.earlier.version for each in hosts if each.earlier}


def _is_pending(host: Host) -> bool:
    return host.earlier is not None and host.earlier.is_pending


def _kept(host: Host, earlier: EarlierVersion) -> Package | None:
    name = earlier.version if host.has_bundle else f"{earlier.version}.deb"
    package = Package(path=name, version=earlier.version, architecture=host.architecture, is_kept=True)
    return package if name in host.kept else None


def state_obstacles(hosts: Sequence[Host], of_managers: Mapping[str, Levels], level: int) -> Iterator[str]:
    """Yield why a version of this level may not read the state. `of_managers`: of those that answer."""
    stored = max((each.stored for each in of_managers.values()), default=0)
    if stored > level:
        yield (
            "the swarm has stored something that the earlier version can't read. Stay on this version, or restore the "
            "backup from before the upgrade with `shoal swarm restore FILE`"
        )
    # a daemon that never came up has written nothing
    elif not of_managers and not all(_is_pending(host) for host in hosts if host.membership == NO_DAEMON):
        yield "no manager says whether the earlier version can read the swarm's state: start or unlock one"


def notes_on_undoing(due: Sequence[Host], packages: Sequence[Package]) -> Iterator[str]:
    """Yield what to know before an upgrade."""
    yield "shoal fleet upgrade --undo goes back."
    for host in due:
        package = package_for(host, packages)
        is_bundle = package is not None and package.is_bundle
        if (host.package_version if is_bundle else f"{host.package_version}.deb") not in host.kept:
            yield f"For that, {host.name} will need the {_kind(is_bundle)} of {host.package_version} with --package."
