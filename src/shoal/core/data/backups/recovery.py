"""What changes in a swarm's state when it is restored, before any loop sees it.

A state that is restored on new hosts has the schedules of the old swarm, but not its volumes. It must not go on making
backups as if nothing had happened. So the recovery is recorded, and the backups that were under way are dropped.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from shoal.core.cluster.recovery import RECOVERY_KEY, recovery_of
from shoal.core.data.backups.known_repositories import address_key
from shoal.core.data.backups.repository import parse_repository
from shoal.core.data.backups.subjects import SecretsView, find_repository, subjects
from shoal.core.services.payload_versions import with_new_data
from shoal.errors import InvalidArgument
from shoal.model.actions import Action, Replace
from shoal.model.backups import BACKUPS, RECOVERIES, REPOSITORIES, KnownRepository, Recovery
from shoal.model.base import replace
from shoal.model.objects import Secret


def plan_recovery(view: SecretsView, recovery: Recovery, repository_file: bytes) -> list[Action]:
    """`repository_file` describes where the state has come from, if from a repository. Raises InvalidArgument."""
    if not (any(subjects(view)) or recovery.is_rehearsal or recovery_of(view)):
        return []
    actions = [RECOVERIES.put(view, RECOVERY_KEY, recovery)]
    for key, state in BACKUPS.all(view).items():
        # the state was saved in the middle of at least its own backup
        idle = replace(state, is_wanted=False, is_by_hand=False, is_queued=False, accepts_new_repository=False)
        actions.append(BACKUPS.put(view, key, replace(idle, rehearsal=replace(state.rehearsal, is_wanted=False))))
    if repository_file:
        given = parse_repository(repository_file, "Repository")
        actions.append(REPOSITORIES.put(view, address_key(given), KnownRepository()))
        # the file has just worked, whereas the address, keys or password in the state may have changed since
        for secret in _secrets_of_own_repository(view):
            if secret.spec.data != repository_file:
                kept_versions = [earlier.version for earlier in secret.earlier]
                actions.append(Replace(object=with_new_data(secret, repository_file, kept_versions)))
    return actions


def _secrets_of_own_repository(view: SecretsView) -> Iterator[Secret]:
    """Yield the secrets that describe the repository to which the swarm has saved its state."""
    addresses = {}
    for name in {subject.settings.repository for subject in subjects(view)}:
        with contextlib.suppress(InvalidArgument):
            addresses[name] = address_key(find_repository(view, name))
    own = {addresses.get(subject.settings.repository) for subject in subjects(view) if subject.service is None}
    yield from filter(None, (view.by_name(Secret, name) for name in sorted(addresses) if addresses[name] in own))
