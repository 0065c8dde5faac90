"""What a release was made of, beyond its commit: names and digests, never values.

Paths are relative to the project's folder, and so the same in every checkout.
"""

from __future__ import annotations

from shoal.model.base import Spec


class Edit(Spec):
    """Git's ids for a file as its commit has it, and as it was deployed."""

    committed: str
    deployed: str


class SourceFiles(Spec):
    """The files of a mount or a build's context, or the Compose files with those that they name."""

    # By path; only mounts have digests. In a long list, a path that ends with a slash stands for a whole folder.
    digests: dict[str, str] = {}
    # what the commit doesn't have; in these, too, a slash ends a folder
    ignored: tuple[str, ...] = ()
    untracked: tuple[str, ...] = ()
    edits: dict[str, Edit] = {}
    # why git hadn't fetched something, by path
    unfetched: dict[str, str] = {}
    # the commits of the submodules that were fetched
    submodules: dict[str, str] = {}
    # of the folders outside git whose files are too many to be listed
    file_counts: dict[str, int] = {}
    # what a mount was meant not to get, which a long list doesn't show
    withheld: tuple[str, ...] = ()


class RecentCommit(Spec):
    """What stays of a commit when its branch is squashed or rebased, and then deleted."""

    # both are unused, but Shoal 0.9 requires them
    authorship: str
    committed_at_seconds: int
    # the beginning of the id of its first parent
    parent: str = ""
    # the beginnings of git's ids of the files that it has changed, by their paths in the repository; zeros for no file
    before: dict[str, str] = {}
    after: dict[str, str] = {}


class ReleaseSources(Spec):
    """The client works this out; the swarm only stores it with the deployment."""

    # stands for the sender in stored releases that have none
    checkout_id: str = ""
    # as in `ValueOrigins`
    sender: str = ""
    committed_at_seconds: int = 0
    # git's id of all the commit's files, which a squashed commit has too
    tree: str = ""
    # the last commit that has changed the project, which may be a small part of its repository
    project_commit: str = ""
    # the beginnings of the ids of the commits before it, newest first
    ancestors: tuple[str, ...] = ()
    # the commit itself and those directly before it, newest first
    recent_commits: tuple[RecentCommit, ...] = ()
    # the newest of all these that CI is known to have
    shared_commit: str = ""
    branch: str = ""

    # by a flag, or by one of Compose's variables
    env_files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    # those of the Compose files and env files that the commit has
    committed_files: tuple[str, ...] = ()

    # variables whose value came from a committed env file, and those whose value was the default anyway
    committed_variables: tuple[str, ...] = ()
    variables_at_default: tuple[str, ...] = ()
    # those that the files asked for in some place, and didn't get there
    variables_without_value: tuple[str, ...] = ()
    # those that had neither a value nor a default, and left a blank in the release
    blank_variables: tuple[str, ...] = ()
    # unused, but stored releases have it
    template_variables: tuple[str, ...] = ()
    # those whose value came from an env file, and not from the environment
    variables_from_files: tuple[str, ...] = ()
    # the variables that services got from each `env_file` that isn't in git
    variables_by_file: dict[str, tuple[str, ...]] = {}

    mounts: dict[str, SourceFiles] = {}
    contexts: dict[str, SourceFiles] = {}
    settings: SourceFiles = SourceFiles()
    # commands of 0.9 send a whole context
    leaves_ignored_files_out: bool = False

    # unused, but stored releases have it
    warning_digests: tuple[str, ...] = ()
