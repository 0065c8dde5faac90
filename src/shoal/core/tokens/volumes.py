"""Which volumes a token may mount. A volume has no owner, only a name and the services that use it."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

from shoal.core.containers.volume import ANONYMOUS, is_anonymous
from shoal.core.services.data_sources import expanded_source
from shoal.core.services.defaults import container_of
from shoal.core.settings.service import BACKUP_COMMAND
from shoal.core.tokens.missing_rights import Need
from shoal.core.tokens.scope import TokenScope
from shoal.model.containers.spec import Mount
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec

_PLACEHOLDER = re.compile(r"\{\{.*?\}\}")
# what `expanded_source` leaves of the slot 0. It becomes a number, or the id of a node.
_ANY_SLOT = "{{.Node.ID}}"


class _Use(NamedTuple):
    """`name` has placeholders for what differs between tasks; `source` is as the spec has it."""

    name: str
    source: str
    writes: bool

    def covers(self, other: _Use) -> bool:
        slots = (".+".join(map(re.escape, _PLACEHOLDER.split(part))) for part in self.name.split(_ANY_SLOT))
        return re.fullmatch("([0-9]+|[0-9a-z]{25})".join(slots), _PLACEHOLDER.sub("1", other.name)) is not None

    def overlaps(self, other: _Use) -> bool:
        if "{{" not in self.name + other.name:
            return self.name == other.name
        return self.covers(other) or other.covers(self)

    def includes(self, other: _Use) -> bool:
        """Whether the other use reaches nothing that this one doesn't."""
        has_name = self.name == other.name or ("{{" not in other.name and self.covers(other))
        return has_name and (self.writes or not other.writes)


def _uses(spec: ServiceSpec, service_id: str) -> list[_Use]:
    mounts = (each for each in container_of(spec).mounts if each.type == "volume" and each.source)
    uses = [_Use(expanded_source(each.source, spec, service_id, 0), each.source, not each.read_only) for each in mounts]
    if BACKUP_COMMAND.is_set(spec.labels) and not any(each.writes for each in uses):
        # its dumps are saved under its own name, and a restore would take them for those of such a volume
        uses.append(_Use(spec.name, spec.name, writes=True))
    # a name that begins with a node or a task would match the volumes of every stack
    return [each for each in uses if not each.name.startswith("{{")]


def mount_needs(scope: TokenScope, spec: ServiceSpec, mount: Mount) -> Iterator[Need]:
    """Yield what it takes to have a named volume, whatever other services do."""
    # other placeholders, such as a label, could stand for anything; each further slot makes names costlier to compare
    name = mount.source.replace("{{.Service.Name}}", spec.name)
    is_plain = re.fullmatch(r"[\w.-]+", name.replace("{{.Task.Slot}}", "1", 2))
    if not (is_plain and scope.has_own_prefix(name.partition("{")[0])):
        yield Need("Mounts.Source", "volume", mount.source)
    if is_anonymous(mount):
        yield Need("Mounts.VolumeOptions.Labels", "label", ANONYMOUS, "by which the volume is removed with its task")


def new_volume_needs(scope: TokenScope, spec: ServiceSpec, is_protected: Callable[[Service], bool]) -> Iterator[Need]:
    """Yield a grant for each volume of others that the token's services don't mount yet."""
    for use in _uses(spec, ""):
        if scope.has_own_prefix(use.name) and (reason := _claim_of_others(scope, use, is_protected)):
            had = (old for each in scope.own_services if not is_protected(each) for old in _uses(each.spec, each.id))
            if not any(each.includes(use) for each in had):
                yield Need("Mounts.Source", "volume", use.source, reason)


def _claim_of_others(scope: TokenScope, use: _Use, is_protected: Callable[[Service], bool]) -> str:
    def uses_of(service: Service) -> Iterator[_Use]:
        return filter(use.overlaps, _uses(service.spec, service.id))

    if not scope.owns_name(_PLACEHOLDER.sub("1", use.name)):
        return "which is named after another stack"
    if any(other.writes for each in scope.other_services for other in uses_of(each)):
        return "to which a service of another stack writes"
    if use.writes and any(any(uses_of(each)) and is_protected(each) for each in scope.own_services):
        return "which feeds a service that has more than this token may have"
    return ""
