"""Which project a stack belongs to. The record outlives the stack's services for as long as it has data."""

from __future__ import annotations

from shoal.model.base import Spec


class ProjectIdentity(Spec):
    """What all checkouts of a project have in common. What is unknown is empty."""

    # the beginnings of git's ids; a shallow clone doesn't know the first commit
    first_commit: str = ""
    commits: tuple[str, ...] = ()
    # digests of the remotes' addresses, without their schemes and logins
    remotes: tuple[str, ...] = ()
    # in the repository, with a slash at its end unless it is the top
    folder: str = ""
    # the Compose files, relative to that folder
    files: tuple[str, ...] = ()
    # the stack's name if neither the command nor a variable chooses one
    default_name: str = ""
