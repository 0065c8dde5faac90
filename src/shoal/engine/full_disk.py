"""Full disks: refuses changes with a message that helps, and finds the containers that use the most space."""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Iterable, Iterator
from pathlib import Path

from shoal.errors import ShoalError
from shoal.lib.disk.database_space import is_full
from shoal.lib.disk.trees import size_of_tree
from shoal.lib.disk_space import explain, lacks_space, shortage
from shoal.model.containers.container import Container

USERS_NAMED = 3
_LEAST_NAMED_BYTES = 1 << 20


@contextlib.contextmanager
def refusing_clearly(*roots: Path) -> Iterator[None]:
    """Convert "no space left" errors to a ShoalError that names the full directory and the remedy."""
    try:
        yield
    except OSError as error:
        if not lacks_space(error):
            raise
        raise ShoalError(explain(str(_place_of(error, roots)), error.errno or errno.ENOSPC)) from error
    except Exception as error:
        if not is_full(error):
            raise
        raise ShoalError(explain(str(roots[0]), errno.ENOSPC)) from error


def refuse_if_full(root: Path) -> None:
    """Raise ShoalError if a root is nearly full: the rest is reserved for containers that are already running."""
    if number := shortage(str(root)):
        raise ShoalError(explain(str(root), number))


def _place_of(error: OSError, roots: tuple[Path, ...]) -> Path:
    """Return the root that is full. The error names a file only if that file could not be opened."""
    named = [root for root in roots if str(error.filename or "").startswith(f"{root}/")]
    return next(iter(named or [root for root in roots if root.exists() and shortage(str(root))]), roots[0])


def largest_users(directory: Path, containers: Iterable[Container]) -> tuple[tuple[str, int], ...]:
    """Return the containers using the most space below `directory`, with the bytes of their files and logs."""
    sizes = [(size_of_tree(directory / container.id), container.config.name) for container in containers]
    return tuple((name, size) for size, name in sorted(sizes, reverse=True)[:USERS_NAMED] if size > _LEAST_NAMED_BYTES)
