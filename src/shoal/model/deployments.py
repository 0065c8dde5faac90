"""The history of a stack, and what a command asks before it deploys."""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Spec, Struct
from shoal.model.containers.project_files import FolderVersion, SentFiles
from shoal.model.containers.release_sources import ReleaseSources
from shoal.model.records import RecordKind
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import DeployedService
from shoal.model.stacks.effects import DatabasePasswords, ValueLedger
from shoal.model.stacks.projects import ProjectIdentity


class ServiceChange(Struct):
    """A service before and after a deployment; None if it didn't exist. Whole specs, since revisions are dropped."""

    before: ServiceSpec | None
    after: ServiceSpec | None = None
    # if `before` was still on trial or had failed: what last worked
    stable: ServiceSpec | None = None
    # what was known about the service with `before`; None: nothing
    deployed: DeployedService | None = None
    # a person had changed `before` since a deployment wrote it
    had_manual_change: bool = False


class DeploymentPhase(StrEnum):
    """See the table in core/deployments/phases.py."""

    # Never written any more. It stays the default, since the stored records of Shoal 0.8 omit it.
    WRITING = "writing"
    WATCHING = "watching"
    UNDOING = "undoing"
    LIVE = "live"
    FAILED = "failed"
    REPLACED = "replaced"
    UNDONE = "undone"


class DeploymentFailure(Struct):
    """`service` is empty if no single one has failed. `task_id`: the task whose log says more."""

    reason: str
    service: str = ""
    task_id: str = ""
    # the service waits for a node that is away, which no undo brings back
    is_of_node: bool = False
    # an address has failed since an earlier deployment, so no undo of this one would mend it
    is_of_earlier_release: bool = False
    # a person has ended the waiting
    is_requested: bool = False

    @property
    def text(self) -> str:
        return f"{self.service}: {self.reason}" if self.service else self.reason


class DeploymentState(Struct):
    """How far a deployment has got. Services are given by their names."""

    phase: DeploymentPhase = DeploymentPhase.WRITING
    phase_since_ns: int = 0
    # this stays after a rollback, which can itself be rolled back
    was_live: bool = False
    # the command that has sent it; empty if unknown
    client_id: str = ""
    # the leader undoes it with no more rights than this caller has
    actor: str = ""
    undoes_failure: bool = False
    follows_failure: bool = False
    # these must work
    watched: tuple[str, ...] = ()
    # the stack's servers as it found them; see core/deployments/baseline.py
    worked_before: tuple[str, ...] = ()
    broken_before: tuple[str, ...] = ()
    # when the first of the deployments began that it has cut short; 0: there is none
    cut_short_at_ns: int = 0
    # the ids of the services to remove once it is live, by their names
    to_prune: dict[str, str] = {}
    failure: DeploymentFailure | None = None
    # See core/deployments/site_checks.py. By address, what has answered before it; by URL, what is wrong now.
    statuses_before: dict[str, int] = {}
    site_notes: dict[str, str] = {}
    # the addresses that an earlier deployment has left failing or unchecked, and those of them that gave a page
    broken_sites: tuple[str, ...] = ()
    lost_pages: tuple[str, ...] = ()
    # it is live, although a fault of hosts has kept these addresses from showing that they work
    unchecked_sites: tuple[str, ...] = ()

    # the way back: its goal, the services that have taken it, and the reasons of those that stay
    returns_to: int = 0
    returned: tuple[str, ...] = ()
    kept: dict[str, str] = {}
    # those of `returned` that ran on their data; see core/deployments/refused_return.py
    could_stay: tuple[str, ...] = ()
    # a person's rollback has left a server on its release
    is_partly_rolled_back: bool = False
    # it was undone, but no service has a finding that says so; a person's rollback ends this
    is_unreported: bool = False
    # why it was neither completed nor undone
    obstacle: str = ""
    # a person's rollback has left these as they are, since they run once
    accepted_runs: tuple[str, ...] = ()
    # the lines that say what its undo has done
    undo_effects: tuple[str, ...] = ()


class ProjectOrigin(Spec):
    """Where a deployment came from, in terms that are the same in every checkout. What is unknown is empty."""

    # relative to the project's folder
    files: tuple[str, ...] = ()
    # by -c or COMPOSE_FILE
    are_files_named: bool = False
    # git's first commit, and the project's folder in that repository
    repository: str = ""


