"""A way back returns code and settings, but keeps the secrets that a person has rotated since.

Release 1 had the password `old`. After release 2, the team gives the database and the secret the password `new`. With
`old`, release 1 couldn't log in.
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.deployments import history
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.manager.control.service_payloads import PayloadUse, uses_of, versions_of, with_versions
from shoal.model.base import replace
from shoal.model.deployments import ServiceChange
from shoal.store.view import View


def with_rotated_secrets(
    view: View, name: str, change: ServiceChange, left_out: Collection[str]
) -> tuple[ServiceChange, tuple[str, ...]]:
    """Return the change with the data that its service keeps, and the names of those secrets.

    A deployment's new secret may be the very fault, so it only stays if a person has `left_out` its name.
    """
    if change.before is None:
        return change, ()
    stack = change.before.labels.get(NAMESPACE_LABEL, "")
    present, rotated = versions_of(view, history.current_spec(view, name)), {}
    for use in uses_of(view, change.before):
        if use.kind == "secret" and use.payload is not None:
            # a service that was pruned has no version of its own
            version = present.get(use.id, use.payload.data_version)
            is_rotated = version > use.version and not _was_deployed(view, stack, use, version)
            if is_rotated or (version != use.version and use.name in left_out):
                rotated[use.name] = (use.id, version)
    return replace(change, before=with_versions(change.before, dict(rotated.values()))), tuple(rotated)


def _was_deployed(view: View, stack: str, use: PayloadUse, version: int) -> bool:
    """Whether a deployment of the stack has written this version. None writes to an external secret."""
    if use.payload is None or use.payload.spec.labels.get(NAMESPACE_LABEL) != stack:
        return False
    for deployment in history.history_of(view, stack):
        for change in deployment.changes.values():
            before, after = (versions_of(view, spec).get(use.id) for spec in (change.before, change.after))
            if after == version and before not in (None, version):
                return True
    return False
