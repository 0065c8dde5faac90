"""What the check before a deployment finds, and the history of a stack."""

from __future__ import annotations

from shoal.model.base import Spec, Struct
from shoal.model.records import RecordKind
from shoal.model.specs import ServiceSpec


class ServiceChange(Struct):
    """A service before and after a deployment; None if it didn't exist. Whole specs, since revisions are dropped."""

    before: ServiceSpec | None
    after: ServiceSpec | None = None


class StackDeployment(Struct):
    """A deployment or a rollback. It is stored before its first write, so an interrupted one can be undone too."""

    stack: str
    number: int
    at_ns: int
    author: str
    changes: dict[str, ServiceChange]
    is_finished: bool = False
    note: str = ""
    # the node that the check has chosen for some of the stack's data; the rest prefers it
    home_id: str = ""

    @property
    def key(self) -> str:
        return f"{self.stack}/{self.number}"


class DeploymentStart(Spec):
    """Body of `POST /shoal/stacks/{name}/deployments`: who deploys, and the services that will be written."""

    author: str = ""
    services: tuple[str, ...] = ()
    home_id: str = ""


class DeploymentEnd(Spec):
    """Body of `POST /shoal/stacks/{name}/deployments/{number}/finish`: the paths that relative folders have got."""

    folders: dict[str, str] = {}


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


DEPLOYMENTS = RecordKind("stack-deployments", StackDeployment)
STACK_FOLDERS = RecordKind("stack-folders", StackFolders)


class Remark(Spec):
    """An obstacle or a warning about an object of a stack.

    `topic` and `detail` say which setting it is about, so that a client can name its line: `mount` with a source or a
    volume, `port` with `NUMBER/PROTOCOL`, `label` with its key, `logging`, `mode`, or nothing for the whole object.
    """

    name: str
    text: str
    kind: str = "service"
    topic: str = ""
    detail: str = ""