class DeploymentHead(Struct):
    """A stored deployment without its specs, which take long to decode."""

    stack: str
    number: int
    at_ns: int
    author: str
    # False only for the draft that the leader keeps while it plans a release
    is_finished: bool = False
    note: str = ""
    # the node that the check has chosen for some of the stack's data; the rest prefers it
    home_id: str = ""
    state: DeploymentState = DeploymentState()
    commit: str = ""
    commit_subject: str = ""
    has_uncommitted_files: bool = False
    # the names of the variables and optional env files that gave its project a value
    inputs: tuple[str, ...] = ()
    # what it declares about its services; see model/stacks/deployed_services.py. `awaited`: None if unknown
    may_finish: tuple[str, ...] = ()
    awaited: tuple[str, ...] | None = None
    exposed_ports: dict[str, tuple[int, ...]] = {}
    image_ports: dict[str, tuple[int, ...]] = {}
    builds: dict[str, str] = {}
    guards_updates: bool = False
    origin: ProjectOrigin = ProjectOrigin()
    # the services of its files, and the files that it gives their folders; empty if unknown
    members: tuple[str, ...] = ()
    folders: dict[str, SentFiles] = {}
    # of a rollback: the deployment whose release it has brought back; 0 if unknown
    restored_number: int = 0
    # of a draft: the outlines of those of its services that share a volume or folder
    sharing: tuple[ServiceSpec, ...] = ()

    @property
    def release_number(self) -> int:
        """A release keeps its number, however often it is brought back."""
        return self.restored_number or self.number

    @property
    def key(self) -> str:
        return f"{self.stack}/{self.number}"


class StackDeployment(DeploymentHead):
    """A deployment or a rollback."""

    changes: dict[str, ServiceChange] = {}
    # None if its client has not worked them out
    sources: ReleaseSources | None = None
    # the lines that say what it does
    effects: tuple[str, ...] = ()
    # the keys of the advice that it or an earlier one has shown, and what the keys of the next harm are made with
    shown_keys: tuple[str, ...] = ()
    key_salt: str = ""


class LiveRelease(Spec):
    """Answer to `GET /shoal/stacks/{name}/release`: the last deployment that wasn't undone; empty if there is none."""

    number: int = 0
    author: str = ""
    commit: str = ""
    commit_subject: str = ""
    inputs: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    origin: ProjectOrigin = ProjectOrigin()
    sources: ReleaseSources | None = None
    # the other releases that some services still have after a failure
    partly_live: tuple[LiveRelease, ...] = ()
    # no deployment of the stack has become live so far
    has_never_worked: bool = False
    # also of a stack that has only data left. A new stack gets those of the stacks that have data instead.
    project: ProjectIdentity | None = None
    other_projects: dict[str, ProjectIdentity] = {}
    # the services that it has yet to remove, since it isn't live
    to_prune: tuple[str, ...] = ()
    shown_keys: tuple[str, ...] = ()
    key_salt: str = ""


class ShownKeys(Spec):
    """Body of `POST /shoal/stacks/{name}/deployments/{number}/shown`."""

    keys: tuple[str, ...] = ()


class ChangesByHand(Spec):
    """Of a service that people have changed since its deployment: the settings that a plan undoes, and by whom."""

    lost: tuple[str, ...] = ()
    authors: tuple[str, ...] = ()


class TurnRequest(Spec):
    """Body of `POST /shoal/stacks/{name}/turn`. `takes_over`: the client doesn't wait for another one."""

    client_id: str = ""
    author: str = ""
    takes_over: bool = False
    # a leader of 0.9 refuses a command without it
    sends_release: bool = False


class TurnAnswer(Spec):
    """`waits_for`: the author of another deployment; empty if the client has the turn. `step`: which of it still runs.

    `last`: the number of the stack's last deployment. `takes_release`: the command of 0.9 refuses a leader without it.
    """

    waits_for: str = ""
    step: str = ""
    last: int = 0
    has_variables: bool = False
    takes_release: bool = False


class RelativeFolder(Spec):
    """A bind mount whose source is `name` in a stack file, and so `path` in the checkout of whoever deploys."""

    name: str
    path: str
    service: str
    target: str
    is_shared: bool = False


class FolderRequest(Spec):
    """Body of `POST /shoal/stacks/{name}/folders`."""

    folders: tuple[RelativeFolder, ...] = ()


class StackFolders(Struct):
    """The paths of a stack's relative folders, by their names. This outlives the stack, as the folders do."""

    paths: dict[str, str] = {}
    # the paths that Shoal has created for the files of the project, or has been allowed to write to
    filled: tuple[str, ...] = ()


class FolderUser(Struct):
    """The files that a service's spec names for a folder, and when and with which revision it got them."""

    content: str
    since_ns: int
    spec_version: int


class FilledFolder(Struct):
    """A folder with the files of a project; see core/deployments/folder_versions.py.

    `earlier`: what it has as long as no task needs `version`. `users`: by service id. `is_applied`: the nodes that are
    up have confirmed `version`.
    """

    version: FolderVersion
    earlier: FolderVersion | None = None
    users: dict[str, FolderUser] = {}
    is_applied: bool = False


class FilledFolders(Struct):
    by_source: dict[str, FilledFolder] = {}


DEPLOYMENTS = RecordKind("stack-deployments", StackDeployment)
DEPLOYMENT_HEADS = RecordKind(DEPLOYMENTS.topic, DeploymentHead)
FILLED_FOLDERS = RecordKind("filled-folders", FilledFolders)
STACK_FOLDERS = RecordKind("stack-folders", StackFolders)
VALUE_LEDGERS = RecordKind("stack-values", ValueLedger)
# by the volume or folder, which outlives its server and its stack
DATABASE_PASSWORDS = RecordKind("database-passwords", DatabasePasswords)
# by the name of the stack
STACK_PROJECTS = RecordKind("stack-projects", ProjectIdentity)
