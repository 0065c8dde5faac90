"""What is derived from a repository's password. Only managers get that one, since it opens the swarm's saved state.

restic lets any number of passwords open a repository. Workers get a second one, from which the first can't be found.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache

from shoal.core.data.backups.repository import PASSWORD
from shoal.model.backups import Repository
from shoal.model.base import replace

WRONG_PASSWORD = "wrong password for the repository"  # noqa: S105
# scrypt (RFC 7914), so that a guess costs as much as one at a saved state: about 100 ms, in 16 MiB
_COST, _BLOCK_SIZE, _PARALLELISM = 1 << 14, 8, 2
_KEY_BYTES = 32


@lru_cache(maxsize=64)
def derived_key(password: str, purpose: str) -> bytes:
    """CPU-bound: call it in a thread. It never changes, or each swarm would add another key to the repository."""
    salt = f"shoal {purpose}".encode()
    return hashlib.scrypt(password.encode(), salt=salt, n=_COST, r=_BLOCK_SIZE, p=_PARALLELISM, dklen=_KEY_BYTES)


def for_workers(repository: Repository) -> Repository:
    """Return a repository with the workers' password instead of its own. CPU-bound."""
    return with_password(repository, derived_key(repository.password, "workers").hex())


def with_password(repository: Repository, password: str) -> Repository:
    return replace(repository, variables=repository.variables | {PASSWORD: password}, passwords=(), ambiguity="")
