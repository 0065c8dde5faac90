"""Remembers which guards of a stack's routes a person has set, so that no file ends them unnoticed. Pure.

The mark is a label, since it must return with the spec in a rollback. A deployment drops it with the other labels: if
its file has the guard too, the guard is the file's from then on.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.routes.guards import begun_guards, ended_guards, present_guards
from shoal.core.settings.service import HTTPS_MAINTENANCE, is_routed
from shoal.errors import InvalidArgument
from shoal.language.stack_labels import GUARDS_BY_HAND_LABEL, NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.specs import ServiceSpec


def guards_by_hand(labels: Mapping[str, str]) -> set[str]:
    """Return the labels of these guards."""
    return set(labels.get(GUARDS_BY_HAND_LABEL, "").split(",")) - {""}


def with_marked_guards(before: ServiceSpec, edited: ServiceSpec) -> ServiceSpec:
    """Return a spec that a person has edited."""
    if NAMESPACE_LABEL not in edited.labels or edited.labels == before.labels:
        return edited
    remaining = guards_by_hand(before.labels) & present_guards(edited.labels)
    return _with_mark(edited, remaining | begun_guards(before.labels, edited.labels))


def with_present_maintenance(present: ServiceSpec, release: ServiceSpec) -> ServiceSpec:
    """A maintenance page that was set by hand is no part of a release: only a person begins or ends it."""
    page, marks = HTTPS_MAINTENANCE.label, guards_by_hand(release.labels)
    if page in guards_by_hand(present.labels) and page in present.labels and is_routed(release.labels):
        return _with_mark(replace(release, labels=release.labels | {page: present.labels[page]}), marks | {page})
    if page in marks:
        labels = {label: text for label, text in release.labels.items() if label != page}
        return _with_mark(replace(release, labels=labels), marks - {page})
    return release


def check_keeps_guards(present: ServiceSpec, deployed: ServiceSpec) -> None:
    """Raise InvalidArgument if a file would open a site that a person has closed."""
    marks = guards_by_hand(present.labels)
    if not marks:
        return
    for guard in ended_guards(present.labels, deployed.labels):
        if guard.label in marks:
            raise InvalidArgument(
                f"service {present.name} would lose {guard.text}; it was set by hand: put the label {guard.label} "
                "into the file, or remove it by hand first, or accept that in `shoal deploy`"
            )


def _with_mark(spec: ServiceSpec, guards: set[str]) -> ServiceSpec:
    labels = {label: text for label, text in spec.labels.items() if label != GUARDS_BY_HAND_LABEL}
    mark = {GUARDS_BY_HAND_LABEL: ",".join(sorted(guards))} if guards else {}
    return replace(spec, labels=labels | mark)
